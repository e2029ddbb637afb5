package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

func TestDroppedProposalIsRetriedOnlyIfItsCallerAllowsIt(t *testing.T) {
	mayRetry := func(answer bool) func(context.Context) bool {
		return func(context.Context) bool { return answer }
	}

	for name, tc := range map[string]struct {
		proposal Proposal
		attempts int
	}{
		"no condition":     {attempts: 2},
		"MayRetry agrees":  {proposal: Proposal{MayRetry: mayRetry(true)}, attempts: 2},
		"MayRetry refuses": {proposal: Proposal{MayRetry: mayRetry(false)}, attempts: 1},
		"Lost is set":      {proposal: Proposal{Lost: func() {}}, attempts: 1},
	} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			tr, _ := leaderWithQueue(t)
			raftGot := newRecorder()
			tr.raft = raftGot
			tr.wg.Go(tr.proposer.run)

			tc.proposal.Entry = &raftpb.Entry{Data: []byte("a")}
			if err := tr.Propose(t.Context(), tc.proposal); err != nil {
				t.Fatal(err)
			}

			// The entry is missing from two Readys, so raft has dropped it.
			tr.Stored(&raft.Ready{})
			tr.Stored(&raft.Ready{})
			time.Sleep(observeTime)

			var got int
			raftGot.update(func() { got = len(raftGot.got) })
			if got != tc.attempts {
				t.Errorf("raft received %d attempts, want %d", got, tc.attempts)
			}
		})
	}
}

// countingPort counts the frames that it is given.
type countingPort struct {
	*stuckPort
	frames atomic.Int64
}

func (p *countingPort) Send(batch []fabric.Outgoing) error {
	p.frames.Add(int64(len(batch)))
	return nil
}

// Nothing is committed, so the follower becomes busy. Its raft sends nothing that would take a batch along.
func TestEveryAttemptOfBusyFollowerIsSent(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		port := &countingPort{stuckPort: newIdlePort()}
		id := func(e *raftpb.Entry) uint64 { return uint64(e.Data[0]) }
		tr := bareTransport(t, Config{Members: votersOf(1, 2), ProposalID: id}, port, 2)
		tr.Stored(&raft.Ready{
			SoftState: &raft.SoftState{Lead: 2},
			HardState: &raftpb.HardState{Term: new(uint64(joinTerm))},
		})

		const proposals = 200
		var callers sync.WaitGroup
		for i := range byte(proposals) {
			callers.Go(func() {
				if err := tr.Propose(t.Context(), Proposal{Entry: &raftpb.Entry{Data: []byte{i + 1}}}); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()

		if got := port.frames.Load(); got != proposals {
			t.Errorf("sent %d frames, want %d", got, proposals)
		}
	})
}
