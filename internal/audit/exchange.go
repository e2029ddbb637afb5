package audit

import (
	"maps"
	"slices"
	"time"
)

const (
	// requestEvery bounds how often a peer is asked for statements. It is also how long those may be under way that its row names.
	requestEvery = 100 * time.Millisecond
	// keyEvery is how often a key of a third member is asked for: it may be one that is not kept here. maxRequested bounds
	// how many of them are remembered.
	keyEvery     = 10 * time.Second
	maxRequested = 1024
	// evidenceEvery is when a peer is sent evidence again that its row does not show. That doubles up to maxEvidenceEvery.
	evidenceEvery    = time.Second
	maxEvidenceEvery = time.Minute

	// A peer's budget bounds the work that it can cause to some percent of a processor. It grows with time, up to maxBudget.
	maxBudget     = 2 * time.Second
	signatureCost = 3 * time.Millisecond
	keyCost       = 50 * time.Millisecond
	answerCost    = requestEvery / 4
)

// exchange is how notes are compared with a peer.
type exchange struct {
	budget       time.Duration
	compared     time.Duration // HeardAt of the row that was compared last
	requestAt    time.Duration // it is not asked before
	ownKeyAt     time.Duration // nor for its own key
	evidenceAt   time.Duration // nor sent evidence
	evidenceWait time.Duration
	ahead        []head        // it had statements that were not here,
	aheadUntil   time.Duration // and that should be by then
}

func (x *exchange) pay(cost time.Duration) bool {
	if x.budget < cost {
		return false
	}
	x.budget -= cost
	return true
}

func (a *Auditor) takePacket(p *Packet) {
	from := a.member(p.Peer)
	if from == nil || from == a.self {
		return
	}
	m, err := ParseMessage(p.Body)
	if err != nil {
		a.suspect(from, Unproven, "sent claims that cannot be read: %v", err)
		return
	}
	if m.Key != nil {
		a.takeKey(from, m.Key, p.Direct)
	}
	for _, s := range m.Statements {
		a.takeStatement(from, s)
	}
	if m.Evidence != nil {
		a.takeEvidence(from, m.Evidence)
	}
	if len(m.Request) > 0 {
		a.answer(from, a.book(m.Request[0]), m.Request[1:])
	}
}

// answer sends a peer what it lacks of a book, the newest first.
func (a *Auditor) answer(p *member, b *book, has []uint64) {
	if b == nil || !b.owned || !p.exchange.pay(answerCost) {
		return
	}
	var m Message
	if len(has) == 0 {
		m.Key = b.key
	}
	room := maxAnswer
	for _, s := range slices.Backward(b.statements) {
		if !slices.Contains(has, short(s.hash)) && len(s.encoded) <= room {
			m.Statements, room = append(m.Statements, s), room-len(s.encoded)
		}
	}
	if m.Key != nil || len(m.Statements) > 0 {
		a.send(&m, p)
	}
}

// summarize says what the row has: the own key, the one that signed last, and another one each second.
func (a *Auditor) summarize(unfit bool) {
	s := &a.self.said
	*s = summary{a.cfg.Hold && !unfit, s.heads[:0], s.exposed[:0]}
	shown := [maxHeads]*book{a.books[0], a.changed, a.books[int(a.now/idleStep)%len(a.books)]}
	for i, b := range shown {
		if slices.Contains(a.books, b) && b.owned && !slices.Contains(shown[:i], b) {
			h, _ := b.head(b.last())
			s.heads = append(s.heads, h)
		}
	}
	for _, m := range a.members {
		if m.evidence != nil && len(s.exposed) < maxExposed {
			s.exposed = append(s.exposed, m.ID)
		}
	}
	a.out.Summary = s.bytes()
}

// compare holds a peer's summary against what is here, and sees to the difference.
func (a *Auditor) compare(p *member) {
	x := &p.exchange
	if a.now >= x.evidenceAt && p.Reached {
		for _, id := range a.self.said.exposed {
			if !slices.Contains(p.said.exposed, id) {
				x.evidenceWait = min(max(2*x.evidenceWait, evidenceEvery), maxEvidenceEvery)
				x.evidenceAt = a.now + x.evidenceWait
				a.send(&Message{Evidence: a.member(id).evidence}, p)
			}
		}
	}
	if a.now < x.requestAt {
		a.stepBy(x.requestAt)
		return
	}
	if a.now >= x.aheadUntil {
		for _, h := range x.ahead {
			if b := a.book(h.key); b != nil && b.differs(h) {
				a.request(p, h.key, b.statements)
			}
		}
		x.ahead = x.ahead[:0]
	}
	if p.HeardAt > x.compared && a.now >= x.requestAt {
		x.compared = p.HeardAt
		a.compareHeads(p)
	}
	if len(x.ahead) > 0 {
		a.stepBy(x.aheadUntil)
	}
}

func (a *Auditor) compareHeads(p *member) {
	x := &p.exchange
	waits := len(x.ahead) > 0
	for i, h := range p.said.heads {
		switch b := a.book(h.key); {
		case i == 0 && b == nil, i == 0 && !b.owned && a.now >= x.ownKeyAt:
			if a.request(p, h.key, nil); b != nil {
				x.ownKeyAt = a.now + keyEvery
			}
		case b == nil:
			maps.DeleteFunc(a.requested, func(_ uint64, at time.Duration) bool { return a.now-at >= keyEvery })
			if _, asked := a.requested[h.key]; !asked && len(a.requested) < maxRequested {
				a.requested[h.key] = a.now
				a.request(p, h.key, nil)
			}
		case b == a.books[0] || a.member(b.key.Member).evidence != nil:
		case h.last <= b.last():
			if b.differs(h) {
				a.request(p, h.key, b.statements)
			}
		case !waits:
			x.ahead, x.aheadUntil = append(x.ahead, h), a.now+requestEvery
		}
	}
}

// differs reports whether a peer with that head holds other statements.
func (b *book) differs(h head) bool {
	own, ok := b.head(h.last)
	return ok && own != h
}

func (a *Auditor) request(p *member, key uint64, has []*Statement) {
	m := Message{Request: []uint64{key}}
	for _, s := range has {
		m.Request = append(m.Request, short(s.hash))
	}
	p.exchange.requestAt = a.now + requestEvery
	a.send(&m, p)
}
