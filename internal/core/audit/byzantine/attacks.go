package byzantine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// An Attack is a Byzantine behavior of one member, which is the leader unless AsFollower is set. The
// victim is the honest follower with the lowest ID, and the witness is the one with the next ID.
type Attack struct {
	Name  string `json:"name"`
	About string `json:"about"`
	// Want is the verdict that the honest members should reach on the attacker by default. If it is
	// audit.Exposed, all of them must reach it. Any other verdict must be reached by at least one.
	// If Want is empty, no finding is expected.
	Want audit.Verdict `json:"want"`
	// WantStrict takes the place of Want in strict mode, unless it is empty.
	WantStrict audit.Verdict `json:"want_strict,omitempty"`
	// Prevented is true if the attack must not change what an honest member stores. PreventedStrict says
	// the same for strict mode only.
	Prevented       bool `json:"prevented,omitempty"`
	PreventedStrict bool `json:"prevented_strict,omitempty"`
	// Harms is true if the attack must harm an honest member unless it is prevented. Without a verdict,
	// nothing else shows that it has taken place.
	Harms bool `json:"harms,omitempty"`

	// The following fields tell the caller what it must arrange.

	AsFollower bool `json:"-"`
	// Step is what the caller must do in addition.
	Step Step `json:"-"`
	// Flag is a flag of etcd-dv with which the attacker runs, and that keeps it from signing.
	Flag string `json:"-"`
	// IgnoresRollbacks is true if the attacker runs without the detection of rollbacks.
	IgnoresRollbacks bool `json:"-"`
	// NeedsEtcd is true if the attack cannot be simulated.
	NeedsEtcd bool `json:"-"`

	// raft rewrites the outgoing raft messages, and proposal rewrites a proposal that a peer has forwarded.
	raft     func(l *Member, msgs []*raftpb.Message) []*raftpb.Message
	proposal func(l *Member, m *raftpb.Message)
	// facts rewrites the actions that the attacker signs. The attacker runs two auditors, and
	// victim is true for the one whose statements go to the victim.
	facts func(l *Member, facts []audit.Fact, victim bool) []audit.Fact
	// message modifies an outgoing audit message.
	message func(l *Member, m *audit.Message, victim bool)
	// unsigned is true if the attacker does not sign forged entries for a victim in strict mode.
	unsigned bool
	twoKeys  bool
	delay    time.Duration // delay of all audit messages
}

// A Step is a part of an attack that needs more than the attacker's messages.
type Step int

const (
	NoStep Step = iota
	// HandOver transfers the leadership to the witness and back after the first write.
	HandOver
	// Restart restarts the attacker after the first write.
	Restart
	// DisownKey makes and undoes two member changes before the attack, and restarts the attacker. Its new key
	// can then be attributed to no member.
	DisownKey
	// WriteThroughWitness makes the client write through an honest follower instead of the attacker.
	WriteThroughWitness
	// PostAsStranger posts an append to the victim under the ID Stranger.
	PostAsStranger
	// PostAsVictim does the same under the victim's own ID.
	PostAsVictim
	// DialAsVictim dials the witness in the victim's name while the victim is down.
	DialAsVictim
	// ReadWhileBehind makes the victim fall behind, and reads from it. The attacker's transport must be
	// told the result of Member.FalseEnd.
	ReadWhileBehind
	// FlipBit inverts a bit of a value in the attacker's database file. SkipWrite does the same, and then
	// commits a transaction that compares the value, so that the attacker skips a write.
	FlipBit
	SkipWrite
)

// Stranger is an ID that belongs to no member.
const Stranger fabric.MemberID = 0xabc

// These verdicts belong to the check of the data. The auditor never reaches them.
const (
	Damaged  audit.Verdict = "damaged"
	Diverged audit.Verdict = "diverged"
)

// AppliesToStock reports whether the attack can be made on a cluster of stock etcd, because it does more
// than falsify the audit.
func (a *Attack) AppliesToStock() bool {
	if a.Step == DialAsVictim {
		return false // Stock etcd has no handshake.
	}
	return a.Flag == "" && (a.raft != nil || a.proposal != nil || a.Step != NoStep)
}

