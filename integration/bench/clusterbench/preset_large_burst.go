package clusterbench

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	burstValue = 1 << 20
	// burstsPerCluster bounds the memory, because each member keeps every burst in its log and its database.
	burstsPerCluster = 2
	// smallPutEvery is the pause between the small puts during a burst.
	smallPutEvery = 50 * time.Millisecond
)

// burst times large puts that are sent to the leader at once, while a client of a follower makes small puts.
// A large put that fails is counted, and repeated within the measured time.
func (t *largeTurn) burst(ctx context.Context) error {
	first, err := t.revision(ctx)
	if err != nil {
		return err
	}

	small := t.writers(1, requestTimeout, t.followers()[0])
	small.Think = smallPutEvery
	small.Drain = true
	running := small.Start(ctx, nil)

	var attempts atomic.Int64
	put := func(i, _ int) error {
		return task.Retry(ctx, retryPause, func() error {
			attempts.Add(1)
			_, err := t.ledger.PutSized(ctx, t.atLeader(), fmt.Sprint(load.Prefix, "burst/", i), uint64(first), burstValue)
			return err
		})
	}
	err = t.timed(func() error { return shareWork(t.size.Burst, t.size.Burst, put) })
	smallPuts := running.Finish()
	if err != nil {
		return err
	}
	t.numbers[largeSmallPut] = measure.Millis(smallPuts.Slowest)
	t.numbers["failed"] = float64(int(attempts.Load()) - t.size.Burst + smallPuts.Failed)

	// A put that has failed may have been applied too.
	resp, err := t.atFollower().Get(ctx, existingKey)
	if err != nil {
		return err
	}
	if want := first + int64(t.size.Burst+smallPuts.Sent-smallPuts.Failed); resp.Header.Revision < want {
		return fmt.Errorf("%w: the revision is %d, want at least %d", errWrongWork, resp.Header.Revision, want)
	}
	return nil
}
