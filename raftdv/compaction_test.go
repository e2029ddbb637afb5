package raftdv

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// writeInterval is the time between the writes of writeAndCompact.
const writeInterval = 50 * time.Millisecond

// writeAndCompact makes member 1 write values of the given size for d. After each one, it takes a snapshot, and
// compacts its log up to the result of limit. It returns the most entries that this has left in the log.
func (c *testCluster) writeAndCompact(d time.Duration, size int, limit func(applied uint64) uint64) (mostKept uint64) {
	m := c.members[1]
	for range d / writeInterval {
		c.write(1, fmt.Sprint(m.appliedIndex(), strings.Repeat("x", size)))

		m.mu.Lock()
		applied := m.applied
		data, _ := json.Marshal(m.values)
		_, err := m.storage.CreateSnapshot(applied, m.conf, data)
		m.mu.Unlock()
		must(c.t, err)

		index := limit(applied)
		_ = m.storage.Compact(index) // It fails if there is nothing to discard.
		mostKept = max(mostKept, applied-index)
		time.Sleep(writeInterval)
	}
	return mostKept
}

// delayInstallations makes each of the member's snapshots take d, after it has been received.
func (m *testMember) delayInstallations(d time.Duration) {
	m.stall.Store(&stall{matches: func(rd raft.Ready) bool {
		if !raft.IsEmptySnap(rd.Snapshot) {
			time.Sleep(d)
		}
		return false
	}})
}

// catchUpUnderWrites restarts a follower that needs a snapshot, and returns how many it gets while writes continue.
func catchUpUnderWrites(t *testing.T, streams bool, install time.Duration, asksNode bool) (snapshots int) {
	c := newCluster(t, Config{})
	if streams {
		c.stream(nil)
	}
	c.start(3)
	leader, follower := c.members[1], c.members[3]
	c.leaveBehind(follower)

	limit := leader.Compactable
	if !asksNode {
		limit = func(applied uint64) uint64 { return applied - 2 }
	}
	follower.delayInstallations(install)
	c.run(follower, RestartNode)
	c.writeAndCompact(2*install+500*time.Millisecond, 0, limit)

	c.write(1, "last")
	c.waitApplied("last")
	if applied := leader.appliedIndex(); asksNode {
		poll.Until(t, "nothing is kept any more", func() bool { return leader.Compactable(applied) == applied })
	}

	follower.mu.Lock()
	defer follower.mu.Unlock()
	return follower.snapshots
}

func TestFollowerCatchesUpWithOneSnapshotUnderWrites(t *testing.T) {
	const ms = time.Millisecond
	for _, install := range sweep.Size([]time.Duration{300 * ms}, []time.Duration{0, 10 * ms, 300 * ms, 1500 * ms, 20000 * ms}) {
		for _, streams := range sweep.Size([]bool{true}, []bool{false, true}) {
			synctest.Test(t, func(t *testing.T) {
				if n := catchUpUnderWrites(t, streams, install, true); n != 1 {
					t.Errorf("streamed %v, installed in %v: the follower got %d snapshots, want 1", streams, install, n)
				}
			})
		}
	}
}

// This is the negative control of the test above.
func TestFollowerNeedsMoreSnapshotsIfAFixedNumberOfEntriesIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if n := catchUpUnderWrites(t, false, 300*time.Millisecond, false); n < 2 {
			t.Errorf("the follower got %d snapshots, want several", n)
		}
	})
}

func TestEntriesAreKeptWhileSnapshotIsBeingOpened(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Config{})
		c.wrapStorage = func(m *testMember) raft.Storage { return delayedSnapshots{Storage: m.storage} }
		c.start(3)
		leader := c.members[1]
		compacted := c.leaveBehind(c.members[3])
		c.run(c.members[3], RestartNode)
		time.Sleep(500 * time.Millisecond)

		c.write(1, "meanwhile")
		if got := leader.Compactable(leader.appliedIndex()); got != compacted {
			t.Errorf("Compactable returned %d, want %d", got, compacted)
		}
	})
}

// Each limit amounts to five writes.
func TestLogIsCompactedIfFollowerNeverReturns(t *testing.T) {
	const size = 1000
	for name, cfg := range map[string]Config{
		"bytes":   {MaxCatchUpBytes: 6 * size},
		"silence": {CatchUpTimeout: 5 * writeInterval},
	} {
		for _, gotSnapshot := range sweep.Size([]bool{name == "silence"}, []bool{false, true}) {
			t.Run(fmt.Sprint(name, ", snapshot ", gotSnapshot), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := startCluster(t, 3, cfg)
					leader, follower := c.members[1], c.members[3]
					if gotSnapshot {
						c.leaveBehind(follower)
						s := stallDisks(func(rd raft.Ready) bool { return !raft.IsEmptySnap(rd.Snapshot) }, follower)
						c.run(follower, RestartNode)
						s.observe(t)
					}
					c.partition(3)

					if kept := c.writeAndCompact(10*writeInterval, size, leader.Compactable); kept != 5 {
						t.Errorf("up to %d entries were kept for the follower, want 5", kept)
					}
					if kept := c.writeAndCompact(2*writeInterval, size, leader.Compactable); kept > 1 {
						t.Errorf("%d entries are still kept for the follower", kept)
					}
				})
			})
		}
	}
}
