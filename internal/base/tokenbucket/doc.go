// Package tokenbucket limits the rate of an event, but allows a short burst after a pause. It reads no clock, and the
// state of a bucket is one number, so it suits pure state machines and atomic variables.
package tokenbucket
