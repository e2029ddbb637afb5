// Package presets holds the faults that have a name. Each is a scenario file in this directory, and every command
// of the laboratory that takes the name of a fault looks it up here. See docs/research/scenarios.md.
package presets
