package byzantine

import (
	"slices"
	"time"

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
	// with Forged.
	Env      = "RAFTDV_ATTACK"
	Original = "what was written"
	Forged   = "what a liar sent"
)

// A Member is a Byzantine member. It behaves honestly until Begin is called.
type Member struct {
	attack *Attack
	self   fabric.MemberID
	change func([]byte) []byte

	peers []fabric.MemberID // sorted by ID
	// term and index are the member's term as leader and its last log index when the attack began.
	term  uint64
	index uint64
	begun bool
	sends int // calls of Send since the attack began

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
	return &Member{attack: a, self: self, change: change}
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

// Begin starts the attack. It does nothing unless the member has been the leader of at least two
// followers.
func (l *Member) Begin() {
	l.begun = len(l.peers) >= 2
}

// Send returns the messages to send in place of raft's messages msgs.
func (l *Member) Send(msgs []*raftpb.Message) []*raftpb.Message {
	if l.begun {
		if l.attack.raft != nil {
			msgs = l.attack.raft(l, slices.Clone(msgs))
			l.sends++
		}
		return msgs
	}

	// Until the attack begins, learn the term, the end of the log and the followers.
	for _, m := range msgs {
		if m.GetType() != raftpb.MsgApp || m.GetTo() == 0 {
			continue
		}

		l.term = m.GetTerm()
		l.index = max(l.index, m.GetIndex()+uint64(len(m.Entries)))
		if i, known := slices.BinarySearch(l.peers, fabric.MemberID(m.GetTo())); !known {
			l.peers = slices.Insert(l.peers, i, fabric.MemberID(m.GetTo()))
		}
	}
	return msgs
}

// alter returns the victim's version of an entry's data. Entries from before the attack stay intact.
func (l *Member) alter(index uint64, data []byte) []byte {
	if index <= l.index || len(data) == 0 {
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
	requests := l.requests(in.Packets)

	// The victim's auditor runs first, so that the other one's summary ends up in the row.
	for i, a := range slices.Backward(l.auditors[:]) {
		victim := i == 1
		own := *in
		own.Packets = requests
		if l.begun && l.attack.facts != nil {
			own.Facts = l.attack.facts(l, slices.Clone(in.Facts), victim)
		}

		said := a.Step(&own)
		out.Summary = said.Summary
		out.Next = min(said.Next, in.Now+audit.SignInterval)
		for _, p := range said.Packets {
			toVictim := l.begun && p.Peer == l.peers[0]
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

		if len(m.Request) > 0 {
			requests = append(requests, p)
		}
	}
	return requests
}

// enqueue applies the attack to an outgoing packet and queues the result. It drops requests.
func (l *Member) enqueue(now time.Duration, p audit.Packet, victim bool) {
	m, err := audit.ParseMessage(p.Body)
	if err != nil || len(m.Request) > 0 {
		return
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
