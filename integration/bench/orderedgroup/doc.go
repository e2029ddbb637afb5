// Package orderedgroup measures the large messages, state transfer, seals and durability of package
// ordered on groups of real processes. Run starts the processes, each of which calls Serve.
package orderedgroup
