package audit

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Config holds an auditor's settings.
type Config struct {
	Signer *Signer
	// Owns reports whether a key is that of the member that it names. firstHand: that member has sent it, without a relay.
	// Default: firstHand.
	Owns func(k *Key, firstHand bool) bool
	// Quarantine: exposed members are held, see Output.Held. Default: they are only reported.
	Quarantine bool
	// Evidence is what earlier processes of this member have found.
	Evidence []*Evidence
}

// Input is what happened since the last step, and how things are now.
type Input struct {
	// Now never falls.
	Now     time.Duration
	Facts   []Fact
	Packets []Packet
	// Peers are in a fixed order.
	Peers []Peer
	// Voters are the two halves of raft's configuration; the second one is empty unless it is joint.
	Voters [2][]fabric.MemberID
	// CannotVote: this member cannot vote now.
	CannotVote bool
}

// A Fact is something that this member did, or saw a peer do, and that takes a claim.
type Fact struct {
	Kind Kind
	// Member is who did it. It is 0 for Log: an entry is on this member's disk, and the leader of its term answers for it.
	Member fabric.MemberID
	Term   uint64
	// Number is the attempt of an endorsement, the index of an entry, the sequence number of a frame.
	Number uint64
	Choice fabric.MemberID
	// Type and Data are the content of an entry or a frame.
	Type uint8
	Data []byte
}

// A Packet is an encoded Message from a peer, or for one. It may be lost.
type Packet struct {
	Peer fabric.MemberID
	// Direct: it came by no relay.
	Direct bool
	Body   []byte
}

// A Peer is another member.
type Peer struct {
	ID          fabric.MemberID
	Incarnation uint64
	// Signs: it has claims switched on. Reached: some port reaches it.
	Signs, Reachable bool
	// LastReceived is when its last row or message came. Summary is from its row.
	LastReceived time.Duration
	Summary      []byte
}

// Output is what comes of a step.
type Output struct {
	Packets []Packet
	// Summary is for this member's row, a multiple of 8 bytes.
	Summary  []byte
	Findings []Finding
	// Quarantined are the exposed members that a majority of the voters does without. What they say about elections and order is
	// not to be taken.
	Quarantined []fabric.MemberID
	// Next is when the next step is due if nothing happens before.
	Next time.Duration
}

// A Finding is news about a member.
type Finding struct {
	Member  fabric.MemberID
	Verdict Verdict
	Text    string
	// Evidence is set for Exposed.
	Evidence *Evidence
}

// Verdict says what was found.
type Verdict string

const (
	// Exposed: there is evidence against the member. Held and Released: it enters and leaves Output.Held.
	Exposed     Verdict = "exposed"
	Quarantined Verdict = "quarantined"
	Released    Verdict = "released"

	// The others are suspicions. Each is reported once a minute at most for one member.

	// Missing: it has not signed what it did.
	Missing Verdict = "missing"
	// Mismatch: it has signed something else than this member got.
	Mismatch Verdict = "mismatch"
	// Unelected: it leads, and no majority has signed a vote for it.
	Unelected Verdict = "unelected"
	// TwoProcesses: claims under two of its keys contradict each other, as when a disk forgot or was copied.
	TwoProcesses Verdict = "two-processes"
	// Unproven: it sent what is malformed or badly signed, or accuses a member by a key that anybody can have made.
	Unproven Verdict = "unproven"
)

// Suspicions are the verdicts that an honest member can earn. Nothing is done about them.
var Suspicions = []Verdict{Missing, Mismatch, Unelected, TwoProcesses, Unproven}

const (
	// idleStep is the longest time between two steps, busyStep that while something is waited for.
	idleStep = time.Second
	busyStep = 100 * time.Millisecond
	// suspicionInterval bounds how often a suspicion is reported.
	suspicionInterval = time.Minute
	// quarantineSupportTimeout is how long a peer's word counts that it holds a member.
	quarantineSupportTimeout = 3 * idleStep / 2
	// forgetAfter is how long a member is remembered that is no peer any more: who applies a snapshot removes all and adds them again.
	forgetAfter = 10 * time.Second
)

// An Auditor signs what its member does, and checks what the others sign.
type Auditor struct {
	cfg    Config
	now    time.Duration
	voters [2][]fabric.MemberID
	out    Output

	builder statementBuilder
	self    *member
	members []*member // self first
	keyLogs []*keyLog // the own one first, then the oldest
	changed *keyLog   // of a peer: it got a statement last
	// requested is when keys that are not here were asked for, by short hash.
	requested map[uint64]time.Duration

	term         uint64 // the greatest that has a leader
	unattributed series // entries of a later term
}

// member is what is known of a member.
type member struct {
	Peer
	listedAt    time.Duration // in Input.Peers
	summary     summary
	led         uint64 // the last term in which it acted as a leader
	obligations obligations
	exchange    exchange

	evidence      *Evidence
	unverifiedKey Hash // the key of the last evidence against it that could not be believed
	quarantined   bool
	suspectedAt   map[Verdict]time.Duration
}

// New returns the auditor of a process.
func New(cfg Config) *Auditor {
	if cfg.Owns == nil {
		cfg.Owns = func(_ *Key, firstHand bool) bool { return firstHand }
	}
	a := &Auditor{cfg: cfg, keyLogs: []*keyLog{{key: cfg.Signer.Key, authenticated: true}}, requested: map[uint64]time.Duration{}}
	a.self = a.addMember(cfg.Signer.Key.Member)
	a.self.Signs = true
	return a
}

