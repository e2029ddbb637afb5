// Package schedule computes an IEEE 802.1Qbv schedule for the members of a cluster on one switch.
//
// The first half of each cycle is divided into one slot per member. A slot consists of a window, in
// which only that member sends raft's traffic, and a guard band at each end. All members send their
// other traffic in the second half, which ends with a guard band that lets the switch's queues drain:
//
//	|   slot 0   |   slot 1   |   slot 2   |            other traffic            |guard|
//	|g| window |g|
//
// [New] chooses these times, and refuses a network on which they would conflict with the timers of
// etcd-dv. The resulting [Schedule] provides the commands that install it, and the bounds that follow
// from it. The package performs no I/O. See docs/operators/time-triggered.md for the conditions under
// which the bounds hold.
package schedule
