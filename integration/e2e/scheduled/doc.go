// Package scheduled contains the tests for docs/research/time-triggered.md that need a real kernel.
// One checks in a virtual machine that marked datagrams leave within their taprio windows. The
// other needs root, and checks that lookahead reduces the delivery latency between distant members.
// Run them with make test-long PKG=./integration/e2e/scheduled.
package scheduled
