// Subgroups is a sharded, durable key-value store in the style of Derecho (Jha et al., ACM TOCS 2019). All processes
// form a top-level group, which agrees on a plan that assigns each shard to three of them. Each shard is a further
// group, whose voters follow the plan. This command starts nine processes, kills one, and checks the data:
//
//	go run ./ordered/examples/subgroups demo
//
// See README.md in this directory for the other commands and for the limits.
//
// # Reading the code
//
// Begin with plan.go and layout.go, which decide without any I/O. Then top.go replicates the plan, keeper.go makes
// a process follow it, and store.go is the application. Both top.go and keeper.go use attendance.go to decide when a
// member has failed.
//
// # Safety
//
// A member's copy of the plan can be out of date, and is replayed from the log after a restart. Three rules make
// that harmless:
//
//  1. The plan never tells a member to found a group. A member first founds or recovers one in a new directory, and
//     then offers it as the shard's next generation. The plan accepts one offer, and the others are never opened.
//  2. A generation serves clients only after the plan has recorded that all its replicas have the state. From then
//     on, only an operator can replace it.
//  3. A member deletes a replica only if the current plan has released it, which happens after all its successors
//     have answered a query.
package main
