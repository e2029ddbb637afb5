package transport

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

const joinTerm = 5

// funcRaft passes each message to a function.
type funcRaft struct {
	Raft
	process func(*raftpb.Message)
}

func (r funcRaft) Process(_ context.Context, m *raftpb.Message) error {
	r.process(m)
	return nil
}

func attemptOf(term uint64, data string) *raftpb.Message {
	m := proposalOf(raftpb.EntryNormal, []byte(data))
	m.Term = &term
	return m
}

// leaderWithQueue returns a leader, and a function that makes it step messages from its queue for member 2.
func leaderWithQueue(t *testing.T) (*Transport, func(...*raftpb.Message)) {
	cfg := Config{
		Members:       votersOf(1, 2),
		ProposalID:    func(e *raftpb.Entry) uint64 { return uint64(crc32.ChecksumIEEE(e.Data)) },
		CheckProposal: audited().config.CheckProposal,
	}
	tr := bareTransport(t, cfg, newIdlePort(), 2)
	tr.Stored(&raft.Ready{
		SoftState: &raft.SoftState{Lead: 1, RaftState: raft.StateLeader},
		HardState: &raftpb.HardState{Term: new(uint64(joinTerm))},
	})

	p := tr.peers.get(2)
	p.ctx = t.Context()
	return tr, func(msgs ...*raftpb.Message) {
		for _, m := range msgs {
			p.proposals <- m
		}
		tr.stepper.stepQueued(p, <-p.proposals)
	}
}

func TestOnlyValidSmallAttemptsOfTheLeadersTermAreJoined(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, step := leaderWithQueue(t)
		var got []string
		tr.raft = funcRaft{process: func(m *raftpb.Message) {
			summary := fmt.Sprint(m.GetTerm(), ":")
			for _, e := range m.Entries {
				summary += string(e.Data[:1])
			}
			got = append(got, summary)
		}}

		change := attemptOf(joinTerm, "change")
		change.Entries[0].Type = raftpb.EntryConfChange.Enum()
		step(
			attemptOf(joinTerm, "a"), attemptOf(joinTerm, "early"), attemptOf(joinTerm, "b"),
			change,
			attemptOf(joinTerm, "d"),
			attemptOf(joinTerm-1, "x"), attemptOf(joinTerm-1, "y"),
			attemptOf(0, "f"), attemptOf(0, "g"),
			attemptOf(joinTerm, "h"),
			attemptOf(joinTerm, strings.Repeat("i", maxJoinableBytes+1)),
		)

		want := []string{"5:ab", "5:c", "5:d", "0:f", "0:g", "5:h", "5:i"}
		if !slices.Equal(got, want) {
			t.Errorf("raft received %q, want %q", got, want)
		}
	})
}
