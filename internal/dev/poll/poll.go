package poll

import (
	"context"
	"errors"
	"testing"
	"time"
)

// Timeout is how long [Until] and [NoError] wait. It exists only to end a test that hangs, and is
// far longer than a correct program needs on a busy machine.
const Timeout = 2 * time.Minute

// The interval between two checks is a fraction of the time that has passed, within these bounds.
// A short wait is therefore precise, and a long wait is cheap.
const (
	minInterval     = time.Millisecond
	maxInterval     = 250 * time.Millisecond
	intervalDivisor = 8
)

var errFalse = errors.New("the condition is false")

// Until waits until cond returns true, and ends the test with a failure after [Timeout]. The
// argument what completes the sentence "waiting until ...".
func Until(tb testing.TB, what string, cond func() bool) {
	tb.Helper()
	if !Within(Timeout, cond) {
		tb.Fatalf("timed out after %v waiting until %s", Timeout, what)
	}
}

// NoError is like [Until], but waits until try returns nil. A failure includes the last error.
func NoError(tb testing.TB, what string, try func() error) {
	tb.Helper()

	// The test's own context is already canceled when a cleanup function runs.
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()

	if err := Retry(ctx, try); err != nil {
		tb.Fatalf("timed out after %v waiting until %s: %v", Timeout, what, err)
	}
}

// Within reports whether cond returns true before limit has passed. A test should require a result
// within a short limit only in virtual time.
func Within(limit time.Duration, cond func() bool) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()

	err := Retry(ctx, func() error {
		if !cond() {
			return errFalse
		}
		return nil
	})
	return err == nil
}

// Retry calls try until it returns nil or ctx is done, and returns the result of the last call. If
// ctx ends between two calls, Retry makes one more, so that a process that was not scheduled for a
// while does not report an outdated error.
func Retry(ctx context.Context, try func() error) error {
	start := time.Now()
	for {
		err := try()
		if err == nil || ctx.Err() != nil {
			return err
		}

		interval := time.Since(start) / intervalDivisor
		interval = min(max(interval, minInterval), maxInterval)
		select {
		case <-time.After(interval):
		case <-ctx.Done():
		}
	}
}
