package audit

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"
)

const (
	// signingTimeout is for how long a member has to be heard before its claim is overdue. One that has crashed, or is cut off, owes nothing.
	signingTimeout = 2 * time.Second
	// rangeTimeout is likewise how long entries that were claimed may take to get here.
	rangeTimeout = time.Minute
	// maxPendingClaims bounds the votes and endorsements of a member that wait for their claims, maxItems its entries, and its frames.
	maxPendingClaims = 64
	maxItems         = 4 * maxRange
)

// obligations are the claims that a process owes for what this member saw of it.
type obligations struct {
	activeTime  time.Duration // for how long it was heard: the clock of all that is here
	pending     []pendingClaim
	log, frames series
}

// pendingClaim is a vote or an endorsement. With Leads it stands for the votes of a majority.
type pendingClaim struct {
	Claim
	since time.Duration
}

// series is entries of a term, or frames of a generation, that follow each other and were not compared with a claim yet.
type series struct {
	term, first uint64
	items       []item
	// fromStart: this member was there when the term began, so that claims are owed from its first entry on.
	fromStart bool
	// behindSince is since when items were older than all claims that are kept; 0: the last one was not.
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
	if f.Number != s.first+uint64(len(s.items)) || len(s.items) == maxItems {
		s.first, s.items = f.Number, nil
	}
	s.items = append(s.items, item{f.hash(), since})
}

// drop forgets the first n items, or all if there are fewer.
func (s *series) drop(n uint64) {
	n = min(n, uint64(len(s.items)))
	s.first, s.items = s.first+n, s.items[n:]
}

func (f *Fact) hash() (sum Hash) {
	h := sha256.New()
	h.Write([]byte{f.Type})
	h.Write(f.Data)
	h.Sum(sum[:0])
	return sum
}

// handleFact claims what this member did, and notes what a peer owes.
func (a *Auditor) handleFact(f *Fact) {
	m := a.member(f.Member)
	if f.Kind == Log {
		if i := slices.IndexFunc(a.members, func(m *member) bool { return m.obligations.log.term == f.Term }); i >= 0 {
			m = a.members[i]
		} else if f.Term > a.term { // a leader may write before it sends
			a.unattributed.add(f, 0)
		}
	}
	c := Claim{Kind: f.Kind, Term: f.Term, First: f.Number, Last: f.Number, Choice: f.Choice}
	switch {
	case m == nil:
	case f.Kind == Leads:
		a.handleLeader(m, c)
	case m == a.self:
		a.builder.claim(c, f.hash())
	case !m.Signs || m.evidence != nil:
	case f.Kind == Log:
		m.obligations.log.add(f, m.obligations.activeTime)
	case f.Kind == Frames:
		m.obligations.frames.add(f, m.obligations.activeTime)
	default:
		m.obligations.expect(c)
	}
}

func (d *obligations) expect(c Claim) {
	if len(d.pending) < maxPendingClaims && !slices.ContainsFunc(d.pending, func(o pendingClaim) bool { return o.Claim == c }) {
		d.pending = append(d.pending, pendingClaim{c, d.activeTime})
	}
}

// handleLeader: a member acts as a leader. The first one that this process sees may have been elected long ago.
func (a *Auditor) handleLeader(m *member, c Claim) {
	if c.Term <= m.obligations.log.term {
		return
	}
	isNew := a.term != 0 && c.Term > m.led
	if m.obligations.log, m.led = (series{term: c.Term, fromStart: isNew}), c.Term; m != a.self && isNew {
		m.obligations.expect(c)
	}
	if u := &a.unattributed; m == a.self && u.term == c.Term {
		for i, it := range u.items {
			a.builder.claim(Claim{Kind: Log, Term: u.term, First: u.first + uint64(i), Last: u.first + uint64(i)}, it.hash)
		}
	}
	if a.term = max(a.term, c.Term); a.unattributed.term <= a.term {
		a.unattributed = series{}
	}
}

// checkObligations compares what a peer owes with what it has signed.
func (a *Auditor) checkObligations(p *member) {
	d := &p.obligations
	d.pending = slices.DeleteFunc(d.pending, func(o pendingClaim) bool {
		switch {
		case d.activeTime-o.since < signingTimeout:
			return a.isSigned(p, &o.Claim)
		case a.isSigned(p, &o.Claim):
		case o.Kind == Leads:
			a.suspect(p, Unelected, "leads term %d, and no majority has signed a vote for it", o.Term)
		default:
			a.suspect(p, Missing, "has not signed %s", o.subject())
		}
		return true
	})
	b := a.keyLog(p.summary.key())
	if b != nil && !p.isAccountableFor(b) {
		b = nil
	}
	for a.checkRange(p, b, Log, &d.log) || a.checkRange(p, b, Frames, &d.frames) {
	}
}

func (a *Auditor) isSigned(p *member, c *Claim) bool {
	if c.Kind == Leads {
		vote := Claim{Kind: Vote, Term: c.Term, Choice: p.ID}
		return len(a.voters[0]) == 0 || a.isMajority(func(v *member) bool { return v == nil || v == p || !v.Signs || a.isSigned(v, &vote) })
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

// checkRange settles the first items of a series, and reports whether it could.
func (a *Auditor) checkRange(p *member, b *keyLog, kind Kind, s *series) bool {
	if len(s.items) == 0 {
		return false
	}
	var next *Claim // the first one that does not end before the series
	earlier := false
	for c := range b.claims(kind, s.term) {
		if c.Last < s.first {
			earlier = true
		} else if next == nil || c.First < next.First {
			next = c
		}
	}
	n, waited := uint64(len(s.items)), p.obligations.activeTime-s.items[0].since
	switch {
	case next == nil || next.First > s.first:
		if next != nil {
			n = min(n, next.First-s.first)
		}
		if next != nil && !earlier && (!s.fromStart || next.Before != Hash{}) { // this member catches up, and their claims are not kept any more
			if s.behindSince = cmp.Or(s.behindSince, p.obligations.activeTime); p.obligations.activeTime-s.behindSince < rangeTimeout {
				break
			}
		}
		if waited < signingTimeout {
			return false
		}
		a.suspect(p, Missing, "has not signed %s", (&Claim{Kind: kind, Term: s.term, First: s.first, Last: s.first + n - 1}).subject())
	case next.First < s.first: // this member came in the middle of it
		n = next.Last - s.first + 1
	case next.Last-next.First >= n:
		if waited < rangeTimeout {
			return false
		}
		if kind == Log && s.term == a.term { // else the rest may never come
			a.suspect(p, Mismatch, "signed %s, and sent only %d of them", next.subject(), n)
		}
	default:
		n, s.behindSince = next.Last-next.First+1, 0
		digest := next.Before
		for _, it := range s.items[:n] {
			digest = extend(digest, it.hash)
		}
		if digest != next.Digest {
			a.suspect(p, Mismatch, "signed another version of %s than this member got", next.subject())
		}
	}
	s.drop(n)
	return true
}
