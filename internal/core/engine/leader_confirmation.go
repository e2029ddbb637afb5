package engine

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A Confirmer lets a majority confirm that this member is the leader, without involving the disk or
// the raft loop.
//
// The leader publishes a request, and each voter in the same term answers with an assurance that it
// supports the leader for a limited time. While an assurance lasts, the voter gives none to a later
// leader and writes no fenced entry of a later term. Fenced entries are those that the application
// passes to Engine.Fence, such as lease revocations. So while a leader is confirmed, no fenced entry
// of a later term is committed and no later leader is confirmed (invariant L1). See
// docs/design/requests.md#leases for the argument, leader_confirmation_schedule.go for when the leader asks,
// and leader_window.go for the longer assurances.
type Confirmer struct {
	*env

	// term is the latest term in which raft has sent a message or for which Engine.Fence or FenceTerm was
	// called. Received messages do not count, because raft may ignore them.
	//
	// Invariant: leads <= term and assurance.Term <= term. None of the three decreases.
	term  uint64
	leads uint64 // latest term in which this member was the leader

	// voters holds both halves of the raft configuration. The second is empty unless the
	// configuration is joint.
	voters        [2][]fabric.MemberID
	stock         bool   // some voter cannot confirm a leader, for example because it runs stock etcd
	applied       uint64 // index up to which voters reflects the log
	changed       uint64 // index of the last configuration change that this process has stored
	changedBefore uint64 // index of the one before it

	// The state of a leader.
	request     wire.Confirmation          // the latest request
	received    perPeer[wire.Confirmation] // each peer's latest assurance
	wantedUntil time.Duration              // when the leader stops repeating its request
	answered    time.Duration              // the time of the latest request that a majority has answered
	roundTrip   time.Duration              // how long the majority took to answer that request
	allowance   time.Duration              // the round-trip time that the latest request allows for
	windows     windowRequests

	// The state of a voter.
	//
	// Invariant: assuredUntil never decreases, and assurance.Term changes only once it has passed. So
	// this member's assurances to two leaders never overlap.
	assurance    wire.Confirmation // the latest assurance to a leader, which may be this member
	assuredUntil time.Duration     // when all assurances to the leader of assurance.Term have expired
	granted      grantedWindow
}

const (
	// minAssurance is how long an assurance lasts on a network without delay. On such a network it is
	// also the longest time for which Engine.Fence delays a new leader's entries after the old
	// leader's last request.
	minAssurance = 100 * time.Millisecond
	// maxDriftShare bounds clock drift: the clock rates of two members may differ by
	// 1/maxDriftShare.
	maxDriftShare = 16
	// allowanceStep limits how fast assurances get longer. The allowance may at most double, plus
	// this step, from one request to the next.
	allowanceStep = 5 * time.Millisecond
)

// A ConfirmResult is the result of Confirmer.Confirm.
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
func (c *Confirmer) Confirm(now endpoint.Instant, since time.Duration, fresh bool) ConfirmResult {
	c.begin(now)
	if !c.Available() {
		return ConfirmUnavailable
	}
	if c.isIndispensable() {
		return Confirmed
	}

	c.wantedUntil = c.now + requestFor
	if !c.isLeader() {
		return ConfirmPending
	}

	// A majority of voters that are two changes old need not intersect a majority of the newest. If m4
	// and m5 have joined m1, m2 and m3, then m2 could confirm m1 while the other three elect a successor
	// and commit whatever they like.
	if c.changedBefore > c.applied {
		return ConfirmPending
	}

	if c.now >= c.repeatAt() || (fresh && c.request.Time < since) {
		c.sendRequest()
	}

	validUntil := c.expiryTime
	if fresh {
		validUntil = requestTime
	}
	if c.byMajority(validUntil) >= since {
		return Confirmed
	}
	return ConfirmPending
}

// requestTime returns when the leader asked for an assurance.
func requestTime(a *wire.Confirmation) time.Duration { return a.Time }

// expiryTime returns the earliest time on the leader's clock at which an assurance can expire.
func (c *Confirmer) expiryTime(a *wire.Confirmation) time.Duration {
	length := a.Duration
	if a.Time > c.windows.givenUp {
		length = max(length, a.Window)
	}

	// The voter counts from when it read the request, which cannot be before a.Time. Counting from the
	// arrival of its answer instead would let a delayed answer confirm a leader that the voter has long
	// been free to abandon.
	return a.Time + length - length/maxDriftShare
}

