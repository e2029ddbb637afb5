// Package commands tests the commands that the documentation shows.
//
// The test extracts every make, raftdv, raftdv-lab, go test and go run command from the pages, adds
// every target that make help lists, and checks that each one succeeds. The table in sizes_test.go
// gives the arguments that reduce a command to its smallest size, or names the CI command that
// already covers it. A command without an entry fails the test. The tutorials that consist of shell
// steps run as scripts, and must print the output that they show.
//
// make test checks only that every command has an entry. Running the commands is a long test:
//
//	make test-long PKG=./integration/release/commands
package commands
