// Package scheduled contains the tests of time-triggered operation that need a real kernel.
//
// One runs the recipe of docs/operators/time-triggered.md in a virtual machine, and checks that it
// protects an ordered cluster from traffic that saturates the links. The other needs root, and
// checks that lookahead reduces the delivery latency between distant members, as described in
// the same guide. Run them with make test-long PKG=./integration/e2e/scheduled.
package scheduled