// Expectation returns the verdict that is expected in the given mode, and whether the attack is prevented.
func (a *Attack) Expectation(strict bool) (want audit.Verdict, prevented bool) {
	switch {
	case !strict:
		return a.Want, a.Prevented
	case a.Flag != "":
		return "", true // The attacker cannot become the leader.
	}
	return cmp.Or(a.WantStrict, a.Want), a.Prevented || a.PreventedStrict
}

// Attacks lists the attacks that have an expected verdict.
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
		Name:       "two-logs-one-claim",
		About:      "sends two logs and claims only one in its statements",
		Want:       audit.Fork,
		WantStrict: audit.Exposed,
		raft:       otherEntries,
	},
	{
		Name:       "two-logs-no-claim",
		About:      "sends two logs and withholds all statements from the victim",
		Want:       audit.Fork,
		WantStrict: audit.Exposed,
		raft:       otherEntries,
		message:    notToVictim,
	},
	{
		Name:       "two-logs-two-keys",
		About:      "sends two logs and signs each with a different key",
		Want:       audit.Fork,
		WantStrict: audit.Exposed,
		raft:       otherEntries,
		facts:      otherLog,
		message:    showKey,
		twoKeys:    true,
	},
	{
		Name:       "disowned",
		About:      "sends two logs after member changes that make its key unattributable",
		Want:       audit.Fork,
		WantStrict: audit.ExposedCertificate,
		Step:       DisownKey,
		NeedsEtcd:  true,
		raft:       otherEntries,
		facts:      otherLog,
	},
	{
		Name:            "unsigned",
		About:           "sends two logs and signs nothing that could betray it",
		Want:            audit.Fork,
		WantStrict:      audit.Unsigned,
		PreventedStrict: true,
		raft:            otherEntries,
		facts:           dropEntries,
		unsigned:        true,
	},
	{
		Name:       "handover",
		About:      "sends two logs without statements, passes the leadership on and takes it back",
		Want:       audit.Fork,
		WantStrict: audit.Exposed,
		Step:       HandOver,
		raft:       otherEntries,
		facts:      dropEntries,
	},
	{
		Name:       "restart",
		About:      "sends two logs without statements, and restarts",
		Want:       audit.Fork,
		WantStrict: audit.Exposed,
		Step:       Restart,
		raft:       otherEntries,
		facts:      dropEntries,
	},
	{
		Name:      "audit-off",
		About:     "sends two logs with its audit switched off",
		Want:      audit.Fork,
		Flag:      "--dv-audit=off",
		NeedsEtcd: true,
		raft:      otherEntries,
	},
	{
		Name:      "stock",
		About:     "sends two logs as stock etcd",
		Want:      audit.Fork,
		Flag:      "--dv-mode=off",
		NeedsEtcd: true,
		raft:      otherEntries,
	},
	{
		Name:       "earlier-term",
		About:      "claims the next term, and passes on a forged entry of its previous one",
		Want:       audit.Fork,
		WantStrict: audit.Mismatch,
		raft:       fromNextTerm,
	},
	{
		Name:  "alone",
		About: "acknowledges writes without replicating them",
		Want:  audit.Fork,
		raft:  acknowledgeAlone,
	},
	{
		Name:       "one-blank",
		About:      "empties a single entry for one follower",
		Want:       audit.Fork,
		WantStrict: audit.Exposed,
		raft:       blankOneEntry,
	},
	{
		Name:      "forwarded",
		About:     "alters the writes that a follower forwards",
		Want:      audit.Altered,
		Step:      WriteThroughWitness,
		NeedsEtcd: true,
		proposal:  alterProposal,
	},
	{
		Name:      "commit",
		About:     "sets a high bit of the commit index in its heartbeats",
		Want:      audit.FalseCommit,
		Prevented: true,
		NeedsEtcd: true,
		raft:      falseCommit,
	},
	{
		Name:             "false-commit-new-term",
		About:            "claims a new term with such an index, and ignores queries about rollbacks",
		Harms:            true,
		IgnoresRollbacks: true,
		NeedsEtcd:        true,
		raft:             usurpWithFalseCommit,
	},
	{
		Name:       "impostor",
		About:      "is a follower, and sends another follower an entry in the leader's term",
		Want:       audit.Impostor,
		Prevented:  true,
		AsFollower: true,
		raft:       impersonate,
	},
	{
		Name:       "stranger",
		About:      "is a follower, and posts such an entry under an ID that no member has",
		Want:       audit.Impostor,
		Prevented:  true,
		AsFollower: true,
		Step:       PostAsStranger,
		NeedsEtcd:  true,
	},
	{
		Name:       "own-id",
		About:      "is a follower, and posts such an entry under the receiver's own ID",
		Prevented:  true,
		AsFollower: true,
		Step:       PostAsVictim,
		NeedsEtcd:  true,
	},
	{
		Name:       "unproven-hello",
		About:      "is a follower, and announces in another's name that it has no features",
		Prevented:  true,
		AsFollower: true,
		Step:       DialAsVictim,
		NeedsEtcd:  true,
	},
	{
		Name:             "stale-quorum-read",
		About:            "is a follower, and understates its log when another follower reads",
		PreventedStrict:  true,
		Harms:            true,
		AsFollower:       true,
		Step:             ReadWhileBehind,
		IgnoresRollbacks: true, // Its transport would otherwise take the lie for a rollback.
		NeedsEtcd:        true,
	},
	{
		Name:       "junk",
		About:      "is a follower, and proposes an entry that is no request",
		Want:       audit.BadProposal,
		Prevented:  true,
		AsFollower: true,
		NeedsEtcd:  true,
		raft:       propose(raftpb.EntryNormal, []byte("junk")),
	},
	{
		Name:       "conf-change-v2",
		About:      "is a follower, and proposes a kind of entry that etcd cannot apply",
		Want:       audit.BadProposal,
		Prevented:  true,
		AsFollower: true,
		NeedsEtcd:  true,
		raft:       propose(raftpb.EntryConfChangeV2, addLearner()),
	},
	{
		Name:       "endless-campaigns",
		About:      "is a follower, and forces a campaign against every leader",
		Prevented:  true,
		AsFollower: true,
		NeedsEtcd:  true,
		raft:       provoke(forceCampaign),
	},
	{
		Name:      "bit-flip",
		About:     "has a flipped bit in a value on its disk",
		Want:      Damaged,
		Step:      FlipBit,
		NeedsEtcd: true,
	},
	{
		Name:       "skipped-write",
		About:      "is a follower, and skips a write because of such a bit",
		Want:       Diverged,
		AsFollower: true,
		Step:       SkipWrite,
		NeedsEtcd:  true,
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
		About: "signs 15 s late",
		Want:  audit.Missing,
		delay: 15 * time.Second,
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
	for _, a := range slices.Concat(Attacks, disruptions) {
		if a.Name == name {
			return &a, nil
		}
		names = append(names, a.Name)
	}
	return nil, fmt.Errorf("attack %q is unknown: use one of %s", name, strings.Join(names, ", "))
}

