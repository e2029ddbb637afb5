package engine

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// confirmer lets a majority confirm that this member is the leader, without involving the disk or
// the raft loop.
//
// The leader publishes a request, and each voter in the same term answers with a promise to support
// it for a limited time. While a promise lasts, the voter makes no promise to a later leader and
// writes no fenced entry of a later term. Fenced entries are those that the application passes to
// Engine.Fence, such as lease revocations. So while a leader is confirmed, no fenced entry of a
// later term is committed and no later leader is confirmed (invariant L1). See
// docs/decisions/0014-leases.md for the argument.
type confirmer struct {
	// term is the latest term in which raft has sent a message or for which Engine.Fence was
	// called. Received messages do not count, because raft may ignore them. leads is the latest
	// term in which this member was the leader.
	term, leads uint64
	// voters holds both halves of the raft configuration. The second is empty unless the
	// configuration is joint.
	voters [2][]fabric.MemberID
	stock  bool // some voter cannot confirm a leader, for example because it runs stock etcd
	// voters reflects the log up to index applied. changed is the index of the last configuration
	// change that this process has stored, and changedBefore is the index of the one before it.
	applied, changed, changedBefore uint64

	request     wire.Confirmation // this member's latest request to be confirmed as the leader
	wantedUntil time.Duration     // when the leader stops repeating its request
	answered    time.Duration     // the time of the latest request that a majority has answered
	roundTrip   time.Duration     // how long the majority took to answer that request
	// round-trip time by which the latest request extends the time for which voters support the
	// leader
	allowance time.Duration

	promise       wire.Confirmation // this member's latest promise to support a leader, which may be itself
	promisedUntil time.Duration     // when this member's promises to support the leader of promise.Term expire
}

const (
	// minPromise is how long a voter promises to support the current leader on a network without
	// delay. On such a network it is also the longest time for which Engine.Fence delays a new
	// leader's entries after the old leader's last request.
	minPromise = 100 * time.Millisecond
	// requestEvery is the interval at which the leader asks the voters to confirm its leadership.
	// It is short enough that the leader stays confirmed if one answer is lost.
	requestEvery = 40 * time.Millisecond
	// requestFor is how long the leader repeats its request after it last needed a confirmation.
	// It covers the renewals of a lease of up to 30 s.
	requestFor = 10 * time.Second
	// maxDriftShare bounds clock drift: the clock rates of two members may differ by
	// 1/maxDriftShare.
	maxDriftShare = 16
	// allowanceStep limits how fast the duration of a voter's promise to the leader grows. That
	// duration includes the round-trip time, which may at most double, plus this step, from one
	// request to the next. A voter that resumes after a pause answers old requests, and that must
	// not result in a long promise.
	allowanceStep = 5 * time.Millisecond
)

// A ConfirmResult is the result of Engine.Confirm.
type ConfirmResult uint8

const (
	// ConfirmPending means that no majority has confirmed this member yet. The result may change
	// when Output.Confirm is set. It stays pending at a member that is not the leader.
	ConfirmPending ConfirmResult = iota
	// Confirmed means that a majority has confirmed that this member is the leader.
	Confirmed
	// ConfirmUnavailable means that some voter does not take part in confirmations.
	ConfirmUnavailable
)

// Confirm returns whether a majority has confirmed this member as the leader at some moment at or
// after since, or that confirmation is unavailable.
//
// If fresh is set, only a request that was made at or after since counts. That takes a round trip,
// and proves that no entry at all of a later term was committed before since.
func (e *Engine) Confirm(now ordered.Instant, since time.Duration, fresh bool) ConfirmResult {
	e.begin(now)
	if !e.CanConfirm() {
		return ConfirmUnavailable
	}
	c := e.confirm
	if c.isIndispensable(e.cfg.Self) {
		return Confirmed
	}
	c.wantedUntil = e.now.Mono + requestFor
	if c.leads == 0 || c.leads != c.term {
		return ConfirmPending
	}
	// A majority of voters that are two changes old need not intersect a majority of the newest.
	if c.changedBefore > c.applied {
		return ConfirmPending
	}
	if e.now.Mono >= e.requestDue() || fresh && c.request.Time < since {
		e.requestPromises()
	}
	until := e.byMajority(func(p *wire.Confirmation) time.Duration {
		if fresh {
			return p.Time
		}
		return p.Time + p.Duration - p.Duration/maxDriftShare
	})
	if until >= since {
		return Confirmed
	}
	return ConfirmPending
}

