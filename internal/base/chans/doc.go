// Package chans provides the common forms of a select statement as functions, and a channel that wakes
// all its waiters.
package chans
