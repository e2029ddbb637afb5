// Package errlist collects the errors in a configuration, so that a check can report all of them at once.
package errlist
