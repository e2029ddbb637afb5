package raftdv

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/teststream"
)

// A streamingStorage sends and receives the snapshots of a MemoryStorage as streams.
type streamingStorage struct {
	*raft.MemoryStorage
	files   *teststream.Files
	maySave chan struct{} // unless it is nil, delays SaveSnapshot until it is closed
	saving  *atomic.Int64 // calls of SaveSnapshot
}

func (s streamingStorage) Snapshot() (*raftpb.Snapshot, error) {
	panic("Snapshot of a SnapshotStreamer")
}

func (s streamingStorage) OpenSnapshot(context.Context) (*raftpb.SnapshotMetadata, io.ReadCloser, error) {
	snap, err := s.MemoryStorage.Snapshot()
	return snap.GetMetadata(), io.NopCloser(bytes.NewReader(snap.GetData())), err
}

func (s streamingStorage) SaveSnapshot(ctx context.Context, _ *raftpb.SnapshotMetadata, r io.Reader) ([]byte, error) {
	name, err := s.files.Save(r)
	s.saving.Add(1)
	_ = teststream.Await(ctx, s.maySave)
	return name, err
}

func (s streamingStorage) DiscardSnapshot(name []byte) { s.files.Take(name) }

// stream makes the members' storages stream their snapshots, and returns the count of SaveSnapshot's calls.
func (c *testCluster) stream(maySave chan struct{}) *atomic.Int64 {
	saving := new(atomic.Int64)
	c.wrapStorage = func(m *testMember) raft.Storage {
		m.files = new(teststream.Files)
		return streamingStorage{MemoryStorage: m.storage, files: m.files, maySave: maySave, saving: saving}
	}
	return saving
}

// outrun stops the given members, and makes the others write a value and compact their logs.
func (c *testCluster) outrun(value string, stopped ...uint64) {
	for _, id := range stopped {
		c.members[id].stop()
	}

	c.write(1, value)
	c.waitApplied(value)
	for _, m := range c.running() {
		m.compact(c.t)
	}
}

func TestSlowReceiverDoesNotDelayStreamToAnotherMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow, healthy = 4, 5
		c := newCluster(t, Config{})
		c.stream(nil)
		limit := throttled(func(self, peer uint64) int64 {
			if self == slow || peer == slow {
				return 200_000
			}
			return 0
		})
		c.connect = func(m *testMember, n *mesh.Config) {
			limit(m, n)
			n.DisableRelays = true // The slow member could relay to the other one until the leader has redialed that.
		}
		c.start(5)

		value := strings.Repeat("x", 400_000)
		c.outrun(value, slow, healthy)
		c.run(c.members[slow], RestartNode)
		time.Sleep(time.Second)

		began := time.Now()
		c.run(c.members[healthy], RestartNode)
		poll.Until(t, "the healthy member has caught up", func() bool { return c.members[healthy].count(value) == 1 })
		if took := time.Since(began); took > time.Second || c.members[slow].count(value) != 0 {
			t.Errorf("the healthy member caught up after %v, want at most 1s and before the slow one", took)
		}
		c.waitApplied(value)
	})
}

func TestSnapshotThatRaftIgnoresIsDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Config{})
		maySave := make(chan struct{})
		saving := c.stream(maySave)
		c.start(3)
		c.outrun("missed", 3)

		// Two leaders send the same snapshot.
		m := c.members[3]
		c.run(m, RestartNode)
		poll.Until(t, "a snapshot is being saved", func() bool { return saving.Load() == 1 })
		c.members[1].TransferLeadership(t.Context(), 1, 2)
		poll.Until(t, "a second snapshot is being saved", func() bool { return saving.Load() == 2 })
		close(maySave)

		c.write(3, "last")
		poll.Until(t, "no saved snapshot is left", func() bool {
			_, left := m.files.Count()
			return left == 0
		})
		if m.count("missed") != 1 {
			t.Error("the member lacks the write that it missed")
		}
	})
}

// A delayedSnapshots is a storage that takes 5s to build a snapshot, or to fail with err.
type delayedSnapshots struct {
	raft.Storage
	err error
}

func (s delayedSnapshots) Snapshot() (*raftpb.Snapshot, error) {
	time.Sleep(5 * time.Second)
	if s.err != nil {
		return nil, s.err
	}
	return s.Storage.Snapshot()
}

// awaitDelayedSnapshot returns a cluster whose leader, member 1, is building a snapshot for member 3.
func awaitDelayedSnapshot(t *testing.T, err error) *testCluster {
	c := newCluster(t, Config{})
	c.wrapStorage = func(m *testMember) raft.Storage { return delayedSnapshots{Storage: m.storage, err: err} }
	c.start(3)
	c.outrun("missed", 3)
	c.run(c.members[3], RestartNode)
	time.Sleep(2 * time.Second)
	return c
}

func TestSlowSnapshotOfPlainStorageDelaysNoWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := awaitDelayedSnapshot(t, nil)
		began := time.Now()
		c.write(2, "meanwhile")
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("a write took %v", took)
		}

		c.waitApplied("missed")
		if lead := c.members[2].Status().Lead; lead != 1 {
			t.Errorf("member %d leads, want still member 1", lead)
		}
	})
}

func TestNodeFailsIfItsStorageCannotProvideSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := awaitDelayedSnapshot(t, io.ErrUnexpectedEOF).members[1]
		<-leader.Done()
		if err := leader.Err(); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("Err returned %v, want the storage's error", err)
		}
	})
}
