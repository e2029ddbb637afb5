package byzantine

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// An Attack is a Byzantine behavior of a leader. The victim is the peer with the lowest ID, and the
// witness is the peer with the next ID.
type Attack struct {
	Name  string `json:"name"`
	About string `json:"about"`
	// Want is the verdict that the honest members should reach on the attacker. If it is
	// audit.Exposed, all of them must reach it. Any other verdict must be reached by at least one.
	// If Want is empty, no finding is expected.
	Want audit.Verdict `json:"want"`

	// raft rewrites the outgoing raft messages.
	raft func(l *Member, msgs []*raftpb.Message) []*raftpb.Message
	// facts rewrites the actions that the attacker signs. The attacker runs two auditors, and
	// victim is true for the one whose statements go to the victim.
	facts func(l *Member, facts []audit.Fact, victim bool) []audit.Fact
	// message modifies an outgoing audit message.
	message func(l *Member, m *audit.Message, victim bool)
	twoKeys bool
	delay   time.Duration // delay of all audit messages
}

// AltersRaftMessages reports whether the attack changes raft messages, and so also applies to stock
// etcd.
func (a *Attack) AltersRaftMessages() bool { return a.raft != nil }

// Attacks lists all attacks.
var Attacks = []Attack{
	{
		Name:  "two-logs",
		About: "sends different entries to one follower and signs both logs",
		Want:  audit.Exposed,
		raft:  otherEntries,
		facts: otherLog,
	},
	{
		Name:    "two-logs-apart",
		About:   "sends two logs and signs them in statements with different numbers",
		Want:    audit.Exposed,
		raft:    otherEntries,
		facts:   otherLog,
		message: renumber,
	},
	{
		Name:  "two-logs-one-claim",
		About: "sends two logs and signs only one",
		Want:  audit.Mismatch,
		raft:  otherEntries,
	},
	{
		Name:    "two-logs-no-claim",
		About:   "sends two logs and withholds all statements from the victim",
		Want:    audit.Mismatch,
		raft:    otherEntries,
		message: notToVictim,
	},
	{
		Name:    "two-logs-two-keys",
		About:   "sends two logs and signs each with a different key",
		Want:    audit.TwoProcesses,
		raft:    otherEntries,
		facts:   otherLog,
		message: showKey,
		twoKeys: true,
	},
	{
		Name:  "two-votes",
		About: "makes two followers campaign and votes for both",
		Want:  audit.Exposed,
		raft:  twoCandidates,
		facts: oneVoteEach,
	},
	{
		Name:  "unsigned-vote",
		About: "votes for two candidates and signs neither vote",
		Want:  audit.Missing,
		raft:  twoCandidates,
		facts: dropFacts,
	},
	{
		Name:  "unelected",
		About: "leads a new term without asking for votes",
		Want:  audit.Unelected,
		raft:  usurp,
	},
	{
		Name:  "two-endorsements",
		About: "signs two endorsements for one attempt",
		Want:  audit.Exposed,
		facts: equivocate(audit.Endorsement),
	},
	{
		Name:  "two-orders",
		About: "signs two versions of an agreed frame",
		Want:  audit.Exposed,
		facts: equivocate(audit.Frames),
	},
	{
		Name:  "silent",
		About: "signs nothing",
		Want:  audit.Missing,
		facts: dropFacts,
	},
	{
		Name:  "late",
		About: "signs 5 s late",
		Want:  audit.Missing,
		delay: 5 * time.Second,
	},
	{
		Name:    "one-sided",
		About:   "withholds truthful statements from one follower",
		message: notToVictim,
	},
	{
		Name:    "replay",
		About:   "replays old statements, including those of other members",
		message: replay,
	},
	{
		Name:    "frame-up",
		About:   "forges a key and evidence in another member's name",
		Want:    audit.Unproven,
		message: frameUp,
	},
}

// Find returns the attack with the given name.
func Find(name string) (*Attack, error) {
	var names []string
	for i := range Attacks {
		if Attacks[i].Name == name {
			return &Attacks[i], nil
		}
		names = append(names, Attacks[i].Name)
	}
	return nil, fmt.Errorf("attack %q is unknown: use one of %s", name, strings.Join(names, ", "))
}

