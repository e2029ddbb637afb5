package audit

import (
	"cmp"
	"slices"
	"time"
)

const (
	// signingTimeout is how long a peer may take to sign a claim for one of its actions. The
	// timeout does not run while the peer is crashed or partitioned.
	signingTimeout = 2 * time.Second
	// fetchPatience is the factor by which the timeout grows for a statement that the peer has announced,
	// and while the peer may still be hashing.
	fetchPatience = 5
	// slowHashRate is the rate, in bytes per second, at which an overloaded peer is expected to hash entries.
	slowHashRate = 4 << 20
	// maxSilence is the longest time without a row in which a peer counts as active. To measure
	// that, the auditor runs every obligationStep while the peer owes a signature.
	maxSilence     = 700 * time.Millisecond
	obligationStep = 250 * time.Millisecond
	// rangeTimeout is how long entries that a peer has signed may take to arrive. It runs only
	// while this member hears from the peer.
	rangeTimeout = time.Minute
	// maxPendingClaims bounds the votes and endorsements that one peer has yet to sign. maxItems
	// bounds the entries that it has yet to sign, and separately the frames.
	maxPendingClaims = 64
	maxItems         = 4 * maxRange
	// maxTerms bounds the terms for which one peer has yet to sign entries.
	maxTerms = 16
)

// obligations tracks the observed actions of a peer that the peer must still confirm with signed claims.
type obligations struct {
	// total time for which the peer was heard from; all signing timeouts are measured on this clock
	activeTime time.Duration
	pending    []pendingClaim
	// logs holds the entries of each term that the peer has led, oldest first. They outlive their term and
	// the process that sent them.
	logs   []*series
	frames series
}

// A pendingClaim is a vote or endorsement that a peer has not signed yet. If its kind is Leads, the
// peer acts as leader and the signed votes of a majority are still missing.
type pendingClaim struct {
	Claim
	since time.Duration
	// observedAt is like since, but on the auditor's clock.
	observedAt time.Duration
}

// A series holds the hashes of consecutive log entries or ordered frames from one peer, which have
// not been compared with that peer's signed claims yet.
type series struct {
	term  uint64
	first uint64
	items []item
	// fromStart is true if this member saw the term begin, and so expects the leader's signed
	// claims to cover the term from its first entry on.
	fromStart bool
	// behindSince is when this member was found to lag so far that the signed claims for its
	// entries or frames had been discarded. It is reset to 0 at the next successful comparison with
	// a claim.
	behindSince time.Duration

	// ended is true if the process that sent the items has been replaced. mayHaveEnded is true if the
	// series began so shortly after a restart that either process may have sent them.
	ended        bool
	mayHaveEnded bool
}

type item struct {
	hash  Hash
	since time.Duration
}

func (s *series) add(number uint64, hash Hash, since time.Duration) {
	// After a gap, or when the series is full, the earlier items are given up unchecked.
	if number != s.end() || len(s.items) == maxItems {
		s.first = number
		s.items = nil
	}
	s.items = append(s.items, item{hash: hash, since: since})
}

// end returns the number after that of the last item.
func (s *series) end() uint64 { return s.first + uint64(len(s.items)) }

// drop discards the first n items, or all items if there are fewer.
func (s *series) drop(n uint64) {
	n = min(n, uint64(len(s.items)))
	s.first += n
	s.items = s.items[n:]
}

// log returns the series for the entries of term, or nil if the peer is not known to have led it.
func (d *obligations) log(term uint64) *series {
	if i := slices.IndexFunc(d.logs, func(s *series) bool { return s.term == term }); i >= 0 {
		return d.logs[i]
	}
	return nil
}

// beginTerm prepares for the entries that the peer sends as the leader of s.term.
func (d *obligations) beginTerm(s *series) {
	d.logs = slices.DeleteFunc(d.logs, func(o *series) bool { return len(o.items) == 0 })

	// The newest series makes room, so that rapid changes of term cannot keep the oldest from expiring.
	if len(d.logs) == maxTerms {
		d.logs = d.logs[:maxTerms-1]
	}
	d.logs = append(d.logs, s)
}

