// Package port contains helpers that several port implementations share: a queue, statistics
// counters, fragment reassembly, and validation of published rows.
package port