// Available reports whether the voters are able to confirm this member's leadership. It returns
// false if a voter is known not to take part, or if some voter is reachable only through rafthttp
// and the fabrics do not reach a majority. It returns true for a member that is merely partitioned,
// which must wait because it may have been replaced.
func (c *Confirmer) Available() bool {
	if !c.cfg.Confirm || len(c.voters[0]) == 0 {
		return false
	}

	reached := 1
	for _, p := range c.peers.all {
		if !c.isVoter(p.id) {
			continue
		}
		if p.featuresKnown && !p.features.Confirms {
			return false
		}
		if p.hasRoute() {
			reached++
		}
	}
	return !c.stock || reached > len(c.voters[0])/2
}

// fence returns the time before which no fenced entry of term may be written. See Engine.Fence.
func (c *Confirmer) fence(term uint64) time.Duration {
	// An assurance does not keep a voter from voting. So m1 may be cut off but still confirmed in term
	// 5 when m2 wins term 6. If this member stored m2's revocation of a lease at once, the revocation
	// could be committed while m1 still renews that lease.
	//
	// Raising the term makes the result final. Otherwise another request from m1 could extend the
	// assurance while the caller waits, and the entry would be written before its end.
	c.raiseTerm(term)

	if term <= c.assurance.Term {
		return 0
	}
	return c.assuredUntil
}

func (c *Confirmer) raiseTerm(term uint64) {
	if term > c.term {
		c.announceLeaving()
		c.term = term
	}
}

func (c *Confirmer) isLeader() bool { return c.leads != 0 && c.leads == c.term }

func (c *Confirmer) isVoter(id fabric.MemberID) bool {
	return slices.Contains(c.voters[0], id) || slices.Contains(c.voters[1], id)
}

// isIndispensable reports whether this member is the leader of a cluster of one or two voters. No
// successor can then be elected without its vote, so the other voter need not confirm its
// leadership.
func (c *Confirmer) isIndispensable() bool {
	changing := c.changed > c.applied || len(c.voters[1]) > 0
	if changing || !c.isVoter(c.cfg.Self) {
		return false
	}

	// A single voter sends no messages that would show that it is the leader.
	n := len(c.voters[0])
	return n == 1 || (n == 2 && c.isLeader())
}

// byMajority applies value to each voter's latest assurance to this leader, and returns the greatest
// result that a majority reaches. The result is negative if no majority has answered in this leader's term.
func (c *Confirmer) byMajority(value func(assurance *wire.Confirmation) time.Duration) time.Duration {
	return c.ofMajority(func(id fabric.MemberID) time.Duration {
		if a := c.assuranceOf(id); a != nil && a.Term == c.leads {
			return value(a)
		}
		return math.MinInt64
	})
}

// ofMajority returns the greatest value that a majority of the voters reaches, in both halves of a joint
// configuration.
func (c *Confirmer) ofMajority(value func(voter fabric.MemberID) time.Duration) time.Duration {
	least := never
	for _, half := range c.voters {
		if len(half) == 0 {
			continue
		}

		values := make([]time.Duration, 0, election.MaxMembers)
		for _, id := range half {
			values = append(values, value(id))
		}
		least = min(least, majorityValue(values))
	}
	return least
}

// assuranceOf returns the latest assurance of a member, or nil if the member is unknown.
func (c *Confirmer) assuranceOf(id fabric.MemberID) *wire.Confirmation {
	switch {
	case id == c.cfg.Self:
		return &c.assurance
	case c.peers.get(id) != nil:
		return c.received.of(id)
	}
	return nil
}

func (c *Confirmer) removePeer(id fabric.MemberID) {
	c.received.remove(id)
	c.windows.answered.remove(id)
}

// stored records the configuration changes among entries.
func (c *Confirmer) stored(entries []*raftpb.Entry) {
	for _, entry := range entries {
		if !isConfChange(entry) {
			continue
		}

		// A change at the same or an earlier index replaces the last one.
		if entry.GetIndex() > c.changed {
			c.changedBefore = c.changed
		}
		c.changed = entry.GetIndex()
	}
}

func (c *Confirmer) configured(m *election.Members) {
	if !c.cfg.Confirm {
		return
	}

	c.voters = [2][]fabric.MemberID{slices.Clone(m.Voters), slices.Clone(m.Outgoing)}
	c.stock = m.Stock
	c.applied = m.Applied

	// A pending confirmation may have waited for this configuration.
	if c.now < c.wantedUntil {
		c.out.Confirm = true
	}
}

// sent records the terms of the messages that raft sends.
func (c *Confirmer) sent(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if wire.ShowsTerm(m) {
			c.raiseTerm(m.GetTerm())
		}
		if isFromLeader(m) {
			c.leads = max(c.leads, m.GetTerm())
		}
	}
}

