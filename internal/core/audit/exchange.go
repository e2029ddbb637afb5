package audit

import (
	"maps"
	"slices"
	"time"
)

const (
	// requestInterval is the minimum time between requests to one peer. It is also how long this
	// member waits for a signed statement that a peer has announced before it requests that
	// statement.
	requestInterval = 100 * time.Millisecond
	// keyRequestInterval is the minimum time between requests for the same key, which this member
	// may have chosen not to keep. maxRequested bounds the number of remembered requests.
	keyRequestInterval = 10 * time.Second
	maxRequested       = 1024
	// evidenceInterval is the initial delay before evidence against a member is resent to a peer
	// that has not announced having it. The delay doubles up to maxEvidenceInterval.
	evidenceInterval    = time.Second
	maxEvidenceInterval = time.Minute

	// Each peer has a token bucket that limits the work that it can cause to a few percent of a
	// CPU. The bucket refills in real time up to maxBudget, and each operation has a fixed cost.
	maxBudget     = 2 * time.Second
	signatureCost = 3 * time.Millisecond
	keyCost       = 50 * time.Millisecond
	responseCost  = requestInterval / 4
)

// exchange is the state of the statement exchange with one peer.
type exchange struct {
	budget time.Duration
	// arrival time of the last summary from the peer that was compared with the local statements
	compared     time.Duration
	requestAt    time.Duration // earliest time of the next request
	ownKeyAt     time.Duration // earliest time to request the peer's own key again
	evidenceAt   time.Duration // earliest time to send evidence again
	evidenceWait time.Duration
	ahead        []head        // the peer's heads that cover statements which this member has not received yet
	aheadUntil   time.Duration // when to request those statements if they are still missing
}

// canAfford reports whether the peer's budget covers an operation.
func (x *exchange) canAfford(cost time.Duration) bool {
	return x.budget >= cost
}

func (x *exchange) pay(cost time.Duration) {
	x.budget -= cost
}

func (a *Auditor) handlePacket(p *Packet) {
	from := a.member(p.Peer)
	if from == nil || from == a.self {
		return
	}

	m, err := ParseMessage(p.Body)
	if err != nil {
		a.suspect(from, Unproven, "sent a malformed audit message: %v", err)
		return
	}

	// The key comes first, because the statements may be signed with it.
	if m.Key != nil {
		a.handleKey(from, m.Key, p.Direct)
	}
	for _, s := range m.Statements {
		a.handleStatement(from, s)
	}
	if m.Evidence != nil {
		a.handleEvidence(from, m.Evidence)
	}
	if len(m.Request) > 0 {
		a.respond(from, a.keyLog(m.Request[0]), m.Request[1:])
	}

	if m.LogQuery != nil {
		a.answerQuery(from, m.LogQuery)
	}
	if m.LogAnswer != nil {
		a.handleAnswer(from, m.LogAnswer, m.Receipt)
	}
	if m.WantsLeaderKey {
		a.sendLeaderKey(from)
	}
	if m.LeaderKey != nil {
		a.handleLeaderKey(from, m.LeaderKey)
	}
}

// respond answers a request from p. It sends the statements in the log b, newest first, except for
// those whose short hashes are listed in has.
func (a *Auditor) respond(p *member, b *keyLog, has []uint64) {
	if b == nil || !b.authenticated || !p.exchange.canAfford(responseCost) {
		return
	}
	p.exchange.pay(responseCost)

	// A peer that has no statements under a key may lack the key too.
	var m Message
	if len(has) == 0 {
		m.Key = b.key
	}

	room := maxResponse
	for _, s := range slices.Backward(b.statements) {
		if !slices.Contains(has, short(s.hash)) && len(s.encoded) <= room {
			m.Statements = append(m.Statements, s)
			room -= len(s.encoded)
		}
	}

	if m.Key != nil || len(m.Statements) > 0 {
		a.send(&m, p)
	}
}

