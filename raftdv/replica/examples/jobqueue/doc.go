// Package jobqueue is an example of package replica: a queue of jobs whose state is in bbolt. Its leader returns the
// jobs of workers that have failed to the queue.
package jobqueue
