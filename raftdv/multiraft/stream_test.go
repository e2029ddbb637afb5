package multiraft

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/teststream"
	"github.com/raftdv/dv/raftdv"
)

// A streamingStorage sends and receives the snapshots of a MemoryStorage as streams.
type streamingStorage struct {
	*raft.MemoryStorage
	files *teststream.Files
	// mayOpen and maySave, unless they are nil, delay the methods until they are closed.
	mayOpen, maySave chan struct{}
	running          atomic.Int64 // calls of OpenSnapshot and SaveSnapshot
}

var _ raftdv.SnapshotStreamer = (*streamingStorage)(nil)

func (s *streamingStorage) Snapshot() (*raftpb.Snapshot, error) {
	panic("Snapshot of a SnapshotStreamer")
}

func (s *streamingStorage) OpenSnapshot(ctx context.Context) (*raftpb.SnapshotMetadata, io.ReadCloser, error) {
	s.running.Add(1)
	defer s.running.Add(-1)
	if err := teststream.Await(ctx, s.mayOpen); err != nil {
		time.Sleep(time.Millisecond) // RemoveGroup must wait for this.
		return nil, nil, err
	}

	snap, err := s.MemoryStorage.Snapshot()
	return snap.GetMetadata(), io.NopCloser(bytes.NewReader(snap.GetData())), err
}

func (s *streamingStorage) SaveSnapshot(ctx context.Context, _ *raftpb.SnapshotMetadata, r io.Reader) ([]byte, error) {
	s.running.Add(1)
	defer s.running.Add(-1)
	name, err := s.files.Save(r)
	_ = teststream.Await(ctx, s.maySave)
	return name, err
}

func (s *streamingStorage) DiscardSnapshot(name []byte) { s.files.Take(name) }

// addStreaming is like add, with the storage s, whose MemoryStorage and files it sets.
func (m *member) addStreaming(id GroupID, s *streamingStorage, voters ...uint64) {
	m.addWith(id, func(r *replica) raft.Storage {
		r.files = new(teststream.Files)
		s.MemoryStorage = r.log
		s.files = r.files
		return s
	}, voters...)
}

// addLearner makes a group, whose only voter is m, apply a value and then add a learner.
func (m *member) addLearner(id GroupID, value string, learner uint64) {
	must(m.t, m.Propose(m.t.Context(), id, []byte(value)))
	m.awaitValue(id, value)

	cc := &raftpb.ConfChange{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: &learner}
	must(m.t, m.ProposeConfChange(m.t.Context(), id, cc))
}

func (m *member) awaitValue(id GroupID, value string) {
	m.t.Helper()
	poll.Until(m.t, "the replica has the value", func() bool {
		return m.inspect(id, func(r *replica) bool { return slices.Contains(r.values, value) })
	})
}

func TestSlowReceiverDoesNotDelaySnapshotToAnotherHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow, healthy, backlog = 2, 3, 10
		c := newCluster(t, 3, func(cfg *Config) {
			limitRate(cfg, func(self, peer fabric.MemberID) int64 {
				if self == slow || peer == slow {
					return 100_000
				}
				return 0
			})
		})

		value := strings.Repeat("x", 64<<10)
		for id := range GroupID(backlog) {
			c[1].add(id, 1)
			c[slow].add(id)
			c[1].addLearner(id, value, slow)
		}
		poll.Until(t, "the slow host is receiving", func() bool { return c[1].Stats().SnapshotsSent >= 2 })

		began := time.Now()
		c[1].add(backlog, 1)
		c[healthy].add(backlog)
		c[1].addLearner(backlog, value, healthy)
		c[healthy].awaitValue(backlog, value)
		if took := time.Since(began); took > 300*time.Millisecond {
			t.Errorf("the healthy host got its snapshot after %v, want at most 300ms", took)
		}

		for id := range GroupID(backlog) {
			c[slow].awaitValue(id, value)
		}
	})
}

// A slowSnapshots is a storage that takes 5s to build a snapshot.
type slowSnapshots struct{ raft.Storage }

func (s slowSnapshots) Snapshot() (*raftpb.Snapshot, error) {
	time.Sleep(5 * time.Second)
	return s.Storage.Snapshot()
}

