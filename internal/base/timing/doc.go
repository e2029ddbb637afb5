// Package timing provides a timer that follows the deadline of a state machine, a ticker that
// goroutines share, an atomic point in time, and a function that converts all times in a value.
package timing