// CanConfirm reports whether the voters are able to confirm this member's leadership. It returns
// false if a voter is known not to take part, or if some voter is reachable only through rafthttp
// and the other transports do not reach a majority. It returns true for a member that is merely
// partitioned, which must wait because it may have been replaced.
func (e *Engine) CanConfirm() bool {
	c := e.confirm
	if c == nil || len(c.voters[0]) == 0 {
		return false
	}
	reached := 1
	for _, p := range e.peers {
		switch {
		case !c.votes(p.id):
		case p.featuresKnown && !p.features.Confirms:
			return false
		case p.route != reach.None:
			reached++
		}
	}
	return !c.stock || reached > len(c.voters[0])/2
}

// Fence returns the time until which a leader of an earlier term may rely on this member's promise
// that it still leads. The time may be in the past. Some entries of the given term, such as lease
// revocations, would make that leader's answers wrong. The caller must not write or send them
// before that time.
func (e *Engine) Fence(now ordered.Instant, term uint64) time.Duration {
	e.begin(now)
	c := e.confirm
	if c == nil {
		return 0
	}
	c.term = max(c.term, term)
	if term <= c.promise.Term {
		return 0
	}
	if e.arbiter != nil && e.now.Mono < c.promisedUntil {
		e.arbiter.Appending(e.now.Mono, term)
		e.takeArbiter()
	}
	return c.promisedUntil
}

// isIndispensable reports whether this member is the leader of a cluster of one or two voters. No
// successor can then be elected without its vote, so the other voter need not confirm its
// leadership.
func (c *confirmer) isIndispensable(self fabric.MemberID) bool {
	if c.changed > c.applied || len(c.voters[1]) > 0 || !c.votes(self) {
		return false
	}
	// A single voter sends no messages that would show that it is the leader.
	return len(c.voters[0]) == 1 || len(c.voters[0]) == 2 && c.leads != 0 && c.leads == c.term
}

// stored records the configuration changes among entries.
func (c *confirmer) stored(entries []*raftpb.Entry) {
	for _, entry := range entries {
		if entry.GetType() == raftpb.EntryNormal {
			continue
		}
		// A change at the same or an earlier index replaces the last one.
		if entry.GetIndex() > c.changed {
			c.changedBefore = c.changed
		}
		c.changed = entry.GetIndex()
	}
}

func (c *confirmer) votes(id fabric.MemberID) bool {
	return slices.Contains(c.voters[0], id) || slices.Contains(c.voters[1], id)
}

// byMajority applies value to each voter's latest time-limited promise to support this leader, and
// returns the greatest result that a majority reaches, in both halves of a joint configuration. The
// result is negative if no majority has promised in this leader's term.
func (e *Engine) byMajority(value func(promise *wire.Confirmation) time.Duration) time.Duration {
	c, least := e.confirm, time.Duration(math.MaxInt64)
	for _, half := range c.voters {
		values := make([]time.Duration, 0, election.MaxMembers)
		for _, id := range half {
			v := time.Duration(math.MinInt64)
			if p := e.peer(id); p != nil && p.promise.Term == c.leads {
				v = value(&p.promise)
			} else if id == e.cfg.Self && c.promise.Term == c.leads {
				v = value(&c.promise)
			}
			values = append(values, v)
		}
		if slices.Sort(values); len(values) > 0 {
			least = min(least, values[(len(values)-1)/2])
		}
	}
	return least
}

