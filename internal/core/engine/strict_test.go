package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

var strictFeatures = Features{Rows: true, Audit: true, Strict: true, SignsEntries: true}

func newTestSigner(t *testing.T, id fabric.MemberID) *audit.Signer {
	s, err := audit.NewSigner(audit.Owner{Member: id, Incarnation: 1}, [32]byte{byte(id)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// newStrictFollower returns the engine of member 1, which knows the key of member 2 and not that of member 3.
func newStrictFollower(t *testing.T) (*testEngine, *audit.Signer) {
	e := newTestEngine(t, 1, func(c *Config) {
		c.Audit = true
		c.Strict = true
	})
	for _, id := range []fabric.MemberID{2, 3} {
		e.AddPeer(e.now(), id, false)
		e.Handshake(e.now(), id, 1, strictFeatures)
		e.Link(e.now(), id, stream, true)
	}

	signer := newTestSigner(t, 2)
	e.Audited(e.now(), &audit.Output{LeaderKeys: []*audit.Key{signer.Key}, Next: never})
	return e, signer
}

// appendWithTerms returns an append in claimedTerm whose entries have the given terms and follow index 10.
func appendWithTerms(from, to fabric.MemberID, terms ...uint64) *raftpb.Message {
	return newMessage(raftpb.MsgApp, uint64(from), uint64(to), claimedTerm, func(m *raftpb.Message) {
		m.Index = new(uint64(10))
		m.LogTerm = new(uint64(1))
		m.Commit = new(uint64(0))
		for i, term := range terms {
			m.Entries = append(m.Entries, &raftpb.Entry{Term: &term, Index: new(uint64(11 + i)), Data: []byte("put")})
		}
	})
}

func signed(s *audit.Signer, m *raftpb.Message) *raftpb.Message {
	m.Context = s.SignEntries(m.GetTerm(), m.Entries)
	return m
}

func TestStrictFollowerAcceptsOnlySignedEntries(t *testing.T) {
	e, signer := newStrictFollower(t)

	altered := signed(signer, appendWithTerms(2, 1, claimedTerm))
	altered.Entries[0].Data = []byte("delete")
	for name, m := range map[string]*raftpb.Message{
		"unsigned":     appendWithTerms(2, 1, claimedTerm),
		"earlier term": appendWithTerms(2, 1, claimedTerm-1),
		"altered":      altered,
		"another key":  signed(newTestSigner(t, 3), appendWithTerms(2, 1, claimedTerm)),
	} {
		if e.Receive(e.now(), 2, m) {
			t.Errorf("%s: raft got the entries", name)
		}
	}

	m := signed(signer, appendWithTerms(2, 1, claimedTerm, claimedTerm))
	if !e.Receive(e.now(), 2, m) || !audit.HasReceipt(m.Entries[1]) {
		t.Error("want signed entries passed to raft with their receipt")
	}
	if !e.Receive(e.now(), 2, appendWithTerms(2, 1)) {
		t.Error("an append without entries needs no signature")
	}
}

func TestLeaderThatKeepsSendingUnsignedEntriesIsBarred(t *testing.T) {
	for leader, limit := range map[fabric.MemberID]time.Duration{
		2: unsignedTimeouts * defaultRaftTimeout,
		3: uncheckedTimeouts * defaultRaftTimeout, // Its key may be on the way.
	} {
		e, _ := newStrictFollower(t)
		sendUnsigned := func(d time.Duration) {
			for end := e.at + d; e.at < end; e.pass(100 * ms) {
				e.Receive(e.now(), leader, appendWithTerms(leader, 1, claimedTerm))
			}
		}

		// A pause, as of this member, does not count.
		sendUnsigned(limit / 3)
		e.pass(time.Minute)
		sendUnsigned(limit / 3)
		if !e.claims(leader, raftpb.MsgHeartbeat) {
			t.Errorf("member %s is barred too early", leader)
		}

		sendUnsigned(limit / 2)
		if e.claims(leader, raftpb.MsgHeartbeat) {
			t.Errorf("member %s is still followed", leader)
		}
		e.expectFinding(audit.Unsigned, leader)

		e.pass(barTimeouts * defaultRaftTimeout)
		if !e.claims(leader, raftpb.MsgHeartbeat) {
			t.Errorf("the bar on member %s does not end", leader)
		}
	}
}

func TestMemberThatCannotSignCannotLeadButCountsForQuorum(t *testing.T) {
	e, _ := newStrictFollower(t)
	e.Handshake(e.now(), 3, 2, Features{})

	for typ, want := range map[raftpb.MessageType]bool{
		raftpb.MsgVote: false, raftpb.MsgPreVote: false, raftpb.MsgHeartbeat: false, raftpb.MsgSnap: false,
		raftpb.MsgVoteResp: true, raftpb.MsgPreVoteResp: true, raftpb.MsgAppResp: true, raftpb.MsgHeartbeatResp: true,
	} {
		if got := e.claims(3, typ); got != want {
			t.Errorf("raft gets its %v = %v, want %v", typ, got, want)
		}
	}
	if e.send(newMessage(raftpb.MsgTimeoutNow, 1, 3, claimedTerm, nil)) != nil {
		t.Error("the leadership is transferred to it")
	}

	e.Handshake(e.now(), 3, 3, strictFeatures)
	if !e.claims(3, raftpb.MsgVote) {
		t.Error("it stays barred after a restart with the audit")
	}
}

func TestStrictFollowerTakesOnlyEarlierEntriesFromLeaderThatItCannotVerify(t *testing.T) {
	for name, leader := range map[string]fabric.MemberID{
		"unknown":                 stranger,
		"no key":                  3,
		"an old key and no route": 2,
	} {
		e, signer := newStrictFollower(t)
		e.Link(e.now(), 2, stream, false)

		// This is a new leader's first append, which raft must get the chance to reject.
		m := appendWithTerms(leader, 1, claimedTerm)
		if !e.Receive(e.now(), leader, m) || len(m.Entries) != 0 {
			t.Errorf("%s: entries = %v, want an empty append passed to raft", name, m.Entries)
		}

		m = appendWithTerms(leader, 1, claimedTerm-1, claimedTerm+1, claimedTerm)
		earlier := m.Entries[:1]
		copy(earlier, signer.Key.VerifyEntries(1, earlier, signer.SignEntries(1, earlier)))
		if !e.Receive(e.now(), leader, m) || len(m.Entries) != 1 || audit.HasReceipt(m.Entries[0]) {
			t.Errorf("%s: entries = %v, want the earlier one passed to raft without its receipt", name, m.Entries)
		}
	}
}

func TestLongBacklogDoesNotBarLeaderWithoutKey(t *testing.T) {
	e, _ := newStrictFollower(t)
	for end := e.at + 2*uncheckedTimeouts*defaultRaftTimeout; e.at < end; e.pass(100 * ms) {
		if !e.Receive(e.now(), 3, appendWithTerms(3, 1, claimedTerm-1)) {
			t.Fatalf("an entry of an earlier term was refused at %v", e.at)
		}
	}
}

func TestRefusedEntriesAreAnsweredAtBoundedRate(t *testing.T) {
	e, _ := newStrictFollower(t)
	passed := 0
	for end := e.at + defaultRaftTimeout; e.at < end; e.pass(ms) {
		if e.Receive(e.now(), 3, appendWithTerms(3, 1, claimedTerm)) {
			passed++
		}
	}

	if passed != maxProbes {
		t.Errorf("raft got %d appends in one election timeout, want %d", passed, maxProbes)
	}
}

func TestReceiptInProposalNeverReachesRaft(t *testing.T) {
	e, signer := newStrictFollower(t)
	entries := appendWithTerms(2, 1, claimedTerm).Entries
	m := newMessage(raftpb.MsgProp, 2, 1, 0, nil)
	m.Entries = signer.Key.VerifyEntries(claimedTerm, entries, signer.SignEntries(claimedTerm, entries))

	if !e.Receive(e.now(), 2, m) || audit.HasReceipt(m.Entries[0]) {
		t.Error("want the proposal passed to raft without the receipt")
	}
}

func TestRefusedAppendDoesNotChangeWhoIsHeldToHaveSentEntries(t *testing.T) {
	e, signer := newStrictFollower(t)
	e.Audited(e.now(), &audit.Output{LeaderKeys: []*audit.Key{signer.Key, newTestSigner(t, 3).Key}, Next: never})
	e.Receive(e.now(), 2, signed(signer, appendWithTerms(2, 1, claimedTerm)))

	refused := appendWithTerms(3, 1, claimedTerm)
	refused.Term = new(uint64(claimedTerm + 1))
	if e.Receive(e.now(), 3, refused) || e.leaders.current().leader != 2 {
		t.Errorf("entries are attributed to member %s, want 2", e.leaders.current().leader)
	}
}

func TestLeaderSignsEachBatchOnceAndOnlyOnDemand(t *testing.T) {
	signer := newTestSigner(t, 1)
	signatures := 0
	e := newTestEngine(t, 1, func(c *Config) {
		c.SignEntries = func(term uint64, entries []*raftpb.Entry) []byte {
			signatures++
			return signer.SignEntries(term, entries)
		}
	}, 2, 3, 4)
	e.Handshake(e.now(), 2, 1, strictFeatures)
	e.Handshake(e.now(), 3, 1, strictFeatures)

	entries := appendWithTerms(1, 0, slices.Repeat([]uint64{claimedTerm}, audit.MaxSigned+1)...).Entries
	var msgs []*raftpb.Message
	for _, to := range []fabric.MemberID{2, 3, 4} {
		m := appendWithTerms(1, to)
		m.Entries = entries
		msgs = append(msgs, m)
	}

	received := map[fabric.MemberID][]*raftpb.Entry{}
	for _, f := range e.Send(e.now(), msgs, nil) {
		isSigned := signer.Key.VerifyEntries(claimedTerm, f.M.Entries, f.M.Context) != nil
		if isSigned != (f.To != 4) || f.M.GetIndex() != uint64(10+len(received[f.To])) {
			t.Errorf("member %s got entries after index %d, signed = %v", f.To, f.M.GetIndex(), isSigned)
		}
		received[f.To] = append(received[f.To], f.M.Entries...)
	}

	for _, to := range []fabric.MemberID{2, 3, 4} {
		if !slices.Equal(received[to], entries) {
			t.Errorf("member %s got %d entries, want all %d", to, len(received[to]), len(entries))
		}
	}
	if signatures != 2 {
		t.Errorf("made %d signatures, want 2", signatures)
	}
}

// A leader with a hung disk sends entries that it never stores.
func TestLeaderSignsEntriesWhenItSendsThem(t *testing.T) {
	e := newTestEngine(t, 1, func(c *Config) { c.Audit = true }, 2, 3)
	m := appendWithTerms(1, 2, claimedTerm-1, claimedTerm, claimedTerm)
	e.send(m)
	e.send(appendWithTerms(1, 3, claimedTerm-1, claimedTerm))
	e.pass(audit.SignInterval)

	var claimed []uint64
	for _, f := range e.Take().Audit.Facts {
		if f.Kind == audit.Log {
			claimed = append(claimed, f.Number)
		}
	}
	if !slices.Equal(claimed, []uint64{12, 13}) {
		t.Errorf("the auditor signs the entries %v, want the two of the leader's own term", claimed)
	}
}

func TestRefusedAppendsReserveNoTermAndSignedOldOnesAvertNoBar(t *testing.T) {
	e, signer := newStrictFollower(t)
	for end := e.at + unsignedTimeouts*defaultRaftTimeout + time.Second; e.at < end; e.pass(100 * ms) {
		old := appendWithTerms(2, 1, 1)
		old.Term = new(uint64(1))
		e.Receive(e.now(), 2, signed(signer, old))
		e.Receive(e.now(), 2, appendWithTerms(2, 1, claimedTerm))
	}

	if !e.claims(3, raftpb.MsgHeartbeat) {
		t.Error("the leader of the term is locked out")
	}
	if !e.peers.get(2).barred {
		t.Error("the sender is not barred")
	}
}