func TestSlowSnapshotOfPlainStorageDelaysNoOtherGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		addEverywhere(c, 1)
		c[1].lead(0)
		awaitSleep(t, c)
		before, err := c[2].Status(0)
		must(t, err)

		c[1].addWith(1, func(r *replica) raft.Storage { return slowSnapshots{r.log} }, 1)
		c[2].add(1)
		c[1].addLearner(1, "a", 2)
		time.Sleep(2 * time.Second)
		if !c[2].write("b", 1, 50*time.Millisecond) {
			t.Error("a write to another group waits for the snapshot")
		}

		c[2].awaitValue(1, "a")
		if after, _ := c[2].Status(0); after.GetTerm() != before.GetTerm() {
			t.Errorf("the term of another group went from %d to %d", before.GetTerm(), after.GetTerm())
		}
	})
}

func TestStreamedSnapshotIsInstalledAtTheConfiguredRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, func(cfg *Config) { cfg.SnapshotRate = 1 << 20 })
		awaitSleep(t, c)
		value := strings.Repeat("x", 1000<<10)

		const groups = 4
		var received [groups]streamingStorage
		began := time.Now()
		for id := range GroupID(groups) {
			c[1].addStreaming(id, new(streamingStorage), 1)
			c[2].addStreaming(id, &received[id])
			c[1].addLearner(id, value, 2)
		}
		for id := range GroupID(groups) {
			c[2].awaitValue(id, value)
		}

		// The first MiB is the burst.
		if took := time.Since(began); took < 2900*time.Millisecond || took > 4*time.Second {
			t.Errorf("the snapshots took %v, want about 3s", took)
		}
		awaitSleep(t, c)
		if got := c[1].Stats().SnapshotBytes; got != groups*uint64(len(value)) {
			t.Errorf("SnapshotBytes is %d, want %d", got, groups*len(value))
		}
		for id := range received {
			if saved, left := received[id].files.Count(); saved != 1 || left != 0 {
				t.Errorf("group %d saved %d snapshots and has %d left, want 1 and 0", id, saved, left)
			}
		}
	})
}

func TestSnapshotThatRaftIgnoresIsDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, nil)
		receiver := &streamingStorage{maySave: make(chan struct{})}
		c[1].add(0, 1)
		c[2].addStreaming(0, receiver)
		c[1].addLearner(0, "a", 2)
		poll.Until(t, "the snapshot is being saved", func() bool { return receiver.running.Load() == 1 })

		// The leader begins a new term, in which the snapshot is out of date, and sends another one.
		must(t, c[1].RemoveGroup(0))
		c[1].inspect(0, func(r *replica) bool {
			must(t, c[1].AddGroup(0, &raft.Config{Storage: r.log, Applied: r.applied, Logger: quiet}))
			return true
		})
		poll.Until(t, "a second snapshot is being saved", func() bool { return receiver.running.Load() == 2 })
		close(receiver.maySave)

		c[2].awaitValue(0, "a")
		awaitSleep(t, c)

		// Snapshots are saved and discarded in the background, also while their group sleeps.
		synctest.Wait()
		if saved, left := receiver.files.Count(); saved != 2 || left != 0 {
			t.Errorf("%d snapshots were saved and %d are left, want 2 and 0", saved, left)
		}
	})
}

func TestRemoveGroupEndsTheUseOfItsStorage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, nil)
		sender := &streamingStorage{mayOpen: make(chan struct{})}
		c[1].addStreaming(0, sender, 1)
		c[2].add(0)
		c[1].addLearner(0, "a", 2)

		receiver := &streamingStorage{maySave: make(chan struct{})}
		c[1].add(1, 1)
		c[2].addStreaming(1, receiver)
		c[1].addLearner(1, "a", 2)

		running := func() int64 { return sender.running.Load() + receiver.running.Load() }
		poll.Until(t, "both storages are in use", func() bool { return running() == 2 })
		must(t, c[1].RemoveGroup(0))
		must(t, c[2].RemoveGroup(1))

		if _, left := receiver.files.Count(); running() != 0 || left != 0 {
			t.Errorf("%d calls are running and %d snapshots are left, want none", running(), left)
		}
	})
}