// addEntry records an entry that the peer must sign.
func (d *obligations) addEntry(term, index uint64, content Hash) {
	if d.log(term) == nil {
		d.beginTerm(&series{term: term, mayHaveEnded: true})
	}
	d.log(term).add(index, content, d.activeTime)
}

// truncate gives up the entries from index on, which this member's log no longer holds.
func (d *obligations) truncate(index uint64) {
	for _, s := range d.logs {
		if index < s.end() {
			s.items = s.items[:max(index, s.first)-s.first]
		}
	}
}

// endProcess records that the peer's process has been replaced. Its successor
// cannot sign for it. Every crash leaves the actions of the last moments unsigned, so that is no
// ground for a suspicion. The entries stay on record until the peer confirms them.
func (d *obligations) endProcess() {
	d.pending = nil
	d.frames = series{}
	for _, s := range d.logs {
		s.ended = true
	}
}

// abandoned returns the number of entries that earlier processes have left unsigned.
func (d *obligations) abandoned() (n uint64) {
	for _, s := range d.logs {
		if s.ended {
			n += uint64(len(s.items))
		}
	}
	return n
}

// isAbandoned reports whether an earlier process has left any of the entries from first to last unsigned.
func (d *obligations) isAbandoned(first, last uint64) bool {
	return slices.ContainsFunc(d.logs, func(s *series) bool {
		return s.ended && len(s.items) > 0 && s.first <= last && first < s.end()
	})
}

// timeToSign returns how much of the time since m was last heard counts towards its signing timeouts.
// heard is its present state.
func (a *Auditor) timeToSign(m *member, heard *Peer) time.Duration {
	// This member cannot ask an unreachable peer for the statements that it has missed.
	if !heard.Reachable {
		return 0
	}

	// A long silence hardly counts, because either member may have been cut off or paused.
	elapsed := heard.LastReceived - m.LastReceived
	if elapsed > maxSilence {
		elapsed = obligationStep
	}

	// A bad link may pass the row that announces a statement, and not the request for it.
	isAnnounced := m.summary.key() != 0 && a.lacksStatementsOf(m)
	if isAnnounced || a.now < a.hashingUntil {
		return elapsed / fetchPatience
	}
	return elapsed
}

// expectHashing records that the peers, like this member, must hash data before they can sign anything later.
func (a *Auditor) expectHashing(data []byte) {
	work := time.Duration(len(data)) * time.Second / slowHashRate
	a.hashingUntil = min(max(a.hashingUntil, a.now)+work, a.now+fetchPatience*signingTimeout)
}

// lacksStatementsOf reports whether m has announced a statement that this member has not received.
func (a *Auditor) lacksStatementsOf(m *member) bool {
	b := a.keyLogOf(m, m.summary.key())
	return b == nil || b.last() < m.summary.heads[0].last
}

// hadJustRestarted reports whether an action that was observed at the given time may be one of an earlier
// process of m, whose messages can arrive after the handshake of its successor.
func (m *member) hadJustRestarted(at time.Duration) bool {
	return m.restartedAt != 0 && at-m.restartedAt < signingTimeout
}

// expectsSignatures reports whether m, which may be nil, is a peer that must sign its actions. Nothing
// is expected of a peer that does not audit, or that is exposed already.
func (a *Auditor) expectsSignatures(m *member) bool {
	return m != nil && m != a.self && m.Signs && m.evidence == nil
}

// handleFact processes an observed action, such as a vote. It queues an action of this member to be
// signed, and records that a peer must sign its own.
func (a *Auditor) handleFact(f *Fact) {
	m := a.member(f.Member)
	if m == nil {
		return
	}

	c := Claim{Kind: f.Kind, Term: f.Term, First: f.Number, Last: f.Number, Choice: f.Choice}
	d := &m.obligations
	switch {
	case f.Kind == Leads:
		a.handleLeader(m, c)
	case m == a.self:
		content := contentHash(f.Type, f.Data)
		a.builder.claim(c, content)
		if f.Kind == Log {
			a.claimed.add(f, content)
		}
	case !a.expectsSignatures(m) || m.hadJustRestarted(a.now):
	case f.Kind == Frames:
		if d.frames.term != f.Term {
			d.frames = series{term: f.Term}
		}
		d.frames.add(f.Number, f.FrameHash, d.activeTime)
	default:
		d.expect(a.now, c)
	}
}

