package raftdv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
)

// A withholdingStorage provides no snapshot while withholds is set.
type withholdingStorage struct {
	raft.Storage
	withholds *atomic.Bool
}

func (s withholdingStorage) Snapshot() (*raftpb.Snapshot, error) {
	if s.withholds.Load() {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return s.Storage.Snapshot()
}

// The follower gets a read index from the leader long before it gets the entries.
func TestReadAtLaggingFollowerCoversEarlierWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var withholds atomic.Bool
		c := newCluster(t, Config{})
		c.wrapStorage = func(m *testMember) raft.Storage {
			return withholdingStorage{Storage: m.storage, withholds: &withholds}
		}
		c.start(3)

		lagging := c.members[3]
		written := c.leaveBehind(lagging)
		c.run(lagging, RestartNode)
		withholds.Store(true) // The restart itself reads the member's snapshot.
		c.waitConnected()

		must(t, lagging.ReadIndex(t.Context(), []byte("r")))
		time.Sleep(time.Second)
		if applied := lagging.appliedIndex(); applied >= written {
			t.Fatalf("the follower has applied index %d without a snapshot", applied)
		}

		withholds.Store(false)
		if index := lagging.awaitRead(t, "r"); index < written {
			t.Errorf("read index = %d, want at least %d, which was written before", index, written)
		}
	})
}

func TestReadThatTimesOutIsNotAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		isolated := c.members[3]
		c.partition(isolated.id)
		c.write(1, "missed")

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		must(t, isolated.ReadIndex(ctx, []byte("r")))
		time.Sleep(2 * time.Second)

		isolated.mu.Lock()
		defer isolated.mu.Unlock()
		if index, answered := isolated.readIndexes["r"]; answered {
			t.Errorf("a member that is cut off has answered a read with index %d", index)
		}
	})
}

// The leader may answer the request of a process that has since been restarted, with an index that is too old.
func TestReadIgnoresTheAnswerToAnEarlierProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		m := c.members[3]
		c.partition(m.id)

		// firstRequest returns the first request of a new process.
		firstRequest := func() (request []byte) {
			m.stop()
			c.run(m, RestartNode)
			request, err := call(t.Context(), m.raft, func() []byte {
				m.reads.Add(engine.SharedRead{}, time.Minute)
				return m.reads.Advance(0)
			})
			must(t, err)
			return request
		}
		if earlier, current := firstRequest(), firstRequest(); bytes.Equal(earlier, current) {
			t.Errorf("two processes have made the request %x", current)
		}
	})
}

func TestEachOfManyReadsIsAnsweredWithAnIndexThatCoversEarlierWrites(t *testing.T) {
	for _, cfg := range []Config{{}, {QuorumReads: true}, {EarlyCommit: true}, {QuorumReads: true, EarlyCommit: true}} {
		t.Run(fmt.Sprintf("quorum reads=%v,early commit=%v", cfg.QuorumReads, cfg.EarlyCommit), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, cfg)
				written := map[string]uint64{}
				var buffer []byte
				for i := range uint64(10) {
					writer := c.members[1+i%3]
					c.write(writer.id, fmt.Sprint(i))
					for j := range 100 {
						buffer = fmt.Append(buffer[:0], i, j)
						written[string(buffer)] = writer.appliedIndex()
						for _, m := range c.members {
							must(t, m.ReadIndex(t.Context(), buffer))
						}
					}
				}

				for rctx, want := range written {
					for _, m := range c.members {
						if got := m.awaitRead(t, rctx); got < want {
							t.Fatalf("member %d has the read index %d, but a write at index %d had completed", m.id, got, want)
						}
					}
				}
			})
		})
	}
}

// A majority answers a former leader's questions too.
func TestLeaderAsksRaftDespiteQuorumReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{QuorumReads: true})
		c.waitConnected()
		for i := range 20 {
			c.write(1, fmt.Sprint(i))
			for _, m := range c.members {
				must(t, m.ReadIndex(t.Context(), fmt.Append(nil, i)))
				m.awaitRead(t, fmt.Sprint(i))
			}
		}

		leader, follower := c.members[1].State().Follower, c.members[2].State().Follower
		if leader.QuorumReads != 0 || follower.QuorumReads == 0 {
			t.Errorf("the leader has served %d quorum reads and a follower %d, want none and some", leader.QuorumReads, follower.QuorumReads)
		}
	})
}

func TestReadsAreRefusedWhileTooManyArePending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{RetryTimeout: time.Second})
		m := c.members[3]
		c.partition(m.id)
		for range engine.MaxSharedReads {
			must(t, m.ReadIndex(t.Context(), nil))
		}
		if err := m.ReadIndex(t.Context(), nil); !errors.Is(err, ErrBusy) {
			t.Errorf("ReadIndex() = %v, want %v", err, ErrBusy)
		}

		time.Sleep(time.Second)
		must(t, m.ReadIndex(t.Context(), nil))
	})
}
