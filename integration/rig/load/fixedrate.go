package load

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

// A FixedRate is an open loop that starts operations at a fixed rate, whether or not earlier ones have
// completed. The latency of an operation counts from the time at which it was due, so a stall
// affects all operations that it delays, including those that could not be started.
type FixedRate struct {
	// Rate is the number of operations per second.
	Rate float64
	// Slots is the maximum number of operations in flight.
	Slots int
	// Seed, if not 0, spreads the operations at random over the same time, so that they do not keep step with the
	// timers of a cluster.
	Seed uint64
}

// Run starts the operations that are due within d, waits for all of them, and returns their
// latencies in milliseconds. It stops at the first error.
//
// The function op is called concurrently, with the number of the operation and a slot below
// l.Slots. No two operations in flight have the same slot.
func (l FixedRate) Run(
	ctx context.Context, d time.Duration, op func(ctx context.Context, number, slot int) error,
) (measure.Values, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	free := make(chan int, l.Slots)
	for slot := range l.Slots {
		free <- slot
	}

	starts := l.starts(d)
	latencies := make(measure.Values, len(starts))

	var wg sync.WaitGroup
	begin := time.Now()
	for i, start := range starts {
		due := begin.Add(start)
		if !task.Sleep(ctx, time.Until(due)) {
			break
		}

		slot := <-free
		wg.Go(func() {
			if err := op(ctx, i, slot); err != nil {
				fail(err)
			}
			latencies[i] = measure.Millis(time.Since(due))
			free <- slot
		})
	}

	wg.Wait()
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	return latencies, nil
}

// starts returns the times at which the operations of a run of length d are due, in ascending order.
func (l FixedRate) starts(d time.Duration) []time.Duration {
	rng := rand.New(rand.NewPCG(l.Seed, 0))
	starts := make([]time.Duration, max(1, int(l.Rate*d.Seconds())))
	for i := range starts {
		starts[i] = time.Duration(float64(i) * float64(time.Second) / l.Rate)
		if l.Seed != 0 {
			starts[i] = time.Duration(rng.Float64() * float64(d))
		}
	}
	slices.Sort(starts)
	return starts
}
