package multiraft

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/internal/dev/poll"
)

// writeInterval is the time between the writes of writeAndCompact.
const writeInterval = 50 * time.Millisecond

// writeAndCompact writes n values of about 1,000 bytes to group 0. After each one, it takes a snapshot, and compacts
// the log as far as the host allows. It returns the number of entries that each compaction has left.
func (m *member) writeAndCompact(n int) (kept []uint64) {
	for range n {
		value := fmt.Sprint(time.Now().UnixNano(), strings.Repeat("x", 1000))
		must(m.t, m.Propose(m.t.Context(), 0, []byte(value)))
		m.awaitValue(0, value)

		m.inspect(0, func(r *replica) bool {
			_, err := r.log.CreateSnapshot(r.applied, r.conf, []byte(strings.Join(r.values, " ")))
			must(m.t, err)

			index := m.Compactable(0, r.applied)
			_ = r.log.Compact(index) // It fails if there is nothing to discard.
			kept = append(kept, r.applied-index)
			return true
		})
		time.Sleep(writeInterval)
	}
	return kept
}

// sendSnapshotToHeldDisk makes host 1 send a snapshot of group 0 to host 2, which installs it after release.
func sendSnapshotToHeldDisk(t *testing.T, c map[uint64]*member) (release func()) {
	awaitSleep(t, c)
	c[1].add(0, 1)
	receiver := &streamingStorage{maySave: make(chan struct{})}
	c[2].addStreaming(0, receiver)
	c[1].addLearner(0, "first", 2)
	poll.Until(t, "the snapshot is being saved", func() bool { return receiver.running.Load() == 1 })

	release = c[2].holdDisk()
	t.Cleanup(release)
	close(receiver.maySave)
	synctest.Wait()
	return release
}

func TestFollowerCatchesUpWithOneSnapshotUnderWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, nil)
		release := sendSnapshotToHeldDisk(t, c)
		c[1].writeAndCompact(10)
		release()

		if kept := c[1].writeAndCompact(10); kept[9] > 1 {
			t.Errorf("the compactions have left %v entries, want at most 1 in the end", kept)
		}
		if n := c[1].Stats().SnapshotsSent; n != 1 {
			t.Errorf("%d snapshots were sent, want 1", n)
		}
	})
}

// Each limit amounts to five writes.
func TestLogIsCompactedIfFollowerNeverReturns(t *testing.T) {
	for name, configure := range map[string]func(*Config){
		"bytes":   func(cfg *Config) { cfg.MaxCatchUpBytes = 6000 },
		"silence": func(cfg *Config) { cfg.CatchUpTimeout = 5 * writeInterval },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 2, configure)
				sendSnapshotToHeldDisk(t, c)
				if got, want := fmt.Sprint(c[1].writeAndCompact(7)), "[1 2 3 4 5 0 0]"; got != want {
					t.Errorf("the compactions have left %s entries, want %s", got, want)
				}
			})
		})
	}
}

func TestUnknownGroupKeepsNoEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := newCluster(t, 1, nil)[1].Compactable(0, 7); got != 7 {
			t.Errorf("Compactable returned %d, want 7", got)
		}
	})
}
