// Package commands runs the commands that the documentation shows.
//
// A test finds each make, raftdv, raftdv-lab, go test and go run command in the text, and each
// target of make help, and runs it to its end on its smallest size: it must
// succeed. What that size is stands in sizes_test.go; a command that is not there
// fails the test.
// Those that take long or need root are for make commands, a part of make
// test-long.
package commands
