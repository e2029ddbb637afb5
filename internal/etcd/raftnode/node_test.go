package raftnode

import (
	"context"
	"errors"
	"io"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/bubble"
)

const (
	syncTime = 10 * time.Millisecond
	delay    = 25 * time.Millisecond // one-way delay of the network
)

// A server runs a Ready loop like etcd's, with a disk whose syncs take a given time.
type server struct {
	*Node
	t    *testing.T
	done chan struct{}

	saving atomic.Bool // a call of write is in progress

	mu                      sync.Mutex // guards the fields below
	syncTime                time.Duration
	synced, commit, applied uint64 // last index on disk, commit index on disk, last index applied
}

// startCluster starts three servers without a leader. It must be called in a synctest bubble.
func startCluster(t *testing.T) []*server {
	servers := make([]*server, 3)
	logs := make([]*raft.MemoryStorage, 3)
	for i := range servers {
		logs[i] = raft.NewMemoryStorage()
		n, err := New(&raft.Config{
			ID: uint64(i + 1), ElectionTick: 10, HeartbeatTick: 1, Storage: logs[i], MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 256,
			Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
		}, []raft.Peer{{ID: 1}, {ID: 2}, {ID: 3}})
		if err != nil {
			t.Fatal(err)
		}
		servers[i] = &server{Node: n, t: t, done: make(chan struct{}), syncTime: syncTime}
	}
	for i, s := range servers {
		s.Start(Log{Save: s.write, Synced: s.checkSynced})
		go s.run(t, logs[i], servers)
		t.Cleanup(func() { <-s.done })
	}
	elapse(time.Second)
	return servers
}

// startLeader starts a cluster and returns its leader.
func startLeader(t *testing.T) *server {
	leader := startCluster(t)[0]
	if err := leader.Campaign(t.Context()); err != nil {
		t.Fatal(err)
	}
	elapse(time.Second)
	return leader
}

// elapse advances the bubble's fake clock.
func elapse(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func (s *server) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *server) state() (synced, commit, applied uint64) {
	s.locked(func() { synced, commit, applied = s.synced, s.commit, s.applied })
	return synced, commit, applied
}

func (s *server) write(hard *raftpb.HardState, entries []*raftpb.Entry) {
	if s.saving.Swap(true) {
		s.t.Errorf("member %d began a write during another one", s.id)
	}
	defer s.saving.Store(false)

	if len(entries) > 0 {
		var d time.Duration
		s.locked(func() { d = s.syncTime })
		<-time.After(d)
		s.locked(func() { s.synced = entries[len(entries)-1].GetIndex() })
	}
	s.locked(func() { s.commit = max(s.commit, hard.GetCommit()) })
}

// checkSynced fails the test unless the entries are on disk.
func (s *server) checkSynced(entries []*raftpb.Entry) {
	synced, _, _ := s.state()
	if last := entries[len(entries)-1].GetIndex(); last > synced {
		s.t.Errorf("member %d reported index %d as synced, but has synced only %d", s.id, last, synced)
	}
}

func (s *server) run(t *testing.T, log *raft.MemoryStorage, servers []*server) {
	defer close(s.done)
	defer s.Stop()
	for {
		select {
		case <-t.Context().Done():
			return
		case rd := <-s.Ready():
			s.Save(rd.HardState, rd.Entries)
			if err := log.Append(rd.Entries); err != nil {
				t.Error(err)
			}
			for _, m := range rd.Messages {
				if synced, _, _ := s.state(); m.GetType() == raftpb.MsgAppResp && !m.GetReject() && m.GetIndex() > synced {
					t.Errorf("member %d acknowledged index %d, but has synced only %d", s.id, m.GetIndex(), synced)
				}
			}
			time.AfterFunc(delay, func() {
				for _, m := range rd.Messages {
					_ = servers[m.GetTo()-1].Step(context.Background(), m) // The receiver may have stopped.
				}
			})
			s.locked(func() { s.applied += uint64(len(rd.CommittedEntries)) })
			s.Advance()
		}
	}
}

// commitWithSlowDisk commits an entry that the leader takes a second to sync, and returns its index.
func (s *server) commitWithSlowDisk(t *testing.T) uint64 {
	t.Helper()
	s.locked(func() { s.syncTime = time.Second })
	if err := s.Propose(t.Context(), []byte("x")); err != nil {
		t.Fatal(err)
	}
	elapse(2*delay + syncTime)
	synced, _, applied := s.state()
	if applied != synced+1 {
		t.Fatalf("applied index %d with index %d synced, want the entry to be applied before the sync", applied, synced)
	}
	return applied
}

func TestAwaitAppliedWaitsForLeadersOwnSync(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		leader := startLeader(t)
		index := leader.commitWithSlowDisk(t)
		leader.AwaitApplied()
		if synced, _, _ := leader.state(); synced != index {
			t.Errorf("synced index = %d, want %d", synced, index)
		}
	})
}

