package engine

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// newOrderingPair returns members 1 and 2 of newAttemptEngine, with Config.OrderProposals.
func newOrderingPair(t *testing.T) (leader, follower *testEngine) {
	leader = newAttemptEngine(t, 1)
	leader.cfg.OrderProposals = true
	follower = newAttemptEngine(t, 2)
	follower.cfg.OrderProposals = true
	leader.Proposals.Authenticated(2, follower.cfg.Incarnation)
	return leader, follower
}

// framesFor proposes entries with the given IDs, and returns their frames.
func (p *testEngine) framesFor(ids ...byte) (frames []Frame) {
	for _, id := range ids {
		_, frames, _ = p.Propose(p.now(), entryWithID(id, 0), time.Hour, id, frames)
	}
	return frames
}

// sequenceFrames receives frames from member 2.
func (p *testEngine) sequenceFrames(frames ...Frame) {
	for _, f := range frames {
		if p.Proposals.IsNew(2, &f.Proposal) {
			p.Proposals.Sequence(p.now(), 2, proto.CloneOf(f.M), f.Proposal)
		}
	}
}

func (p *testEngine) expectForwarded(when string, want ...byte) {
	p.t.Helper()
	var got []byte
	for _, f := range p.Take().Forwarded {
		got = append(got, f.Message.Entries[0].Data[0])
	}
	if !slices.Equal(got, want) {
		p.t.Errorf("%s: the proposals for raft are %v, want %v", when, got, want)
	}
}

func TestShuffledAndDuplicatedProposalsReachRaftOnceAndInOrder(t *testing.T) {
	ids := []byte{1, 2, 0, 3, 2, 4, 5, 6} // Neither 0 nor the second 2 can be retried.
	random := rand.New(rand.NewPCG(1, 1))
	for range 100 {
		leader, follower := newOrderingPair(t)
		frames := slices.Repeat(follower.framesFor(ids...), 2)
		for _, i := range random.Perm(len(frames)) {
			leader.sequenceFrames(frames[i])
		}
		leader.expectForwarded("after all copies", ids...)
	}
}

func TestWaitForMissingProposalEnds(t *testing.T) {
	for name, test := range map[string]struct {
		event func(leader, follower *testEngine)
		want  []byte
	}{
		"the receiver gives up": {
			event: func(leader, _ *testEngine) {
				leader.at = leader.Proposals.deadline()
				leader.Advance(leader.now())
			},
			want: []byte{2, 3},
		},
		"the sender gives up": {
			event: func(leader, follower *testEngine) {
				follower.at += ResendFor
				leader.sequenceFrames(follower.framesFor(4)...)
			},
			want: []byte{2, 3, 4},
		},
		"the receiver has restarted": {
			event: func(leader, follower *testEngine) {
				follower.Handshake(follower.now(), 1, 2, Features{Native: true, Attempts: true})
				leader.sequenceFrames(follower.framesFor(4)...)
			},
			want: []byte{2, 3, 4},
		},
	} {
		t.Run(name, func(t *testing.T) {
			leader, follower := newOrderingPair(t)
			frames := follower.framesFor(1, 2, 3)
			leader.sequenceFrames(frames[1:]...)
			leader.expectForwarded("while the first is missing")

			test.event(leader, follower)
			leader.expectForwarded("after the wait", test.want...)

			leader.sequenceFrames(frames[0])
			leader.expectForwarded("after the first has arrived late")
		})
	}
}

func TestHeldProposalsAreBounded(t *testing.T) {
	var s sequence
	var out Output
	proposal := ForwardedProposal{Message: new(raftpb.Message)}
	for i := range uint64(MaxOrderedProposals + 1) {
		s.add(heldProposal{ForwardedProposal: proposal, number: 2*i + 2, previous: 2*i + 1, until: never}, &out)
		s.release(0, &out)
	}
	if len(s.held) != MaxOrderedProposals {
		t.Errorf("%d proposals are held, want %d", len(s.held), MaxOrderedProposals)
	}
}

