// Package timing provides a timer that follows the deadline of a state machine, and an atomic point
// in time.
package timing
