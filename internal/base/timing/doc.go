// Package timing provides a timer that follows the deadline of a state machine, a ticker that
// goroutines share, and an atomic point in time.
package timing
