package engine

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// confirmer lets a majority confirm that this member is the leader, without involving the disk or
// the raft loop.
//
// The leader puts a request into its row, and each voter in the same term answers with a promise.
// While a promise lasts, the voter writes no fenced entry of a later term (see Engine.Fence) and
// makes no promise to a later leader. This gives invariant L1: while a leader is confirmed, no
// fenced entry of a later term is committed and no later leader is confirmed. See
// docs/decisions/0014-leases.md for the argument.
type confirmer struct {
	// term is the latest term in which raft has sent a message or is about to write a fenced
	// entry. Received messages do not count, because raft may ignore them. leads is the latest
	// term in which raft has led.
	term, leads uint64
	// voters holds both halves of the raft configuration. The second is empty unless the
	// configuration is joint.
	voters [2][]fabric.MemberID
	stock  bool // some voter publishes no rows, for example because it runs stock etcd
	// voters reflects the log up to index applied. changed is the index of the last configuration
	// change that this process has stored.
	applied, changed uint64

	request     wire.Confirmation // the latest request of this member
	wantedUntil time.Duration     // when the leader stops repeating its request
	answered    time.Duration     // the time of the latest request that a majority has answered
	roundTrip   time.Duration     // how long the majority took to answer that request
	allowance   time.Duration     // round-trip time that the latest request allows for

	promise       wire.Confirmation // the latest promise of this member, possibly to itself
	promisedUntil time.Duration     // when the promises for promise.Term end
}

const (
	// minPromise is the duration of a promise on a network without delay. On such a network it is
	// also the longest time for which fenced entries wait after the leader's last request.
	minPromise = 100 * time.Millisecond
	// requestEvery is the interval between requests. One promise may be lost without a gap.
	requestEvery = 40 * time.Millisecond
	// requestFor is how long the leader repeats its request after it last needed a confirmation.
	// It covers the renewals of a lease of up to 30 s.
	requestFor = 10 * time.Second
	// maxDriftShare bounds clock drift: the clock rates of two members may differ by
	// 1/maxDriftShare.
	maxDriftShare = 16
	// allowanceStep bounds how fast promises grow: from one request to the next, the round trip
	// that they allow for at most doubles, plus this step. A voter that resumes after a pause
	// answers old requests, and that must not result in a long promise.
	allowanceStep = 5 * time.Millisecond
)

// A ConfirmResult is the result of Engine.Confirm.
type ConfirmResult uint8

const (
	// ConfirmPending means that no majority has confirmed this member yet. The result may change
	// when Output.Confirm is set. It stays pending at a member that is not the leader.
	ConfirmPending ConfirmResult = iota
	// Confirmed means that a majority has confirmed this member.
	Confirmed
	// ConfirmUnavailable means that some voter does not take part in confirmations.
	ConfirmUnavailable
)

// Confirm reports whether this member was confirmed as leader at some moment at or after since.
//
// If fresh is set, only a request that was made at or after since counts. That takes a round trip,
// and proves that no entry of a later term, fenced or not, was committed before since.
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

// CanConfirm reports whether this member can expect confirmations. It returns false if a voter is
// known not to take part, or if some voter is reachable only through rafthttp and no fabric reaches
// a majority. It returns true for a member that is merely partitioned, which must wait because it
// may have been replaced.
func (e *Engine) CanConfirm() bool {
	c := e.confirm
	if c == nil || len(c.voters[0]) == 0 {
		return false
	}
	reached := 1
	for _, p := range e.peers {
		switch {
		case !c.votes(p.id):
		case p.met && !p.features.Confirms:
			return false
		case p.route != None:
			reached++
		}
	}
	return !c.stock || reached > len(c.voters[0])/2
}

// Fence must be called before a fenced entry of the given term is written to the log or sent. It
// returns the time until which the caller must delay both, which may be in the past.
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
	return c.promisedUntil
}

// isIndispensable reports whether this member is the leader of a cluster of one or two voters. No
// successor can then be elected without its vote, so it needs no promises.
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
		if entry.GetType() != raftpb.EntryNormal {
			c.changed = entry.GetIndex()
		}
	}
}

func (c *confirmer) votes(id fabric.MemberID) bool {
	return slices.Contains(c.voters[0], id) || slices.Contains(c.voters[1], id)
}

// byMajority returns the greatest value that the promises of a majority reach, in each half of the
// configuration. The result is negative if no majority has promised in this leader's term.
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

// requestDue returns when the leader has to make its next request.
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

// requestPromises makes a new request and sends it to the voters.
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

// makePromise answers a request with a promise if that is safe, and reports whether it did.
func (e *Engine) makePromise(request wire.Confirmation) bool {
	c := e.confirm
	if request.Term != c.term || request.Term != c.promise.Term && e.now.Mono < c.promisedUntil {
		return false
	}
	c.promise = wire.Confirmation{Term: request.Term, Time: request.Time, Duration: min(request.Duration, e.cfg.RaftTimeout)}
	c.promisedUntil = max(c.promisedUntil, e.now.Mono+c.promise.Duration)
	return true
}

// rowConfirmation processes the request or the promise in a peer's row.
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

// confirmation returns the request or promise to publish in this member's row, or nil.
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
