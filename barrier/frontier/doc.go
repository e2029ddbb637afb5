// Package frontier computes a barrier from the marks of a set of members. Each member's mark only
// rises, and everything up to the lowest mark is complete.
//
// Package [github.com/raftdv/dv/barrier] applies this rule to the phases of a program. Ordered
// delivery, both of raft's messages and of package ordered, applies it to timestamps: a member's mark
// is its promise to send nothing earlier, so the frames up to the lowest mark can be delivered. See
// docs/design/order.md.
//
// The package has no goroutines, clocks or I/O.
package frontier