func TestDroppedProposalIsRetriedInItsTermOnlyWithAllLaterOnes(t *testing.T) {
	_, p := newOrderingPair(t)
	frames := p.framesFor(1, 2, 3, 4)
	p.Returned(p.now(), 1, frames[0].M, 0)
	p.Returned(p.now(), 1, frames[2].M, 0)
	p.expectLost("while 2 and 4 may be appended")

	p.Returned(p.now(), 1, frames[3].M, 0)
	p.expectLost("after 4 is dropped",
		LostAttempt{Tag: byte(3), Reason: RetryDropped}, LostAttempt{Tag: byte(4), Reason: RetryDropped})

	p.follows(3, 6)
	if p.Retries.canKeepOrder() {
		t.Error("a new proposal may overtake the retries of the previous term")
	}
	p.commits(entryWithID(2, 5), entryWithID(0, 6))
	p.expectLost("after the term has ended", LostAttempt{Tag: byte(1), Reason: RetryTermEnded})
	if !p.Retries.canKeepOrder() {
		t.Error("new proposals still wait after the previous term has ended")
	}
}

func TestDroppedProposalDoesNotWaitForOthersByDefault(t *testing.T) {
	p := newAttemptEngine(t, 2)
	frames := p.framesFor(1, 2)
	p.Returned(p.now(), 1, frames[0].M, 0)
	p.expectLost("while 2 may be appended", LostAttempt{Tag: byte(1), Reason: RetryDropped})
}

func TestProposalDoesNotWaitForOneThatArrivedBeforeAuthentication(t *testing.T) {
	leader, follower := newOrderingPair(t)
	follower.cfg.Incarnation++
	frames := follower.framesFor(1, 2, 3, 4)
	leader.sequenceFrames(frames[1], frames[0])

	leader.Proposals.Authenticated(2, follower.cfg.Incarnation)
	leader.sequenceFrames(frames[3], frames[2])
	leader.expectForwarded("after the authentication", 3, 4)
}

func TestDroppedConfChangeDoesNotPreventTheRetryOfEarlierProposals(t *testing.T) {
	_, p := newOrderingPair(t)
	change := entryWithID(2, 0)
	change.Type = raftpb.EntryConfChange.Enum()
	frames := p.framesFor(1)
	_, frames, _ = p.Propose(p.now(), change, time.Hour, byte(2), frames)
	frames = append(frames, p.framesFor(3)...)

	for _, f := range frames {
		p.Returned(p.now(), 1, f.M, 0)
	}
	p.expectLost("after all are dropped",
		LostAttempt{Tag: byte(2), Reason: RetryDropped},
		LostAttempt{Tag: byte(1), Reason: RetryDropped},
		LostAttempt{Tag: byte(3), Reason: RetryDropped})
}

func TestBackoffAfterADropEnds(t *testing.T) {
	_, p := newOrderingPair(t)
	frames := p.framesFor(1, 2, 3)
	p.Returned(p.now(), 1, frames[0].M, 0)
	p.commits(entryWithID(2, 5))
	if got := p.Retries.backoff(p.at); got != maxBackoff {
		t.Errorf("while the last attempt is open, the backoff is %v, want %v", got, maxBackoff)
	}
	if got := p.Retries.backoff(p.at + maxBackoff); got != 0 {
		t.Errorf("at its limit, the backoff is %v, want 0", got)
	}

	p.commits(entryWithID(3, 5))
	p.framesFor(4)
	if got := p.Retries.backoff(p.at); got != 0 {
		t.Errorf("after the last attempt is committed, the backoff is %v, want 0", got)
	}
}

func TestFollowerGivesUpRetriesToMakeRoom(t *testing.T) {
	_, p := newOrderingPair(t)
	p.framesFor(1, 2, 3)
	p.commits(entryWithID(1, 5))
	p.follows(3, 6)

	if !p.Retries.makeRoom(2, 0, 2) || p.Retries.canKeepOrder() {
		t.Error("a follower that is within the limit has refused a proposal or given up its retries")
	}
	if !p.Retries.makeRoom(3, 0, 2) || !p.Retries.canKeepOrder() {
		t.Error("a follower that is above the limit has refused a proposal or still waits for its retries")
	}
	p.commits(entryWithID(0, 6))
	p.expectLost("after the retries were given up")
}

func TestLeaderGivesUpOnlyOvertakenAttemptsToMakeRoom(t *testing.T) {
	p, _ := newOrderingPair(t)
	for id := range byte(3) {
		p.Retries.Stepped(p.attempt(id + 1))
	}
	p.Retries.Ready(p.now(), &raft.Ready{Entries: []*raftpb.Entry{entryWithID(3, 5)}})
	p.idleReadys(1)
	if p.Retries.makeRoom(0, 0, 2) {
		t.Error("a leader has room while its dropped attempts may still be retried")
	}

	p.commits(entryWithID(3, 5))
	if !p.Retries.makeRoom(0, 0, 1) {
		t.Error("a leader has no room because of attempts that were overtaken")
	}
}
