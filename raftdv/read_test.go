package raftdv

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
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
	var earlier, current reads
	earlier.init()
	current.init()
	oldID, _ := earlier.register()
	_, answer := current.register()

	current.answer([]raft.ReadState{{Index: 7, RequestCtx: requestContext(oldID)}})
	if len(answer) > 0 {
		t.Error("a read took the answer to the request of an earlier process")
	}
}
