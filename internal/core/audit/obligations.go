package audit

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"
)

const (
	// signingTimeout is how long a peer may take to sign a claim for one of its actions. The
	// timeout does not run while the peer is crashed or partitioned.
	signingTimeout = 2 * time.Second
	// rangeTimeout is how long entries that a peer has signed may take to arrive. It runs only
	// while this member hears from the peer.
	rangeTimeout = time.Minute
	// maxPendingClaims bounds the votes and endorsements that one peer has yet to sign. maxItems
	// bounds the entries that it has yet to sign, and separately the frames.
	maxPendingClaims = 64
	maxItems         = 4 * maxRange
)

// obligations tracks the observed actions of a peer's current incarnation that the peer must still
// confirm with signed claims.
type obligations struct {
	// total time for which the peer was heard from; all signing timeouts are measured on this clock
	activeTime time.Duration
	pending    []pendingClaim
	log        series
	frames     series
}

// A pendingClaim is a vote or endorsement that a peer has not signed yet. If its kind is Leads, the
// peer acts as leader and the signed votes of a majority are still missing.
type pendingClaim struct {
	Claim
	since time.Duration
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
}

type item struct {
	hash  Hash
	since time.Duration
}

func (s *series) add(f *Fact, since time.Duration) {
	if f.Term != s.term {
		*s = series{term: f.Term}
	}

	// After a gap, or when the series is full, the earlier items are given up unchecked.
	if f.Number != s.first+uint64(len(s.items)) || len(s.items) == maxItems {
		s.first = f.Number
		s.items = nil
	}
	s.items = append(s.items, item{hash: f.hash(), since: since})
}

// drop discards the first n items, or all items if there are fewer.
func (s *series) drop(n uint64) {
	n = min(n, uint64(len(s.items)))
	s.first += n
	s.items = s.items[n:]
}

func (f *Fact) hash() (sum Hash) {
	h := sha256.New()
	h.Write([]byte{f.Type})
	h.Write(f.Data)
	h.Sum(sum[:0])
	return sum
}

// handleFact processes an observed action, such as a vote. It queues an action of this member to be
// signed, and records that a peer must sign its own.
func (a *Auditor) handleFact(f *Fact) {
	m := a.member(f.Member)
	if f.Kind == Log {
		// An entry is the action of its term's leader.
		if i := slices.IndexFunc(a.members, func(m *member) bool { return m.obligations.log.term == f.Term }); i >= 0 {
			m = a.members[i]
		} else if f.Term > a.term {
			// A leader may store entries before it sends any message.
			a.unattributed.add(f, 0)
		}
	}
	if m == nil {
		return
	}

	c := Claim{Kind: f.Kind, Term: f.Term, First: f.Number, Last: f.Number, Choice: f.Choice}
	switch {
	case f.Kind == Leads:
		a.handleLeader(m, c)
	case m == a.self:
		a.builder.claim(c, f.hash())
	case !m.Signs || m.evidence != nil:
		// Nothing is expected of a peer that does not audit, or that is exposed already.
	case f.Kind == Log:
		m.obligations.log.add(f, m.obligations.activeTime)
	case f.Kind == Frames:
		m.obligations.frames.add(f, m.obligations.activeTime)
	default:
		m.obligations.expect(c)
	}
}

// expect starts the signing timeout for c, unless it is running.
func (d *obligations) expect(c Claim) {
	known := slices.ContainsFunc(d.pending, func(o pendingClaim) bool { return o.Claim == c })
	if !known && len(d.pending) < maxPendingClaims {
		d.pending = append(d.pending, pendingClaim{Claim: c, since: d.activeTime})
	}
}

// handleLeader records that m acts as leader. Signed votes are not required of the first leader
// that this process sees, because it may have been elected long ago.
func (a *Auditor) handleLeader(m *member, c Claim) {
	if c.Term <= m.obligations.log.term {
		return
	}

	isNew := a.term != 0 && c.Term > m.led
	m.obligations.log = series{term: c.Term, fromStart: isNew}
	m.led = c.Term
	if m != a.self && isNew {
		m.obligations.expect(c)
	}

	// The entries that this member stored before it was known to lead turn out to be its own.
	if u := &a.unattributed; m == a.self && u.term == c.Term {
		for i, it := range u.items {
			index := u.first + uint64(i)
			a.builder.claim(Claim{Kind: Log, Term: u.term, First: index, Last: index}, it.hash)
		}
	}

	a.term = max(a.term, c.Term)
	if a.unattributed.term <= a.term {
		a.unattributed = series{}
	}
}

// checkObligations compares the observed actions of p with the claims that it has signed.
func (a *Auditor) checkObligations(p *member) {
	d := &p.obligations
	d.pending = slices.DeleteFunc(d.pending, func(o pendingClaim) bool {
		switch {
		case a.isSigned(p, &o.Claim):
			return true
		case d.activeTime-o.since < signingTimeout:
			return false
		case o.Kind == Leads:
			a.suspect(p, Unelected, "leads term %d, but no majority has signed a vote for it", o.Term)
		default:
			a.suspect(p, Missing, "has not signed %s", o.subject())
		}
		return true
	})

	// A peer cannot meet its obligations by announcing another member's key.
	b := a.keyLog(p.summary.key())
	if b != nil && !p.isAccountableFor(b) {
		b = nil
	}
	a.checkSeries(p, b, Log, &d.log)
	a.checkSeries(p, b, Frames, &d.frames)
}

// isSigned reports whether p has signed c or, if its kind is Leads, whether p was elected.
func (a *Auditor) isSigned(p *member, c *Claim) bool {
	if c.Kind == Leads {
		return a.isElected(p, c.Term)
	}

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

// isElected reports whether a majority may have voted for p in the given term.
func (a *Auditor) isElected(p *member, term uint64) bool {
	if len(a.voters[0]) == 0 {
		return true
	}

	vote := Claim{Kind: Vote, Term: term, Choice: p.ID}
	return a.isMajority(func(v *member) bool {
		// A vote that cannot be checked counts in the leader's favor.
		unverifiable := v == nil || !v.Signs
		return unverifiable || v == p || a.isSigned(v, &vote)
	})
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
		onlyLater := next != nil && !earlier
		if onlyLater && (!s.fromStart || next.Before != Hash{}) {
			s.behindSince = cmp.Or(s.behindSince, now)
			if now-s.behindSince < rangeTimeout {
				return n
			}
		}

		if waited < signingTimeout {
			return 0
		}
		missing := Claim{Kind: kind, Term: s.term, First: s.first, Last: s.first + n - 1}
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
		// legitimately never arrive.
		if kind == Log && s.term == a.term {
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
