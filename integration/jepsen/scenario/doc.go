// Package scenario tests scripted operations on clusters of real processes. It contains only tests.
//
// Where "raftdv-lab jepsen" draws faults at random, these tests follow a fixed script and make additional assertions:
//
//   - Members are swapped from stock etcd, or from an older etcd-dv, to etcd-dv and back (swap_long_test.go).
//   - Members use early commit and quorum reads while leaders change (earlycommit_test.go), also when they are 50 ms
//     apart (distant_long_test.go).
//   - The disks of members are rolled back (rollback_test.go).
//   - Members and whole clusters are restored from snapshots (restore_test.go, restore_long_test.go).
//
// The tests that run under load use the clients, the history and the checkers of package workload. In the end the
// history must be linearizable, and every member must hold every acknowledged write at the acknowledged revision. Gaps
// in availability are logged but not judged. A test that fails keeps its history and the members' directories, and
// logs where they are.
//
// The files named *_long_test.go need the build tag "long":
//
//	make test-long PKG=./integration/jepsen/scenario
//
// The flag -from names an older etcd-dv for the rolling swap.
package scenario
