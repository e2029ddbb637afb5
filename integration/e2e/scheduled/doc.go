// Package scheduled contains the tests of time-triggered operation that need a real kernel.
//
// Most run in a virtual machine, on the network of integration/rig/scheduled. They check that the
// commands of raftdv schedule protect raftdv.Node and ordered etcd-dv from traffic that saturates the
// links, and that raftdv doctor finds faults in a schedule. They also log the comparison that
// docs/operators/time-triggered.md publishes. One more needs root, and checks that lookahead reduces
// the delivery latency between distant members, as described in the same guide. Run them with
// make test-long PKG=./integration/e2e/scheduled.
package scheduled
