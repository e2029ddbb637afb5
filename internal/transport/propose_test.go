package transport

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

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