// heard records the term of a message that a peer has sent.
func (c *Confirmer) heard(from fabric.MemberID, m *raftpb.Message) {
	if wire.ShowsTerm(m) {
		c.leaderShows(from, m.GetTerm())
	}
}

func (c *Confirmer) deadline() time.Duration { return min(c.requestDeadline(), c.windowDeadline()) }

func (c *Confirmer) advance() {
	if c.now >= c.windowDeadline() {
		c.setWindow(Window{})
	}
	if c.now >= c.requestDeadline() {
		c.sendRequest()
	}
}

// sendRequest asks the voters, including this member, for assurances.
func (c *Confirmer) sendRequest() {
	// A voter that resumes after a pause answers old requests. That looks like a long round trip, and
	// must not result in a long assurance.
	c.allowance = min(c.roundTrip, 2*c.allowance+allowanceStep)
	window := c.windowToRequest()
	c.request = wire.Confirmation{
		Request:  true,
		Term:     c.leads,
		Time:     c.now,
		Duration: min(minAssurance+c.allowance*3/2, c.cfg.RaftTimeout),
		Window:   window,
	}

	// The leader's own window needs no record, because its confirmation ends with its term and with its process.
	if c.mayAssure(c.request.Term) {
		c.assure(c.request, window)
	}
	c.sendRowToVoters()
}

func (c *Confirmer) sendRowToVoters() {
	for _, p := range c.peers.all {
		if !p.paused && c.isVoter(p.id) {
			c.outbox.sendRow(p)
		}
	}
}

// mayAssure reports whether this member may give an assurance to the leader of term.
func (c *Confirmer) mayAssure(term uint64) bool {
	// Two majorities share a voter. If that voter assured the new leader while the old one still relied
	// on it, both would be confirmed, and the old one could renew a lease without the knowledge of the
	// new one, which decides when it expires.
	boundToOther := c.assurance.Term != term && c.now < c.assuredUntil
	inOtherWindow := c.granted.Term != term && c.now < c.granted.until
	return term == c.term && !boundToOther && !inOtherWindow
}

func (c *Confirmer) assure(request wire.Confirmation, window time.Duration) {
	// The limit keeps a faulty leader from fencing its successors for long.
	duration := min(request.Duration, c.cfg.RaftTimeout)
	c.assurance = wire.Confirmation{Term: request.Term, Time: request.Time, Duration: duration, Window: window}

	// The leader may still rely on an earlier, longer assurance.
	c.assuredUntil = max(c.assuredUntil, c.now+duration)
}

// row processes the request or assurance in a peer's row.
func (c *Confirmer) row(p *peer, row *fabric.Row) error {
	if !c.cfg.Confirm {
		return nil
	}

	var s wire.Confirmation
	if ok, err := s.Parse(row.Sections); !ok {
		return err
	}
	c.leaderShows(p.id, max(s.Term, s.Latest))
	supersedes := func(old *wire.Confirmation) bool { return s.Term != old.Term || s.Time > old.Time }

	if s.Request {
		// Many rows repeat one request, which must not extend the assurance.
		if supersedes(&c.assurance) && c.mayAssure(s.Term) {
			c.assure(s, c.grantWindow(p.id, &s))
			c.outbox.sendRow(p)
		}
		return nil
	}

	// A voter's row also reaches members that did not make the request.
	requested := s.Term == c.request.Term && s.Time <= c.request.Time
	latest := c.received.of(p.id)
	if !requested || !supersedes(latest) {
		return nil
	}

	s.Duration = min(s.Duration, c.cfg.RaftTimeout)
	s.Window = min(s.Window, c.cfg.RaftTimeout)
	*latest = s
	c.out.Confirm = true
	c.noteAnswer(p)

	if answered := c.byMajority(requestTime); answered > c.answered {
		c.answered = answered
		c.roundTrip = c.now - answered
	}
	return nil
}

// section returns what this member publishes in its row: its request as the leader, its assurance
// as a voter, or nil once that has expired. After a term with windows, it adds the member's latest term.
func (c *Confirmer) section() *wire.Confirmation {
	requesting := c.request.Term != 0 && c.request.Term == c.term
	switch {
	case requesting && c.now < c.request.Time+c.request.Duration:
		return &c.request
	case !requesting && c.now < c.windows.announceUntil && c.assurance.Term != 0:
		announcement := c.assurance
		announcement.Latest = c.term
		return &announcement
	case !requesting && c.now < c.assuredUntil:
		return &c.assurance
	}
	return nil
}
