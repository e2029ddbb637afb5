package byzantine

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

const (
	// SendInterval is how often the caller must call Send without messages once the attack has
	// begun.
	SendInterval = 20 * time.Millisecond
	// maxOld bounds the statements that are kept for replay.
	maxOld = 4

	// Env is the environment variable that selects the attack of a real process. The attack begins
	// on SIGUSR1. In the log entries sent to the deceived follower, the text Original is replaced
	// with Forged, which has the same length.
	Env      = "RAFTDV_ATTACK"
	Original = "what was written"
	Forged   = "the forged value"

	// IntervalEnv is the environment variable that sets Member.Interval for a real process.
	IntervalEnv = "RAFTDV_ATTACK_INTERVAL"
)

// A Member is a Byzantine member. It behaves honestly until Begin is called.
type Member struct {
	// Interval is the time between two attempts to cause an election. It is at least SendInterval.
	Interval time.Duration

	attack *Attack
	self   fabric.MemberID
	change func([]byte) []byte

	peers []fabric.MemberID // sorted by ID
	// leader, term and index are the leader, its term and this member's last log index when the attack
	// began. The attacks that cause elections keep leader and term up to date.
	leader fabric.MemberID
	term   uint64
	index  uint64
	begun  bool
	forks  bool // the victim has been sent altered entries
	sends  int  // calls of Send since the attack began
	ticks  int  // those without messages, if the attack causes elections

	// forVictim holds the entries that the last call of Send has returned for the victim. originals holds
	// the true data of the entries that were altered and that the auditors have not seen yet.
	forVictim map[*raftpb.Entry]bool
	originals map[uint64][]byte
	injected  []*raftpb.Message

	// The attacker has two signers and two auditors. Index 1 is used toward the deceived follower
	// (the victim), and index 0 toward all other peers.
	signers   [2]*audit.Signer
	auditors  [2]*audit.Auditor
	newSigner func(fabric.MemberID) *audit.Signer
	old       []*audit.Statement
	forged    *audit.Evidence
	delayed   []delayed
}

type delayed struct {
	audit.Packet
	until time.Duration
}

// New returns a Member that runs the attack a. change returns the forged data of an entry, and must
// not modify its argument.
func New(a *Attack, self fabric.MemberID, change func([]byte) []byte) *Member {
	return &Member{
		attack:    a,
		self:      self,
		change:    change,
		forVictim: map[*raftpb.Entry]bool{},
		originals: map[uint64][]byte{},
	}
}

// SetSigner must be called before the first Step. newSigner creates an additional key for any
// member ID, using this member's certificate.
func (l *Member) SetSigner(s *audit.Signer, newSigner func(fabric.MemberID) *audit.Signer) {
	l.newSigner = newSigner
	l.signers = [2]*audit.Signer{s, s}
	if l.attack.twoKeys {
		l.signers[1] = newSigner(l.self)
	}

	for i, s := range l.signers {
		l.auditors[i] = audit.New(audit.Config{Signer: s})
	}
}

// Begin starts the attack. It does nothing unless the member knows at least two peers.
func (l *Member) Begin() {
	l.begun = len(l.peers) >= 2
}

// Send returns the messages to send in place of raft's messages msgs, and the messages that the caller
// must pass to the member's own raft.
func (l *Member) Send(msgs []*raftpb.Message) (send, inject []*raftpb.Message) {
	clear(l.forVictim)
	msgs = slices.Clone(msgs)

	if !l.begun {
		l.observe(msgs)
		if l.attack.twoKeys {
			msgs = otherEntries(l, msgs) // The victim knows only the second key.
		}
		return msgs, nil
	}

	if l.attack.raft != nil {
		msgs = l.attack.raft(l, msgs)
		l.sends++
	}
	inject = l.injected
	l.injected = nil
	return msgs, inject
}

// observe learns the leader, the term, the end of the log and the peers from raft's messages.
func (l *Member) observe(msgs []*raftpb.Message) {
	for _, m := range msgs {
		to := fabric.MemberID(m.GetTo())
		switch {
		case to == 0:
			continue
		case m.GetType() == raftpb.MsgApp:
			l.leader = l.self
		case m.GetType() == raftpb.MsgAppResp && !m.GetReject() && m.GetIndex() > 0:
			l.leader = to
		default:
			continue
		}

		l.term = m.GetTerm()
		l.index = max(l.index, m.GetIndex()+uint64(len(m.Entries)))
		l.meet(to)
	}
}

func (l *Member) meet(id fabric.MemberID) {
	if i, known := slices.BinarySearch(l.peers, id); !known {
		l.peers = slices.Insert(l.peers, i, id)
	}
}

// victim returns the follower that is deceived, or 0 if none is known yet.
func (l *Member) victim() fabric.MemberID {
	for _, id := range l.peers {
		if !l.attack.AsFollower || id != l.leader {
			return id
		}
	}
	return 0
}

// FalseEnd returns the entry that the attacker claims to have stored last, or nil if it tells the truth.
func (l *Member) FalseEnd() *raftpb.Entry {
	if !l.begun || l.attack.Step != ReadWhileBehind {
		return nil
	}
	return &raftpb.Entry{Term: new(l.term), Index: new(l.index), Data: []byte(falseEndData)}
}

// falseEndData marks the entries that FalseEnd returns.
const falseEndData = "false end of the log"

// isFalseEnd reports whether e came from FalseEnd. The attacker keeps such entries from its auditors, whose
// digests would reveal a fork.
func isFalseEnd(e audit.Entry) bool { return string(e.GetData()) == falseEndData }

