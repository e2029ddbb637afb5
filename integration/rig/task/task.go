package task

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
)

// Sleep waits for the duration d, or until ctx is done. It reports whether ctx is still live.
func Sleep(ctx context.Context, d time.Duration) bool {
	if d > 0 {
		chans.Await(ctx, time.After(d))
	}
	return ctx.Err() == nil
}

// Retry calls try until it succeeds, with a pause after each failure. If ctx is done first, it returns the
// last error.
func Retry(ctx context.Context, pause time.Duration, try func() error) error {
	for {
		err := try()
		if err == nil || !Sleep(ctx, pause) {
			return err
		}
	}
}

// Map calls f concurrently for each index below n, and returns the results.
func Map[T any](n int, f func(i int) T) []T {
	results := make([]T, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { results[i] = f(i) })
	}
	wg.Wait()
	return results
}

// Each calls f concurrently for each item, and joins the errors.
func Each[T any](items []T, f func(T) error) error {
	return errors.Join(Map(len(items), func(i int) error { return f(items[i]) })...)
}

// Start calls f in a new goroutine. The returned function cancels f's context and waits for f.
func Start(ctx context.Context, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { f(ctx) })

	return func() {
		cancel()
		wg.Wait()
	}
}