// expect starts the signing timeout for c, unless it is running.
func (d *obligations) expect(now time.Duration, c Claim) {
	known := slices.ContainsFunc(d.pending, func(o pendingClaim) bool { return o.Claim == c })
	if !known && len(d.pending) < maxPendingClaims {
		d.pending = append(d.pending, pendingClaim{Claim: c, since: d.activeTime, observedAt: now})
	}
}

// handleLeader records that m acts as leader. Signed votes are not required of the first leader
// that this process sees, because it may have been elected long ago.
func (a *Auditor) handleLeader(m *member, c Claim) {
	if c.Term <= m.led {
		return
	}
	m.led = c.Term
	a.endRests()

	isNew := a.term != 0
	a.term = max(a.term, c.Term)
	if m == a.self {
		return
	}

	m.obligations.beginTerm(&series{term: c.Term, fromStart: isNew, mayHaveEnded: m.hadJustRestarted(a.now)})
	if isNew {
		m.obligations.expect(a.now, c)
	}
}

// checkObligations compares the observed actions of p with the claims that it has signed.
func (a *Auditor) checkObligations(p *member) {
	d := &p.obligations
	current := a.keyLogOf(p, p.summary.key())

	d.pending = slices.DeleteFunc(d.pending, func(o pendingClaim) bool {
		switch {
		case o.Kind != Leads && a.isSigned(p, &o.Claim):
			return true
		case d.activeTime-o.since < signingTimeout:
			return false
		case o.Kind == Leads:
			if !a.mayBeElected(p, &o) {
				a.suspect(p, Unelected, "leads term %d, but no majority has signed a vote for it", o.Term)
			}
		case !current.mayHaveLost(&o.Claim):
			a.suspect(p, Missing, "has not signed %s", o.subject())
		}
		return true
	})

	a.checkSeries(p, current, Frames, &d.frames)
	for _, s := range d.logs {
		if s.mayHaveEnded && len(s.items) > 0 && d.activeTime-s.items[0].since >= signingTimeout {
			s.mayHaveEnded = false
			s.ended = s.ended || (p.restartedAt != 0 && !current.mentions(s.term))
		}
		if !s.ended {
			a.checkSeries(p, current, Log, s)
			continue
		}

		// The last statements of the earlier process may still arrive from other members.
		for _, b := range a.keyLogs {
			if p.isAccountableFor(b) && b.mentions(s.term) {
				a.checkSeries(p, b, Log, s)
			}
		}
		if matched := p.comparison.matched; matched >= s.first {
			s.drop(matched - s.first + 1)
		}
	}

	if p.Reachable && d.isWaiting() {
		a.stepBy(a.now + obligationStep)
	}
}

// isWaiting reports whether a signing timeout is running.
func (d *obligations) isWaiting() bool {
	owesEntries := slices.ContainsFunc(d.logs, func(s *series) bool { return !s.ended && len(s.items) > 0 })
	return owesEntries || len(d.pending) > 0 || len(d.frames.items) > 0
}

// keyLogOf returns the statements under the key with the given short hash, or nil. A peer cannot meet its
// obligations by announcing another member's key.
func (a *Auditor) keyLogOf(p *member, key uint64) *keyLog {
	b := a.keyLog(key)
	if b == nil || !p.isAccountableFor(b) {
		return nil
	}
	return b
}

// isSigned reports whether p has signed c.
func (a *Auditor) isSigned(p *member, c *Claim) bool {
	for _, b := range a.keyLogs {
		if !p.isAccountableFor(b) {
			continue
		}
		for signed := range b.claims(c.Kind, c.Term) {
			if *signed == *c {
				return true
			}
		}
	}
	return false
}