// configureConfirmer records the configuration that raft has applied.
func (e *Engine) configureConfirmer(m *election.Members) {
	c := e.confirm
	c.voters, c.stock = [2][]fabric.MemberID{slices.Clone(m.Voters), slices.Clone(m.Outgoing)}, m.Stock
	c.applied = m.Applied
	e.out.Confirm = e.out.Confirm || e.now.Mono < c.wantedUntil
}

// sent records the terms of the messages that raft sends.
func (c *confirmer) sent(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if wire.ShowsTerm(m) {
			c.term = max(c.term, m.GetTerm())
		}
		if t := m.GetType(); t == raftpb.MsgApp || t == raftpb.MsgHeartbeat || t == raftpb.MsgSnap {
			c.leads = max(c.leads, m.GetTerm())
		}
	}
}

// requestDue returns when the leader must next ask the voters to confirm its leadership.
func (e *Engine) requestDue() time.Duration {
	c := e.confirm
	switch {
	case c == nil || c.leads == 0 || c.leads != c.term || e.now.Mono >= c.wantedUntil:
		return math.MaxInt64
	case c.request.Term != c.leads:
		return e.now.Mono
	}
	return c.request.Time + min(requestEvery, c.request.Duration*requestEvery/minPromise)
}

// requestPromises asks the voters to confirm this member's leadership for a limited time.
func (e *Engine) requestPromises() {
	c := e.confirm
	c.allowance = min(c.roundTrip, 2*c.allowance+allowanceStep)
	c.request = wire.Confirmation{Request: true, Term: c.leads, Time: e.now.Mono, Duration: min(minPromise+c.allowance*3/2, e.cfg.RaftTimeout)}
	e.makePromise(c.request)
	for _, p := range e.peers {
		if !p.paused && c.votes(p.id) {
			e.rows.promptOn(p.route, p.id)
		}
	}
}

// makePromise promises to support the leader that made the request for a limited time, and reports
// whether it did. It refuses if the request is for another term, or if a promise to an earlier
// leader has not expired.
func (e *Engine) makePromise(request wire.Confirmation) bool {
	c := e.confirm
	if request.Term != c.term || request.Term != c.promise.Term && e.now.Mono < c.promisedUntil {
		return false
	}
	c.promise = wire.Confirmation{Term: request.Term, Time: request.Time, Duration: min(request.Duration, e.cfg.RaftTimeout)}
	c.promisedUntil = max(c.promisedUntil, e.now.Mono+c.promise.Duration)
	return true
}

// rowConfirmation processes the leader confirmation state that a peer has published, which holds
// either a leader's request or a voter's answer.
func (e *Engine) rowConfirmation(p *peer, row *fabric.Row) error {
	var s wire.Confirmation
	if ok, err := s.Parse(row.Sections); !ok {
		return err
	}
	c := e.confirm
	isNewer := func(old *wire.Confirmation) bool { return s.Term != old.Term || s.Time > old.Time }
	switch {
	case s.Request:
		if isNewer(&c.promise) && e.makePromise(s) {
			e.rows.promptOn(p.route, p.id)
		}
	case s.Term == c.request.Term && s.Time <= c.request.Time && isNewer(&p.promise):
		s.Duration = min(s.Duration, e.cfg.RaftTimeout)
		p.promise, e.out.Confirm = s, true
		e.measureConfirmation()
	}
	return nil
}

// measureConfirmation updates the round-trip time if a majority has answered a later request.
func (e *Engine) measureConfirmation() {
	c := e.confirm
	if answered := e.byMajority(func(p *wire.Confirmation) time.Duration { return p.Time }); answered > c.answered {
		c.answered, c.roundTrip = answered, e.now.Mono-answered
	}
}

// confirmation returns the leader confirmation state that this member publishes: its request as the
// leader, its answer as a voter, or nil.
func (e *Engine) confirmation() *wire.Confirmation {
	switch c := e.confirm; {
	case c == nil:
	case c.request.Term != 0 && c.request.Term == c.term:
		if e.now.Mono < c.request.Time+c.request.Duration {
			return &c.request
		}
	case e.now.Mono < c.promisedUntil:
		return &c.promise
	}
	return nil
}