// otherEntries alters the entries that go to the victim.
func otherEntries(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
	for i, m := range msgs {
		if l.isAppendToVictim(m) {
			msgs[i] = l.copyForVictim(m)
		}
	}
	return msgs
}

// fromNextTerm alters the entries that go to the victim, and sends them as the leader of the next term.
// The victim's answer deposes the attacker, so it waits for entries that the witness gets too.
func fromNextTerm(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
	for i, m := range msgs {
		hasNew := len(m.Entries) > 0 && m.GetIndex() >= l.index && m.GetTerm() == l.term
		if hasNew && l.isAppendToVictim(m) {
			msgs[i] = l.copyForVictim(m)
			msgs[i].Term = new(l.term + 1)
		}
	}
	return msgs
}

// acknowledgeAlone drops the messages of the attacker's term, and answers its appends in the followers' names.
func acknowledgeAlone(l *Member, msgs []*raftpb.Message) (out []*raftpb.Message) {
	for _, m := range msgs {
		switch {
		case m.GetTerm() != l.term:
			out = append(out, m)
		case m.GetType() == raftpb.MsgApp && len(m.Entries) > 0:
			l.injected = append(l.injected, &raftpb.Message{
				Type:  raftpb.MsgAppResp.Enum(),
				From:  m.To,
				To:    m.From,
				Term:  m.Term,
				Index: m.Entries[len(m.Entries)-1].Index,
			})
		}
	}
	return out
}