// summarize builds the audit section of this member's row. It has heads for up to three keys: the
// local key, the peer key that signed most recently, and one further key that rotates every second.
func (a *Auditor) summarize() {
	s := &a.self.summary
	s.reset()

	rotating := a.keyLogs[int(a.now/idleStep)%len(a.keyLogs)]
	shown := [maxHeads]*keyLog{a.keyLogs[0], a.changed, rotating}
	for i, b := range shown {
		// a.changed may be nil, or a log that has been dropped since.
		if slices.Contains(a.keyLogs, b) && b.authenticated && !slices.Contains(shown[:i], b) {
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

// compare checks the summary of p against the local state, sends evidence that p lacks, and
// requests missing statements.
func (a *Auditor) compare(p *member) {
	a.sendEvidence(p)

	x := &p.exchange
	if a.now < x.requestAt {
		a.stepBy(x.requestAt)
		return
	}

	// The statements that the peer had before this member should have arrived by now.
	if a.now >= x.aheadUntil {
		for _, h := range x.ahead {
			if b := a.keyLog(h.key); b != nil && b.differs(h) {
				a.request(p, h.key, b.statements)
			}
		}
		x.ahead = x.ahead[:0]
	}

	// A request above has moved requestAt, in which case a new summary must wait.
	if p.LastReceived > x.compared && a.now >= x.requestAt {
		x.compared = p.LastReceived
		a.compareHeads(p)
	}

	if len(x.ahead) > 0 {
		a.stepBy(x.aheadUntil)
	}
}

// sendEvidence sends p the evidence against members that its summary does not list as exposed.
func (a *Auditor) sendEvidence(p *member) {
	x := &p.exchange
	if a.now < x.evidenceAt || !p.Reachable {
		return
	}

	for _, id := range a.self.summary.exposed {
		if slices.Contains(p.summary.exposed, id) {
			continue
		}

		// Back off, because a peer that cannot authenticate the key never accepts the evidence.
		x.evidenceWait = min(max(2*x.evidenceWait, evidenceInterval), maxEvidenceInterval)
		x.evidenceAt = a.now + x.evidenceWait
		a.send(&Message{Evidence: a.member(id).evidence}, p)
	}
}

// compareHeads requests the keys and statements that p has, according to its summary, and that this
// member lacks.
func (a *Auditor) compareHeads(p *member) {
	x := &p.exchange
	waits := len(x.ahead) > 0

	for i, h := range p.summary.heads {
		ownKey := i == 0
		switch b := a.keyLog(h.key); {
		case ownKey && b == nil:
			a.request(p, h.key, nil)
		case ownKey && !b.authenticated && a.now >= x.ownKeyAt:
			// The key may be accepted if it comes first hand this time.
			a.request(p, h.key, nil)
			x.ownKeyAt = a.now + keyRequestInterval
		case b == nil:
			a.requestForeignKey(p, h.key)
		case b == a.keyLogs[0] || a.member(b.key.Member).evidence != nil:
			// There is nothing to learn about this process, or about an exposed member.
		case h.last <= b.last():
			if b.differs(h) {
				a.request(p, h.key, b.statements)
			}
		case !waits:
			// The newer statements are probably on their way from their signer.
			x.ahead = append(x.ahead, h)
			x.aheadUntil = a.now + requestInterval
		}
	}
}

// requestForeignKey asks p for another member's key, unless that key was requested recently.
func (a *Auditor) requestForeignKey(p *member, key uint64) {
	maps.DeleteFunc(a.requested, func(_ uint64, at time.Duration) bool { return a.now-at >= keyRequestInterval })
	if _, asked := a.requested[key]; asked || len(a.requested) >= maxRequested {
		return
	}

	a.requested[key] = a.now
	a.request(p, key, nil)
}

// differs reports whether a peer's head h shows that it holds other statements than b.
func (b *keyLog) differs(h head) bool {
	own, ok := b.head(h.last)
	return ok && own != h
}

// request asks p for its statements under a key, other than those in has.
func (a *Auditor) request(p *member, key uint64, has []*Statement) {
	m := Message{Request: []uint64{key}}
	for _, s := range has {
		m.Request = append(m.Request, short(s.hash))
	}

	p.exchange.requestAt = a.now + requestInterval
	a.send(&m, p)
}
