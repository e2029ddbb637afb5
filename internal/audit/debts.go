package audit

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"
)

const (
	// patience is for how long a member has to be heard before its claim is overdue. One that has crashed, or is cut off, owes nothing.
	patience = 2 * time.Second
	// rangePatience is likewise how long entries that were claimed may take to get here.
	rangePatience = time.Minute
	// maxOwed bounds the votes and endorsements of a member that wait for their claims, maxItems its entries, and its frames.
	maxOwed  = 64
	maxItems = 4 * maxRange
)

// debts are the claims that a process owes for what this member saw of it.
type debts struct {
	heard       time.Duration // for how long it was heard: the clock of all that is here
	owed        []owed
	log, frames series
}

// owed is a vote or an endorsement. With Leads it stands for the votes of a majority.
type owed struct {
	Claim
	since time.Duration
}

// series is entries of a term, or frames of a generation, that follow each other and were not compared with a claim yet.
type series struct {
	term, first uint64
	items       []item
	// whole: this member was there when the term began, so that claims are owed from its first entry on.
	whole bool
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

// takeFact claims what this member did, and notes what a peer owes.
func (a *Auditor) takeFact(f *Fact) {
	m := a.member(f.Member)
	if f.Kind == Log {
		if i := slices.IndexFunc(a.members, func(m *member) bool { return m.debts.log.term == f.Term }); i >= 0 {
			m = a.members[i]
		} else if f.Term > a.term { // a leader may write before it sends
			a.unowned.add(f, 0)
		}
	}
	c := Claim{Kind: f.Kind, Term: f.Term, First: f.Number, Last: f.Number, Choice: f.Choice}
	switch {
	case m == nil:
	case f.Kind == Leads:
		a.takeLeader(m, c)
	case m == a.self:
		a.notary.claim(c, f.hash())
	case !m.Signs || m.evidence != nil:
	case f.Kind == Log:
		m.debts.log.add(f, m.debts.heard)
	case f.Kind == Frames:
		m.debts.frames.add(f, m.debts.heard)
	default:
		m.debts.owe(c)
	}
}

func (d *debts) owe(c Claim) {
	if len(d.owed) < maxOwed && !slices.ContainsFunc(d.owed, func(o owed) bool { return o.Claim == c }) {
		d.owed = append(d.owed, owed{c, d.heard})
	}
}

// takeLeader: a member acts as a leader. The first one that this process sees may have been elected long ago.
func (a *Auditor) takeLeader(m *member, c Claim) {
	if c.Term <= m.debts.log.term {
		return
	}
	isNew := a.term != 0 && c.Term > m.led
	if m.debts.log, m.led = (series{term: c.Term, whole: isNew}), c.Term; m != a.self && isNew {
		m.debts.owe(c)
	}
	if u := &a.unowned; m == a.self && u.term == c.Term {
		for i, it := range u.items {
			a.notary.claim(Claim{Kind: Log, Term: u.term, First: u.first + uint64(i), Last: u.first + uint64(i)}, it.hash)
		}
	}
	if a.term = max(a.term, c.Term); a.unowned.term <= a.term {
		a.unowned = series{}
	}
}

// collect compares what a peer owes with what it has signed.
func (a *Auditor) collect(p *member) {
	d := &p.debts
	d.owed = slices.DeleteFunc(d.owed, func(o owed) bool {
		switch {
		case d.heard-o.since < patience:
			return a.isPaid(p, &o.Claim)
		case a.isPaid(p, &o.Claim):
		case o.Kind == Leads:
			a.suspect(p, Unelected, "leads term %d, and no majority has signed a vote for it", o.Term)
		default:
			a.suspect(p, Missing, "has not signed %s", o.subject())
		}
		return true
	})
	b := a.book(p.said.key())
	if b != nil && !p.answersFor(b) {
		b = nil
	}
	for a.collectRange(p, b, Log, &d.log) || a.collectRange(p, b, Frames, &d.frames) {
	}
}

func (a *Auditor) isPaid(p *member, c *Claim) bool {
	if c.Kind == Leads {
		vote := Claim{Kind: Vote, Term: c.Term, Choice: p.ID}
		return len(a.voters[0]) == 0 || a.isMajority(func(v *member) bool { return v == nil || v == p || !v.Signs || a.isPaid(v, &vote) })
	}
	for _, b := range a.books {
		if !p.answersFor(b) {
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

// collectRange settles the first items of a series, and reports whether it could.
func (a *Auditor) collectRange(p *member, b *book, kind Kind, s *series) bool {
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
	n, waited := uint64(len(s.items)), p.debts.heard-s.items[0].since
	switch {
	case next == nil || next.First > s.first:
		if next != nil {
			n = min(n, next.First-s.first)
		}
		if next != nil && !earlier && (!s.whole || next.Before != Hash{}) { // this member catches up, and their claims are not kept any more
			if s.behindSince = cmp.Or(s.behindSince, p.debts.heard); p.debts.heard-s.behindSince < rangePatience {
				break
			}
		}
		if waited < patience {
			return false
		}
		a.suspect(p, Missing, "has not signed %s", (&Claim{Kind: kind, Term: s.term, First: s.first, Last: s.first + n - 1}).subject())
	case next.First < s.first: // this member came in the middle of it
		n = next.Last - s.first + 1
	case next.Last-next.First >= n:
		if waited < rangePatience {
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
