package cluster

import (
	"context"
	"os"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/task"
)

// drainPoll is the interval at which a DrainWatch asks each member. A cause lasts at least a second.
const drainPoll = 500 * time.Millisecond

// drainLine matches the log message that says that a member drains, and captures the member's name.
var drainLine = regexp.MustCompile(`member (\S+): [^"\n]*; (?:it refuses clients|clients should use another member)`)

// A DrainWatch finds the members that drain during a period. It reads their logs, which show even a short
// drain. It also polls their checks for load balancers, because members limit the rate of their messages.
type DrainWatch struct {
	members []*Member
	offsets []int64 // the size of each member's log at the start
	seen    []bool  // each element is written only by the goroutine that polls that member

	cancel  context.CancelFunc
	polling sync.WaitGroup
}

// WatchDrains starts to watch the present members. The caller must call Stop.
func (c *Cluster) WatchDrains(ctx context.Context) (*DrainWatch, error) {
	w := &DrainWatch{members: c.Members()}
	w.seen = make([]bool, len(w.members))
	for _, m := range w.members {
		info, err := os.Stat(m.LogPath())
		if err != nil {
			return nil, err
		}
		w.offsets = append(w.offsets, info.Size())
	}

	ctx, w.cancel = context.WithCancel(ctx)
	for i, m := range w.members {
		w.polling.Go(func() { w.seen[i] = awaitDrain(ctx, m) })
	}
	return w, nil
}

// awaitDrain returns true when m drains, or false when ctx is done.
func awaitDrain(ctx context.Context, m *Member) bool {
	for {
		// If the member does not answer, the logs still tell.
		if draining, _ := m.Draining(ctx); draining {
			return true
		}

		if !task.Sleep(ctx, drainPoll) {
			return false
		}
	}
}

// Stop ends the watch, and returns the sorted names of the members that have drained.
func (w *DrainWatch) Stop() (names []string, err error) {
	w.cancel()
	w.polling.Wait()

	for i, m := range w.members {
		if w.seen[i] {
			names = append(names, m.Name)
		}

		log, err := os.ReadFile(m.LogPath())
		if err != nil {
			return nil, err
		}
		for _, match := range drainLine.FindAllSubmatch(log[w.offsets[i]:], -1) {
			names = append(names, string(match[1]))
		}
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}