func TestFlushAndStopWriteEntriesAndCommitIndex(t *testing.T) {
	for name, f := range map[string]func(*Node){"Flush": (*Node).Flush, "Stop": (*Node).Stop} {
		bubble.Test(t, func(t *testing.T) {
			leader := startLeader(t)
			index := leader.commitWithSlowDisk(t)
			f(leader.Node)
			if synced, commit, _ := leader.state(); synced != index || commit != index {
				t.Errorf("after %s, the disk has index %d and commit index %d, want %d", name, synced, commit, index)
			}
		})
	}
}

func TestProposalWaitsForLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		servers := startCluster(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := servers[1].Propose(ctx, []byte("x")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Propose() = %v without a leader, want it to wait until its deadline", err)
		}
		_, _, before := servers[1].state()
		time.AfterFunc(time.Second, func() { _ = servers[0].Campaign(t.Context()) })
		if err := servers[1].Propose(t.Context(), []byte("x")); err != nil {
			t.Fatal(err)
		}
		elapse(time.Second)
		if _, _, applied := servers[1].state(); applied != before+2 {
			t.Errorf("applied %d entries, want the leader's empty entry and the proposal", applied-before)
		}
	})
}

func TestStopEndsWaitingProposal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCluster(t)[0]
		time.AfterFunc(time.Second, s.Stop)
		if err := s.Propose(t.Context(), nil); !errors.Is(err, raft.ErrStopped) {
			t.Errorf("Propose() = %v, want %v", err, raft.ErrStopped)
		}
	})
}

func TestConcurrentReadsTakeLittleMoreThanOneRoundTrip(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		leader := startLeader(t)
		_, _, applied := leader.state()
		took := make([]time.Duration, 100)
		var readers sync.WaitGroup
		for i := range took {
			readers.Go(func() {
				<-time.After(time.Duration(i) * 7 * time.Millisecond)
				start := time.Now()
				if index := leader.LeaderReadIndex(t.Context()); index != applied {
					t.Errorf("read index = %d, want %d", index, applied)
				}
				took[i] = time.Since(start)
			})
		}
		readers.Wait()
		if roundTrip := 2 * delay; slices.Min(took) < roundTrip || slices.Max(took) > roundTrip*9/8 {
			t.Errorf("reads took %v to %v, want %v to %v", slices.Min(took), slices.Max(took), roundTrip, roundTrip*9/8)
		}
	})
}

func TestFollowerHasNoLeaderReadIndex(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		if index := startCluster(t)[0].LeaderReadIndex(t.Context()); index != 0 {
			t.Errorf("read index = %d, want 0", index)
		}
	})
}

// proposeTwoWrites leaves one write of a leader in progress and another queued behind it. It returns the index of
// the last entry.
func (s *server) proposeTwoWrites(t *testing.T) uint64 {
	t.Helper()
	index := s.commitWithSlowDisk(t)
	if err := s.Propose(t.Context(), []byte("y")); err != nil {
		t.Fatal(err)
	}
	elapse(2*delay + syncTime)
	return index + 1
}

func TestFlushAndAwaitAppliedWaitForTheQueuedWriteToo(t *testing.T) {
	for name, wait := range map[string]func(*Node){"Flush": (*Node).Flush, "AwaitApplied": (*Node).AwaitApplied} {
		bubble.Test(t, func(t *testing.T) {
			leader := startLeader(t)
			index := leader.proposeTwoWrites(t)

			wait(leader.Node)
			if synced, _, _ := leader.state(); synced != index {
				t.Errorf("after %s, the disk has index %d, want %d", name, synced, index)
			}
		})
	}
}

// The Ready loop writes a configuration change itself. The server's disk reports writes that overlap.
func TestSynchronousWriteFollowsAllQueuedWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		leader := startLeader(t)
		index := leader.proposeTwoWrites(t)
		if err := leader.ProposeConfChange(t.Context(), new(raftpb.ConfChange)); err != nil {
			t.Fatal(err)
		}

		elapse(5 * time.Second)
		if synced, _, _ := leader.state(); synced != index+1 {
			t.Errorf("the disk has index %d, want %d", synced, index+1)
		}
	})
}

// Raft itself accepts a local message if it names one of the storage threads as its sender.
func TestStepIgnoresLocalMessages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startCluster(t)[0]
		forged := &raftpb.Message{Type: raftpb.MsgHup.Enum(), From: new(raft.LocalAppendThread)}
		if err := s.Step(t.Context(), forged); err != nil {
			t.Fatal(err)
		}

		if role := s.Status().RaftState; role != raft.StateFollower {
			t.Errorf("role = %v after a local message from the network, want StateFollower", role)
		}
	})
}
