package engine

import (
	"slices"
	"testing"
	"time"
)

// queueCalls adds calls for entries with the given IDs, which may wait for an hour.
func (p *testEngine) queueCalls(ids ...byte) {
	for _, id := range ids {
		p.Queue.Add(p.now(), &Call{Entry: entryWithID(id, 0), Deadline: p.at + time.Hour, LimitedBytes: 1})
	}
}

// expectDue attempts the calls that are due, checks their IDs, and returns their frames.
func (p *testEngine) expectDue(when string, want ...byte) (frames []Frame) {
	p.t.Helper()
	var got []byte
	for c := p.Queue.Next(p.now()); c != nil; c = p.Queue.Next(p.now()) {
		got = append(got, c.Entry.Data[0])
		_, frames, _ = p.Propose(p.now(), c.Entry, c.Deadline, c, frames)
	}
	if !slices.Equal(got, want) {
		p.t.Fatalf("%s: the calls that are due are %v, want %v", when, got, want)
	}
	return frames
}

func TestCallsWaitBehindTheRetriesOfAnEarlierTerm(t *testing.T) {
	_, p := newOrderingPair(t)
	p.queueCalls(1, 2)
	p.expectDue("with a leader", 1, 2)

	p.follows(3, 6)
	p.queueCalls(3)
	p.expectDue("while the earlier attempts may be committed")
	if p.Take().ProposalsDue || p.Queue.Unsent() != 1 {
		t.Errorf("calls are reported as due, or %d wait for their first attempt, want 1", p.Queue.Unsent())
	}

	p.commits(entryWithID(1, 5), entryWithID(0, 6))
	if p.Idle() || !p.Take().ProposalsDue || p.Take().ProposalsDue {
		t.Error("the calls are not reported as due exactly once")
	}
	p.expectDue("after the term has ended", 2, 3)
}

func TestDroppedCallsAreRetriedAfterAPause(t *testing.T) {
	_, p := newOrderingPair(t)
	p.queueCalls(1, 2)
	frames := p.expectDue("with a leader", 1, 2)

	p.Returned(p.now(), 1, frames[0].M, 0)
	p.queueCalls(3)
	p.expectDue("while 2 may be appended")

	p.Returned(p.now(), 1, frames[1].M, 0)
	p.expectDue("during the pause")
	if got, want := p.Queue.deadline(), p.at+RetryPause; got != want || p.Deadline() > want {
		t.Errorf("the queue's deadline is %v and the engine's %v, want %v", got, p.Deadline(), want)
	}

	p.at += RetryPause
	p.Advance(p.now())
	if !p.Take().ProposalsDue {
		t.Error("the end of the pause is not reported")
	}
	p.expectDue("after the pause", 1, 2)

	p.commits(entryWithID(1, 5), entryWithID(2, 5))
	p.expectDue("after the leader has appended the retries", 3)
}

func TestCallExpiresOnlyIfItWaits(t *testing.T) {
	_, p := newOrderingPair(t)
	p.Queue.Add(p.now(), &Call{Entry: entryWithID(1, 0), Deadline: p.at - time.Second})
	p.expectDue("for a late call that need not wait", 1)

	p.follows(0, 6)
	p.Queue.Add(p.now(), &Call{Entry: entryWithID(2, 0), Deadline: p.at + time.Second})
	p.queueCalls(3)
	p.at += time.Second
	p.follows(3, 6)
	p.commits(entryWithID(0, 6))
	p.expectDue("after the others have expired", 3)
}

func TestLeaderRefusesWhileTooManyBytesWait(t *testing.T) {
	p, _ := newOrderingPair(t)
	p.cfg.MaxRetryBytes = 2
	p.queueCalls(1, 2)
	if !p.Queue.Admit(p.now(), 0) || p.Queue.Admit(p.now(), 1) {
		t.Error("the leader does not refuse exactly when the queued and pending bytes exceed the limit")
	}
}
