package transport

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// sectionPort keeps the last log position and question that a member has published. Its peers never answer.
type sectionPort struct {
	*stuckPort
	last wire.EarlyCommitSection
}

func (p *sectionPort) Publish(row fabric.Row, _ []fabric.MemberID) error {
	var s wire.EarlyCommitSection
	ok, err := s.Parse(row.Sections)
	if ok {
		p.last = s
	}
	return err
}

// appliedUpTo is the state machine of a follower of member 2, which applies nothing beyond the given index.
type appliedUpTo uint64

func (appliedUpTo) Lead() uint64                     { return 2 }
func (a appliedUpTo) AppliedIndex() uint64           { return uint64(a) }
func (appliedUpTo) ApplyWait(uint64) <-chan struct{} { return nil }

// bareFollower returns a member with quorum reads that follows member 2, and has stored the entry at index 7.
func bareFollower(t *testing.T) (*Transport, *sectionPort) {
	members := func() Members { return Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 1, Applied: 7} }
	port := &sectionPort{stuckPort: newIdlePort()}
	tr := bareTransport(t, Config{Members: members, QuorumReads: true}, port, 2, 3)
	tr.membership.refresh()
	tr.wg.Go(tr.driver.runPublisher)

	m := appendMsg(2, 1, 7, "x")
	tr.driver.receive(m)
	tr.Stored(&raft.Ready{Entries: m.Entries})
	tr.Send([]*raftpb.Message{acceptMsg(1, 2, m.GetTerm(), 7)})
	return tr, port
}

// startRead starts a read that raft never answers, and waits until its question has been published. The result is
// closed when the read is served.
func startRead(t *testing.T, tr *Transport) (served <-chan struct{}) {
	done := make(chan struct{})
	go func() {
		err := tr.Read(t.Context(), appliedUpTo(7), func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if err == nil {
			close(done)
		}
	}()

	time.Sleep(time.Millisecond)
	synctest.Wait()
	return done
}

// A write may have been acknowledged between the two questions, and the answer to the first would miss it.
func TestReadIgnoresTheAnswerToAnEarlierQuestion(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, port := bareFollower(t)
		first := startRead(t, tr)
		question := port.last.ReadSeq
		second := startRead(t, tr)

		tr.driver.mu.Lock()
		tr.dispatch(engine.Output{Read: engine.ReadIndex{Question: question, Index: 7}})
		tr.driver.mu.Unlock()
		synctest.Wait()

		if open(first) {
			t.Error("the read that asked the question was not served")
		}
		if !open(second) {
			t.Error("a read that began after the question was served with its answer")
		}
	})
}

// The engine would ask the second question too, but only after the millisecond for which startRead waits.
func TestReadThatGathersOthersAsksWithoutDelay(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, port := bareFollower(t)
		startRead(t, tr)
		first := port.last.ReadSeq

		startRead(t, tr)
		if got := port.last.ReadSeq; got != first+1 {
			t.Errorf("published question %d, want %d", got, first+1)
		}
	})
}

// Peers commit early on the strength of the published position.
func TestEntryIsPublishedOnlyOnceItIsStored(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, port := bareFollower(t)
		entries := appendMsg(2, 1, 8, "y").Entries

		startRead(t, tr)
		if got := port.last.Disk.Index; got != 7 {
			t.Errorf("published index %d before the sync, want 7", got)
		}

		tr.Stored(&raft.Ready{Entries: entries})
		startRead(t, tr)
		if got := port.last.Disk.Index; got != 8 {
			t.Errorf("published index %d after the sync, want 8", got)
		}
	})
}
