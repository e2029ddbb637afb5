// Package scheduled has the tests of docs/research/time-triggered.md that need a kernel: that marked datagrams leave in the windows
// which taprio gives them, and that promises ahead shorten delivery between members that are apart. make test-long PKG=./integration/scheduled runs
// them, the first in a virtual machine, the second as root.
package scheduled