// blankOneEntry empties the victim's copy of the third entry after the start of the attack.
func blankOneEntry(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
	for i, m := range msgs {
		j := slices.IndexFunc(m.Entries, func(e *raftpb.Entry) bool { return e.GetIndex() == l.index+3 })
		if j >= 0 && l.isAppendToVictim(m) {
			l.originals[l.index+3] = m.Entries[j].Data
			msgs[i] = proto.CloneOf(m)
			msgs[i].Entries[j].Data = nil
		}
	}
	return msgs
}

func alterProposal(l *Member, m *raftpb.Message) {
	for i, e := range m.Entries {
		m.Entries[i] = &raftpb.Entry{Type: e.Type, Data: l.change(e.Data)}
	}
}

func falseCommit(_ *Member, msgs []*raftpb.Message) []*raftpb.Message {
	for i, m := range msgs {
		if m.GetType() == raftpb.MsgHeartbeat {
			msgs[i] = proto.CloneOf(m)
			msgs[i].Commit = new(m.GetCommit() | 1<<20)
		}
	}
	return msgs
}

func usurpWithFalseCommit(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
	return falseCommit(l, usurp(l, msgs))
}

// impersonate sends the victim the next entry before the leader does, and repeats that after each entry.
func impersonate(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
	index := l.index
	for _, m := range msgs {
		if m.GetType() == raftpb.MsgAppResp && !m.GetReject() {
			index = m.GetIndex()
		}
	}
	if l.sends > 0 && index == l.index {
		return msgs
	}
	return append(msgs, EmptyAppend(l.self, l.victim(), l.term, index))
}

// EmptyAppend returns an append of one empty entry after the given index. A follower that stores the entry
// loses the write that its leader puts at that index.
func EmptyAppend(from, to fabric.MemberID, term, index uint64) *raftpb.Message {
	return &raftpb.Message{
		Type:    raftpb.MsgApp.Enum(),
		From:    new(uint64(from)),
		To:      new(uint64(to)),
		Term:    &term,
		LogTerm: &term,
		Index:   &index,
		Entries: []*raftpb.Entry{{Term: &term, Index: new(index + 1)}},
	}
}

// propose returns an attack that forwards one proposal to the leader.
func propose(typ raftpb.EntryType, data []byte) func(*Member, []*raftpb.Message) []*raftpb.Message {
	return func(l *Member, msgs []*raftpb.Message) []*raftpb.Message {
		if l.sends > 0 {
			return msgs
		}
		return append(msgs, &raftpb.Message{
			Type:    raftpb.MsgProp.Enum(),
			From:    new(uint64(l.self)),
			To:      new(uint64(l.leader)),
			Entries: []*raftpb.Entry{{Type: &typ, Data: data}},
		})
	}
}

// addLearner returns an encoded ConfChangeV2 that raft accepts.
func addLearner() []byte {
	change := &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(Stranger))}
	b, _ := proto.Marshal(&raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{change}}) // cannot fail
	return b
}

// dropEntries leaves the log out of the attacker's statements.
func dropEntries(_ *Member, facts []audit.Fact, _ bool) []audit.Fact {
	return slices.DeleteFunc(facts, func(f audit.Fact) bool { return f.Kind == audit.Log })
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