func (a *Auditor) addMember(id fabric.MemberID) *member {
	m := &member{Peer: Peer{ID: id}, suspectedAt: map[Verdict]time.Duration{}, exchange: exchange{budget: maxBudget}}
	if i := slices.IndexFunc(a.cfg.Evidence, func(e *Evidence) bool { return e.Key.Member == id }); i >= 0 {
		m.evidence = a.cfg.Evidence[i]
	}
	a.members = append(a.members, m)
	return m
}

func (a *Auditor) member(id fabric.MemberID) *member {
	if i := slices.IndexFunc(a.members, func(m *member) bool { return m.ID == id }); i >= 0 {
		return a.members[i]
	}
	return nil
}

func (a *Auditor) peers() []*member { return a.members[1:] }

// Step takes what happened, and returns what is to be done. It modifies nothing of in.
func (a *Auditor) Step(in *Input) Output {
	elapsed := in.Now - a.now
	a.now, a.voters, a.out = in.Now, in.Voters, Output{Next: in.Now + idleStep}
	a.updatePeers(in.Peers)
	for i := range in.Facts {
		a.handleFact(&in.Facts[i])
	}
	if s := a.builder.sign(a.now, a.cfg.Signer); s != nil {
		a.keyLogs[0].add(s)
		a.send(&Message{Statements: []*Statement{s}}, a.peers()...)
	}
	if len(a.builder.unsigned) > 0 {
		a.stepBy(a.builder.signAt)
	}
	for _, p := range a.peers() {
		p.exchange.budget = min(p.exchange.budget+elapsed, maxBudget)
	}
	for i := range in.Packets {
		a.handlePacket(&in.Packets[i])
	}
	a.summarize(in.CannotVote)
	for _, p := range a.peers() {
		a.compare(p)
		a.checkObligations(p)
		a.updateQuarantine(p)
	}
	return a.out
}

func (a *Auditor) stepBy(t time.Duration) { a.out.Next = min(a.out.Next, t) }

func (a *Auditor) updatePeers(peers []Peer) {
	for _, p := range peers {
		m := a.member(p.ID)
		if m == nil {
			m = a.addMember(p.ID)
		}
		if m.Incarnation != 0 && p.Incarnation != m.Incarnation { // nobody signs for a process that has ended
			m.obligations, m.summary, m.exchange = obligations{}, summary{}, exchange{budget: m.exchange.budget}
		}
		if p.LastReceived > m.LastReceived {
			m.obligations.activeTime += min(p.LastReceived-m.LastReceived, idleStep)
			before := m.summary.key()
			if m.summary.parse(p.Summary); before != 0 && m.summary.key() != before {
				a.suspect(m, TwoProcesses, "has another key without a restart: its disk may have been copied")
			}
		}
		m.Peer, m.listedAt = p, a.now
	}
	a.members = slices.DeleteFunc(a.members, func(m *member) bool { return m != a.self && a.now-m.listedAt > forgetAfter })
	a.keyLogs = slices.DeleteFunc(a.keyLogs, func(b *keyLog) bool { return a.member(b.key.Member) == nil })
}

func (a *Auditor) send(m *Message, to ...*member) {
	body := m.Bytes()
	for _, p := range to {
		if p.Signs && p.Reachable {
			a.out.Packets = append(a.out.Packets, Packet{Peer: p.ID, Body: body})
		}
	}
}

func (a *Auditor) report(m *member, v Verdict, format string, args ...any) {
	a.out.Findings = append(a.out.Findings, Finding{Member: m.ID, Verdict: v, Text: fmt.Sprintf("member %s ", m.ID) + fmt.Sprintf(format, args...)})
}

func (a *Auditor) suspect(m *member, v Verdict, format string, args ...any) {
	if at, ever := m.suspectedAt[v]; m.evidence == nil && (!ever || a.now-at >= suspicionInterval) {
		m.suspectedAt[v] = a.now
		a.report(m, v, format, args...)
	}
}

// isMajority reports whether f holds for a majority of each half of the configuration. f is given nil for who is not known.
func (a *Auditor) isMajority(f func(*member) bool) bool {
	for _, half := range a.voters {
		n := 0
		for _, id := range half {
			if f(a.member(id)) {
				n++
			}
		}
		if len(half) > 0 && n <= len(half)/2 {
			return false
		}
	}
	return len(a.voters[0]) > 0
}

// updateQuarantine decides whether a peer is held: while a majority that is here can do without it, and says so.
func (a *Auditor) updateQuarantine(p *member) {
	if p.evidence == nil || !a.cfg.Quarantine || p.listedAt != a.now {
		return
	}
	a.stepBy(a.now + busyStep)
	held := a.isMajority(func(v *member) bool {
		return v != nil && v.evidence == nil && v.summary.quarantine && slices.Contains(v.summary.exposed, p.ID) &&
			(v == a.self || v.Reachable && a.now-v.LastReceived < quarantineSupportTimeout)
	})
	switch {
	case held && !p.quarantined:
		a.report(p, Quarantined, "is held: it neither leads nor votes")
	case !held && p.quarantined:
		a.report(p, Released, "is not held any more: there is no majority without it")
	}
	if p.quarantined = held; held {
		a.out.Quarantined = append(a.out.Quarantined, p.ID)
	}
}
