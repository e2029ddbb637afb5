// Package poll lets a test wait for a condition that no channel announces.
//
// The functions use the clock of the calling goroutine, so they wait in virtual time inside a
// testing/synctest bubble and in real time elsewhere. They call the condition on the calling
// goroutine, at once and then at growing intervals.
package poll