// mayBeElected reports whether a majority may have voted for p in the term that it was seen to lead.
func (a *Auditor) mayBeElected(p *member, leads *pendingClaim) bool {
	// Other members may have been the voters at the time.
	votersChanged := a.reconfiguredAt != 0 && leads.observedAt-a.reconfiguredAt < signingTimeout
	if votersChanged || p.Ahead || !slices.Contains(a.voters[0], p.ID) {
		return true
	}

	vote := Claim{Kind: Vote, Term: leads.Term, Choice: p.ID}
	return a.isMajority(func(v *member) bool {
		return v == nil || v == p || a.isSigned(v, &vote) || a.mayHaveVoted(v, &vote, leads.observedAt)
	})
}

// mayHaveVoted reports whether v may have cast a vote of which this member has no statement. Such a vote
// counts in the leader's favor. observedAt is when the leader was first seen.
func (a *Auditor) mayHaveVoted(v *member, vote *Claim, observedAt time.Duration) bool {
	if v == a.self {
		return a.keyLogs[0].mayHaveLost(vote)
	}

	// A voter may crash before it signs.
	isAbsent := !v.Signs || a.now-v.LastReceived >= idleStep
	if isAbsent || v.hadJustRestarted(observedAt) {
		return true
	}

	return a.lacksStatementsOf(v) || a.keyLogOf(v, v.summary.key()).mayHaveLost(vote)
}

// checkSeries compares the entries or frames in s with the claims that p has signed in b, reports any
// discrepancy, and removes the items that are settled.
func (a *Auditor) checkSeries(p *member, b *keyLog, kind Kind, s *series) {
	for len(s.items) > 0 {
		settled := a.checkRange(p, b, kind, s)
		if settled == 0 {
			return
		}
		s.drop(settled)
	}
}

// checkRange checks the oldest items of s against one claim. It returns how many items are settled,
// which is 0 if they must wait for more input.
func (a *Auditor) checkRange(p *member, b *keyLog, kind Kind, s *series) uint64 {
	var next *Claim // the earliest signed range that ends at or after the first item of s
	earlier := false
	for c := range b.claims(kind, s.term) {
		if c.Last < s.first {
			earlier = true
		} else if next == nil || c.First < next.First {
			next = c
		}
	}

	now := p.obligations.activeTime
	waited := now - s.items[0].since
	n := uint64(len(s.items))

	switch {
	case next == nil || next.First > s.first:
		// No claim covers the oldest items.
		if next != nil {
			n = min(n, next.First-s.first)
		}

		// If only later claims are known, this member is probably catching up and the claims for
		// these items were discarded. Skip the items without a suspicion, for at most rangeTimeout.
		missing := Claim{Kind: kind, Term: s.term, First: s.first, Last: s.first + n - 1}
		onlyLater := next != nil && !earlier
		isBehind := onlyLater && (!s.fromStart || next.Before != Hash{})
		if isBehind || (waited >= signingTimeout && b.mayHaveLost(&missing)) {
			s.behindSince = cmp.Or(s.behindSince, now)
			if now-s.behindSince < rangeTimeout {
				return n
			}
		}

		if waited < signingTimeout || s.ended {
			return 0
		}
		a.suspect(p, Missing, "has not signed %s", missing.subject())
		return n

	case next.First < s.first:
		// This member saw only the end of the signed range, so it cannot check the digest and skips
		// these items.
		return next.Last - s.first + 1

	case next.Last-next.First >= n:
		// The end of the signed range has not arrived.
		if waited < rangeTimeout {
			return 0
		}

		// Report missing entries only for the current term, because those of an earlier term may
		// legitimately never arrive. A term is over for this member once its raft has left it, even if no
		// later leader is known.
		isCurrent := s.term == a.term && s.term >= a.raftTerm
		if kind == Log && isCurrent && !s.ended {
			a.suspect(p, Mismatch, "signed %s, but sent only %d of them", next.subject(), n)
		}
		return n
	}

	// The whole range is here, so its hash chain can be recomputed.
	n = next.Last - next.First + 1
	digest := next.Before
	for _, it := range s.items[:n] {
		digest = extend(digest, it.hash)
	}
	if digest != next.Digest {
		a.suspect(p, Mismatch, "signed a version of %s that differs from the one this member received", next.subject())
	}

	s.behindSince = 0
	return n
}
