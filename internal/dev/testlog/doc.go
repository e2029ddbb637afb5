// Package testlog provides a logger that writes to a test's log and discards output after the test
// ends.
//
// A server may still be handling a request after it has been closed. With a plain zaptest logger, a
// message logged at that point races with the end of the test or causes a panic.
package testlog