// Receive may modify a message that is about to be passed to the member's raft.
func (l *Member) Receive(m *raftpb.Message) {
	if l.begun && l.attack.proposal != nil && m.GetType() == raftpb.MsgProp {
		l.attack.proposal(l, m)
	}
}

// SignEntries takes the place of audit.Signer.SignEntries for the messages that Send has just returned.
func (l *Member) SignEntries(term uint64, entries []*raftpb.Entry) []byte {
	switch {
	case !l.forVictim[entries[0]]:
		return l.signers[0].SignEntries(term, entries)
	case l.attack.unsigned:
		return nil
	}
	return l.signers[1].SignEntries(term, entries)
}

func (l *Member) isAppendToVictim(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgApp && fabric.MemberID(m.GetTo()) == l.victim()
}

// copyForVictim returns the victim's version of the append m, whose entries are shared with raft's log.
func (l *Member) copyForVictim(m *raftpb.Message) *raftpb.Message {
	m = proto.CloneOf(m)
	for _, e := range m.Entries {
		if l.begun && l.newSigner != nil {
			l.originals[e.GetIndex()] = e.Data
			l.forks = true
		}
		e.Data = l.alter(e.GetIndex(), e.Data)
		l.forVictim[e] = true
	}
	return m
}

// alter returns the victim's version of an entry's data. Entries from before the attack stay intact.
func (l *Member) alter(index uint64, data []byte) []byte {
	if !l.begun || index <= l.index || len(data) == 0 {
		return data
	}
	return l.change(data)
}

func (l *Member) forge(kind raftpb.MessageType, term uint64, to []fabric.MemberID) (msgs []*raftpb.Message) {
	for _, id := range to {
		msgs = append(msgs, &raftpb.Message{Type: &kind, From: new(uint64(l.self)), To: new(uint64(id)), Term: &term})
	}
	return msgs
}

// Step takes the place of audit.Auditor.Step. It steps both of the attacker's auditors, and sends
// the packets of one to the victim and those of the other to the remaining peers.
func (l *Member) Step(in *audit.Input) (out audit.Output) {
	if !l.begun {
		l.peers = nil // A member that has been removed must not become the victim.
	}
	for _, p := range in.Peers {
		l.meet(p.ID)
	}
	requests := l.requests(in.Packets)
	facts := l.trueFacts(in.Facts)
	entries := slices.DeleteFunc(slices.Clone(in.Entries), isFalseEnd)

	// The victim's auditor runs first, so that the other one's summary ends up in the row.
	for i, a := range slices.Backward(l.auditors[:]) {
		victim := i == 1
		own := *in
		own.Packets = requests
		own.Facts = facts
		own.Entries = entries
		if l.begun && l.attack.facts != nil {
			own.Facts = l.attack.facts(l, slices.Clone(facts), victim)
		}
		if victim {
			own.Entries = l.victimsLog(entries)
		}

		said := a.Step(&own)
		out.Summary = said.Summary
		out.Next = min(said.Next, in.Now+audit.SignInterval)
		for _, p := range said.Packets {
			toVictim := l.begun && p.Peer == l.victim()
			if toVictim == victim {
				l.enqueue(in.Now, p, victim)
			}
		}
	}

	for len(l.delayed) > 0 && l.delayed[0].until <= in.Now {
		out.Packets = append(out.Packets, l.delayed[0].Packet)
		l.delayed = l.delayed[1:]
	}
	return out
}

// trueFacts undoes the forgeries in facts, which describe the entries as they were sent.
func (l *Member) trueFacts(facts []audit.Fact) []audit.Fact {
	facts = slices.Clone(facts)
	for i, f := range facts {
		if data, altered := l.originals[f.Number]; altered && f.Kind == audit.Log {
			facts[i].Data = data
			delete(l.originals, f.Number)
		}
	}
	return facts
}

// victimsLog returns the entries as the victim has got them. The attacker thereby agrees with each
// follower when that compares logs with it.
func (l *Member) victimsLog(entries []audit.Entry) []audit.Entry {
	entries = slices.Clone(entries)
	for i, e := range entries {
		if l.forks && e.Sender == l.self {
			entries[i].Entry = audit.WithoutReceipt(e.Entry)
			entries[i].Data = l.alter(e.GetIndex(), e.Data)
		}
	}
	return entries
}

// isRequest reports whether m asks for an answer.
func isRequest(m *audit.Message) bool {
	return len(m.Request) > 0 || m.LogQuery != nil || m.WantsLeaderKey
}

// requests returns the packets that contain a request. The auditors see no other packets, because a
// Byzantine member does not forward statements or evidence.
func (l *Member) requests(packets []audit.Packet) (requests []audit.Packet) {
	for _, p := range packets {
		m, err := audit.ParseMessage(p.Body)
		if err != nil {
			continue
		}

		// Keep the first few statements for the replay attack.
		keep := min(len(m.Statements), maxOld-len(l.old))
		l.old = append(l.old, m.Statements[:keep]...)

		if isRequest(&m) {
			requests = append(requests, p)
		}
	}
	return requests
}

// enqueue applies the attack to an outgoing packet and queues the result. It drops requests.
func (l *Member) enqueue(now time.Duration, p audit.Packet, victim bool) {
	m, err := audit.ParseMessage(p.Body)
	if err != nil || isRequest(&m) {
		return
	}
	if m.LeaderKey != nil && p.Peer == l.victim() {
		m.LeaderKey = l.signers[1].Key
	}

	until := now
	if l.begun {
		until += l.attack.delay
		if l.attack.message != nil {
			l.attack.message(l, &m, victim)
		}
	}

	p.Body = m.Bytes()
	if len(p.Body) > 0 {
		l.delayed = append(l.delayed, delayed{Packet: p, until: until})
	}
}