// otherEntries alters the entries that go to the victim.
func otherEntries(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
	for i, m := range msgs {
		if m.GetType() != raftpb.MsgApp || m.GetTo() != uint64(l.peers[0]) {
			continue
		}

		// The entries are shared with raft's log and the other messages, so they are copied.
		var entries []*raftpb.Entry
		for _, e := range m.Entries {
			data := l.alter(e.GetIndex(), e.Data)
			entries = append(entries, &raftpb.Entry{Type: e.Type, Term: e.Term, Index: e.Index, Data: data})
		}
		msgs[i] = &raftpb.Message{
			Type:    m.Type,
			From:    m.From,
			To:      m.To,
			Term:    m.Term,
			LogTerm: m.LogTerm,
			Index:   m.Index,
			Commit:  m.Commit,
			Entries: entries,
		}
	}
	return msgs
}

// otherLog signs the altered entries for the victim.
func otherLog(l *Member, facts []audit.Fact, victim bool) []audit.Fact {
	for i := range facts {
		if f := &facts[i]; victim && f.Kind == audit.Log {
			f.Data = l.alter(f.Number, f.Data)
		}
	}
	return facts
}

// twoCandidates makes two followers campaign and votes for both. It repeats the votes because a
// candidate may not be ready for the first one.
func twoCandidates(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
	const votes = 8
	if l.sends > votes {
		return msgs
	}

	// The attacker's own raft would reject one of the two.
	msgs = slices.DeleteFunc(msgs, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgVoteResp })
	if l.sends == 0 {
		msgs = append(msgs, l.forge(raftpb.MsgTimeoutNow, l.term, l.peers[:2])...)
	}
	return append(msgs, l.forge(raftpb.MsgVoteResp, l.term+1, l.peers[:2])...)
}

// oneVoteEach signs the vote for the victim only toward the victim, and the other vote toward the rest.
func oneVoteEach(l *Member, facts []audit.Fact, victim bool) []audit.Fact {
	return slices.DeleteFunc(facts, func(f audit.Fact) bool {
		forVictim := f.Choice == l.peers[0]
		return f.Kind == audit.Vote && f.Term == l.term+1 && forVictim != victim
	})
}

// usurp drops all raft messages and sends heartbeats for the next term instead.
func usurp(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
	if len(msgs) > 0 {
		return nil
	}
	return l.forge(raftpb.MsgHeartbeat, l.term+1, l.peers)
}

func dropFacts(*Member, []audit.Fact, bool) []audit.Fact { return nil }

// equivocate signs an invented fact of the given kind, of which the victim gets another version.
func equivocate(kind audit.Kind) func(*Member, []audit.Fact, bool) []audit.Fact {
	return func(l *Member, facts []audit.Fact, victim bool) []audit.Fact {
		id := l.peers[1]
		if victim {
			id = l.peers[0]
		}

		const unusedTerm = 1 << 20
		f := audit.Fact{Kind: kind, Member: l.self, Term: unusedTerm, Number: 1, Data: []byte(id.String())}
		if kind == audit.Endorsement {
			f.Term = l.term
			f.Choice = id
		}
		return append(facts, f)
	}
}

// renumber gives odd numbers to the victim's statements and even numbers to those for the other
// members.
func renumber(l *Member, m *audit.Message, victim bool) {
	for i, s := range m.Statements {
		number := 2 * s.Number
		if victim {
			number++
		}

		if c := s.Claims[len(s.Claims)-1]; c.Kind == audit.Log && c.Last > l.index {
			m.Statements[i] = l.signers[0].Sign(number, s.Claims...)
		}
	}
}

func notToVictim(_ *Member, m *audit.Message, victim bool) {
	if victim {
		m.Statements = nil
	}
}

func showKey(l *Member, m *audit.Message, victim bool) {
	if victim {
		m.Key = l.signers[1].Key
	}
}

func replay(l *Member, m *audit.Message, _ bool) {
	m.Statements = append(m.Statements, l.old...)
}

// frameUp accuses the victim with two votes under a key that the attacker created in its name.
func frameUp(l *Member, m *audit.Message, _ bool) {
	if l.forged == nil {
		s := l.newSigner(l.peers[0])
		vote := func(number uint64, id fabric.MemberID) *audit.Statement {
			return s.Sign(number, audit.Claim{Kind: audit.Vote, Term: l.term + 1, Choice: id})
		}
		l.forged = &audit.Evidence{Key: s.Key, A: vote(1, l.self), B: vote(2, l.peers[1])}
	}

	// Attach the forged evidence to only one in eight statements, to stay within the receiver's
	// rate limit.
	if e := l.forged; m.Key == nil && len(m.Statements) > 0 && m.Statements[0].Number%8 == 0 {
		m.Key = e.Key
		m.Statements = append(m.Statements, e.A, e.B)
		m.Evidence = e
	}
}
