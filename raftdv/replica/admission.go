package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/raftdv"
)

const (
	// maxWait limits how long a command is expected to wait for those before it, whatever its deadline, because reads
	// wait as long. Otherwise that may take up to three quarters of the time until the deadline.
	maxWait = 5 * time.Second
	// negligibleWait is the expected wait up to which the deadline is not looked at.
	negligibleWait = 10 * time.Millisecond
	// costSamples is the number of batches from which the cost of a command is estimated.
	costSamples = 16
)

// admission holds what decides whether a member takes a command. Any goroutine may use its fields.
type admission struct {
	stored    atomic.Uint64 // the last index of the log
	proposing atomic.Int64  // the number of calls that wait for a command
	cost      atomic.Int64  // the time that the state machine takes for a command
	// congested is set while other members are so far behind that commands would not be committed.
	congested atomic.Bool
}

// admit returns an error unless a command has room, and is likely to be applied in time. The caller counts as proposing.
func (r *Replica[R]) admit(ctx context.Context) error {
	if r.admission.congested.Load() {
		return r.refuse("the state machine of the leader, or of most voters, is far behind")
	}

	// This member's commands may not have reached its log.
	applied := r.backlog.applied.Load()
	ahead := max(int64(max(r.admission.stored.Load(), applied)-applied), r.admission.proposing.Load()-1)
	deadline, _ := ctx.Deadline()
	wait := time.Duration(ahead * r.admission.cost.Load())
	if wait > negligibleWait && wait > min(time.Until(deadline)/4*3, maxWait) {
		return r.refuse(fmt.Sprintf("the state machine needs about %v for %d earlier ones", wait.Round(time.Millisecond), ahead))
	}

	if r.backlog.full.Load() {
		return r.awaitRoom(ctx, min(time.Until(deadline)/2, r.cfg.electionTimeout()))
	}
	return nil
}

// awaitRoom waits for a full backlog, which a few large commands can fill for a moment.
func (r *Replica[R]) awaitRoom(ctx context.Context, limit time.Duration) error {
	timeout := time.After(limit)
	for room := r.backlog.room(); room != nil; room = r.backlog.room() {
		select {
		case <-room:
			continue
		case <-timeout:
		case <-ctx.Done():
		case <-r.ctx.Done():
			return r.Err()
		}
		return r.refuse(fmt.Sprintf("%d bytes wait for the state machine, which is %s", r.backlog.bytes.Load(), r.applier.describe()))
	}
	return nil
}

func (r *Replica[R]) refuse(reason string) error {
	r.metrics.refused.Inc()
	return fmt.Errorf("replica: the command was not committed, because %s: try again later: %w", reason, raftdv.ErrBusy)
}

// costs estimates how long the state machine takes for a command.
type costs struct {
	samples [costSamples]costSample
	added   int
}

// A costSample describes one batch.
type costSample struct {
	took     time.Duration
	commands int
}

// add records a batch, and returns the mean of the recent ones. That leaves out the longest, so that a single long
// command or pause causes no refusals.
func (c *costs) add(took time.Duration, commands int) time.Duration {
	c.samples[c.added%costSamples] = costSample{took: took, commands: commands}
	c.added++

	var sum costSample
	for _, s := range c.samples {
		sum.took += s.took
		sum.commands += s.commands
	}

	longest := slices.MaxFunc(c.samples[:], func(a, b costSample) int { return cmp.Compare(a.took, b.took) })
	return (sum.took - longest.took) / time.Duration(max(sum.commands-longest.commands, 1))
}
