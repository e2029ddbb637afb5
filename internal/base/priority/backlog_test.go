package priority

import (
	"testing"
	"time"
)

// step is the resolution of the simulated link.
const step = 100 * time.Microsecond

// A link is a queue in the kernel, and a sender that always has data for it.
type link struct {
	backlog Backlog
	now     time.Duration
	queued  int
}

// A drain returns the number of bytes that can leave the queue in the step that begins at now.
type drain func(now time.Duration) int

func steady(bytesPerStep int) drain {
	return func(time.Duration) int { return bytesPerStep }
}

// slot is open for one step in each cycle.
func slot(cycle time.Duration, bytesPerCycle int) drain {
	return func(now time.Duration) int {
		if now%cycle == 0 {
			return bytesPerCycle
		}
		return 0
	}
}

// run returns the longest queue, and the fraction of the link's capacity that was used.
func (l *link) run(d time.Duration, leaves drain) (longest int, used float64) {
	var sent, capacity int
	for end := l.now + d; l.now < end; l.now += step {
		if l.now%RecheckAfter == 0 {
			room := max(l.backlog.Limit(l.now, l.queued), MinBacklog) - l.queued
			l.backlog.Sent(max(room, 0))
			l.queued += max(room, 0)
		}
		longest = max(longest, l.queued)

		left := min(leaves(l.now), l.queued)
		l.queued -= left
		sent += left
		capacity += leaves(l.now)
	}
	return longest, float64(sent) / float64(capacity)
}

func TestQueueStaysShortAndLinkStaysBusy(t *testing.T) {
	const window = 57_000
	for _, c := range []struct {
		name     string
		leaves   drain
		maxQueue int
	}{
		{name: "24 Mbit/s", leaves: steady(300), maxQueue: 300 * int(BacklogTime/step)},
		{name: "10 Gbit/s", leaves: steady(125_000), maxQueue: 125_000 * int(BacklogTime/step)},
		{name: "a cycle of 3 ms", leaves: slot(3*time.Millisecond, window), maxQueue: 3 * window},
		{name: "a cycle of 5 ms", leaves: slot(5*time.Millisecond, window), maxQueue: 11 * window / 5},
	} {
		t.Run(c.name, func(t *testing.T) {
			var l link
			atFirst, _ := l.run(time.Second, c.leaves)
			later, used := l.run(time.Second, c.leaves)

			if longest := max(atFirst, later); longest > c.maxQueue {
				t.Errorf("the queue reached %d bytes, want at most %d", longest, c.maxQueue)
			}
			if used < 0.95 {
				t.Errorf("the sender used %.2f of the link, want at least 0.95", used)
			}
		})
	}
}

func TestLimitSurvivesShortIdleTime(t *testing.T) {
	var l link
	l.run(time.Second, steady(3000))
	learned := l.backlog.limit

	// Packets for a dead peer stay in the queue while they wait for ARP.
	l.now += trustFor / 2
	if got := l.backlog.Limit(l.now, 2*MinBacklog); got != learned {
		t.Errorf("after an idle time the limit is %d, want %d", got, learned)
	}
}

func TestQueueStaysShortIfLinkHasBecomeSlowWhileIdle(t *testing.T) {
	var l link
	l.run(time.Second, steady(125_000))
	l.now += trustFor
	l.queued = 0

	if longest, _ := l.run(time.Second, steady(150)); longest > restartLimit {
		t.Errorf("at first the queue reached %d bytes, want at most %d", longest, restartLimit)
	}
	want := 150 * int(BacklogTime/step)
	if longest, _ := l.run(time.Second, steady(150)); longest > want {
		t.Errorf("later the queue reached %d bytes, want at most %d", longest, want)
	}
}
