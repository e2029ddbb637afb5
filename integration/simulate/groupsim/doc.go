// Package groupsim is a deterministic simulator for hosts that run many Raft groups. It runs the
// production core, internal/core/multiraft, in virtual time on the network of fabric/sim. Disks, state
// machines, clients and faults are modeled. A run uses one goroutine and derives all randomness from
// its seed, so the same [Config] produces the same [Report.Hash]. Runs share no state and may
// execute concurrently.
//
// [Run] simulates one seed and checks the invariants, and [RunMany] runs consecutive seeds on several
// goroutines. docs/research/simulator.md describes the phases of a run.
//
// # Layout
//
// cluster.go implements a run. host.go connects one incarnation of a host to its core and its port,
// and replica.go models a replica's disk and state machine. clients.go is the workload, moves.go
// changes the membership of groups, faults.go injects faults, and check_*.go check the invariants.
package groupsim
