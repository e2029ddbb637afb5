package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// trimInterval is how often the logs are trimmed during a long measurement. They are also trimmed after each.
	trimInterval = time.Second
	// keptEntries is the number of entries that the logs retain after all members have applied them.
	keptEntries = 4096
	// maxLag bounds how many entries a member may fall behind, because the other members keep those
	// entries in memory.
	maxLag = 1 << 20
)

// errDisturbed is wrapped by errors that invalidate one measurement without indicating a faulty
// system.
var (
	errDisturbed     = errors.New("the measurement is invalid")
	errLeaderChanged = fmt.Errorf("%w: the leader changed or was temporarily unknown", errDisturbed)
	errFallback      = fmt.Errorf("%w: rafthttp sent messages as separate HTTP requests instead of over a stream", errDisturbed)
)

// measure runs the clients for about d, and then verifies what the members have applied.
func (g *raftGroup) measure(ctx context.Context, d time.Duration) (measure.Numbers, error) {
	if isRecovery(g.cell.load) {
		return g.measureRecovery(ctx)
	}

	first, last, err := g.load(ctx, d)
	if err != nil {
		return nil, err
	}

	if err := g.await(ctx, g.isDrained); err != nil {
		return nil, err
	}
	final, err := g.do(raftStep{Op: opFinish})
	if err != nil {
		return nil, err
	}
	if err := checkHistories(final, final[g.clientsAt]); err != nil {
		return nil, err
	}
	if slices.Max(final.Of(statusFallback)) > 0 {
		return nil, errFallback
	}

	return g.perCommit(first, last, final[g.clientsAt]), g.trim()
}

// load runs the clients for about d. It returns the status after the warm-up and at the end.
func (g *raftGroup) load(ctx context.Context, d time.Duration) (first, last hostproc.Answers, err error) {
	g.progressAt = time.Now()
	if _, err := g.do(raftStep{Op: opLoad, At: uint64(g.clientsAt + 1), Rate: g.cell.Rate}); err != nil {
		return nil, nil, err
	}
	warm := time.Duration(warmUp * float64(d))
	if err := g.wait(ctx, warm); err != nil {
		return nil, nil, err
	}

	first, err = g.do(raftStep{Op: opRecord})
	if err != nil {
		return nil, nil, err
	}
	if err := g.wait(ctx, d-warm); err != nil {
		return nil, nil, err
	}

	// A measurement includes at least one whole commit, however long that takes.
	if err := g.await(ctx, func(status hostproc.Answers) bool { return status[g.clientsAt][statusRecorded] > 0 }); err != nil {
		return nil, nil, err
	}
	last, err = g.do(raftStep{Op: opStop})
	return first, last, err
}

// do is like ask, but also returns an error if the leader has changed, or if the members do not keep up.
func (g *raftGroup) do(step raftStep) (hostproc.Answers, error) {
	status, err := g.ask(step)
	if err != nil {
		return nil, err
	}
	if commonLeadership(status) != g.leadership {
		return nil, errLeaderChanged
	}

	applied := status.Of(statusApplied)
	if sum := applied.Stat("sum") + status.Of(statusReads).Stat("sum"); sum != g.completed {
		g.completed = sum
		g.progressAt = time.Now()
	}
	if time.Since(g.progressAt) > g.stallTimeout {
		return nil, fmt.Errorf("no entry was applied for %v; the members have applied %.0f proposals", g.stallTimeout, applied)
	}
	if slices.Max(applied)-slices.Min(applied) > maxLag {
		return nil, fmt.Errorf("a member is more than %d entries behind; the members have applied %.0f proposals", maxLag, applied)
	}
	return status, nil
}

// wait waits for d, and keeps the logs short meanwhile.
func (g *raftGroup) wait(ctx context.Context, d time.Duration) error {
	for end := time.Now().Add(d); ; {
		if !task.Sleep(ctx, min(time.Until(end), trimInterval)) {
			return context.Cause(ctx)
		}
		if time.Until(end) <= 0 {
			return nil
		}
		if err := g.trim(); err != nil {
			return err
		}
	}
}

// await waits until the status of the members satisfies done.
func (g *raftGroup) await(ctx context.Context, done func(hostproc.Answers) bool) error {
	for {
		status, err := g.do(raftStep{Op: opStatus})
		if err != nil || done(status) {
			return err
		}
		if !task.Sleep(ctx, readyPoll) {
			return context.Cause(ctx)
		}
	}
}

// trim drops only entries that all members have applied, so no member ever needs a snapshot.
func (g *raftGroup) trim() error {
	status, err := g.do(raftStep{Op: opStatus})
	if err != nil {
		return err
	}

	if index := slices.Min(status.Of(statusIndex)); index > keptEntries {
		_, err = g.do(raftStep{Op: opTrim, Index: uint64(index) - keptEntries})
	}
	return err
}

// isDrained reports whether the clients are idle, and every member has applied as many proposals as they have made.
func (g *raftGroup) isDrained(status hostproc.Answers) bool {
	acknowledged, isIdle := status[g.clientsAt][statusAcknowledged]
	return isIdle && slices.Min(status.Of(statusApplied)) >= acknowledged
}

// checkHistories verifies that all members have applied the acknowledged proposals and no others, in the same order.
// Each member has already verified that it has applied no proposal twice, and has skipped none.
func checkHistories(members hostproc.Answers, clients measure.Numbers) error {
	for i, m := range members {
		if m[statusAppliedTally] != clients[statusAcknowledgedTally] {
			return fmt.Errorf("the %.0f proposals that member %d has applied are not the %.0f that were acknowledged",
				m[statusApplied], i+1, clients[statusAcknowledged])
		}
		if m[statusHistory] != members[0][statusHistory] {
			return fmt.Errorf("the members 1 and %d have applied different contents, or in a different order", i+1)
		}
	}
	return nil
}

// perCommit returns the metrics of the time between two statuses, where a read counts as a commit. final is the status
// of the idle clients.
func (g *raftGroup) perCommit(first, last hostproc.Answers, final measure.Numbers) measure.Numbers {
	rate, count := "commits_per_s", statusApplied
	if g.cell.load == LoadReads {
		rate, count = "reads_per_s", statusReads
	}

	commits := last[g.clientsAt][count] - first[g.clientsAt][count]
	seconds := last[g.clientsAt][statusSeconds] - first[g.clientsAt][statusSeconds]
	n := measure.Numbers{rate: commits / seconds, "p50_us": final[statusMedian], "p99_us": final[statusP99]}

	for metric, counter := range map[string]string{
		"cpu_us":                statusCPU,
		"messages_per_commit":   statusMessages,
		"bytes_per_commit":      statusBytes,
		"wire_bytes_per_commit": statusWireBytes,
	} {
		// Not every system has all counters.
		if increase := last.Of(counter).Stat("sum") - first.Of(counter).Stat("sum"); increase > 0 {
			n[metric] = increase / commits
		}
	}
	return n
}
