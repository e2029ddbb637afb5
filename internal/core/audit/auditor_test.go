package audit

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A Byzantine leader signs different versions of a single entry for two honest members that are
// partitioned from each other. When the partition heals much later, both must obtain proof against
// it (invariant A1).
func TestEquivocationDuringPartitionIsProvenAfterHealing(t *testing.T) {
	w := newWorld(2)
	s, cut := signerOf(w.byzantineID(), 1, nil), true
	w.lost = func(_, _ fabric.MemberID) bool { return cut }
	var twins [2]statementBuilder
	for index := range uint64(3 * maxStatements) {
		for i := range twins {
			entry := Hash{}
			if index == 5 {
				entry[0] = byte(i)
			}
			twins[i].claim(Claim{Kind: Log, Term: 2, First: index, Last: index}, entry)
			w.inject(i, Message{Key: s.Key, Statements: []*Statement{twins[i].sign(w.now, s)}})
		}
		w.advance(RangeInterval)
	}
	before := w.count(Exposed)
	cut = false
	if w.advance(200 * time.Millisecond); before != 0 || w.count(Exposed) != 2 {
		t.Errorf("%d exposures during the partition and findings %v after it, want 0 and then 2 exposures", before, w.findings)
	}
}

// A member that missed the equivocation receives the evidence, but accepts it only once it has
// authenticated the key.
func TestEvidenceIsAcceptedOnceKeyIsAuthenticated(t *testing.T) {
	w := newWorld(2)
	s := signerOf(w.byzantineID(), 1, nil)
	w.inject(0, Message{Key: s.Key, Evidence: twoVotes(s)})
	if w.advance(time.Second); w.count(Exposed) != 1 {
		t.Errorf("findings when one member knows the key = %v, want 1 exposure", w.findings)
	}
	w.inject(1, Message{Key: s.Key})
	if w.advance(4 * evidenceInterval); w.count(Exposed) != 2 {
		t.Errorf("findings when both members know the key = %v, want 2 exposures", w.findings)
	}
}

// A leader that appends entries sends one signed statement every 250 ms, and each member compares its log
// with each peer's once a second. Idle members send nothing.
func TestTrafficIsProportionalToTimeAndEndsWhenIdle(t *testing.T) {
	w := newWorld(3)
	w.advance(time.Second)
	w.sent = nil

	const steps = 4 * maxStatements
	for step := range uint64(steps) {
		w.replicate(1, logOf(2, 1+3*step, "a", "b", "c"), true)
		w.advance(SignInterval)
	}
	w.advance(2 * restInterval)

	statements := 0
	for _, packet := range w.sent {
		statements += len(must(ParseMessage(packet)).Statements)
	}
	const comparisons = 3 * 2 * (steps*SignInterval/restInterval + 2)
	const signed = 1 + int((steps-1)*SignInterval/RangeInterval)
	if others := len(w.sent) - statements; statements != 2*signed || others > 2*int(comparisons) {
		t.Errorf("sent %d statements and %d other packets, want %d and at most %d",
			statements, others, 2*signed, 2*int(comparisons))
	}

	w.sent = nil
	w.advance(time.Minute)
	if len(w.sent) > 0 || len(w.findings) > 0 {
		t.Errorf("idle members sent %d packets, want none; findings: %v", len(w.sent), w.findings)
	}
}

// A member that is partitioned or has restarted is not suspected for claims that it did not sign.
func TestPartitionedOrRestartedPeerIsNotSuspectedForUnsignedVote(t *testing.T) {
	for name, c := range map[string]struct {
		then func(*world)
		want int
	}{
		"heard":     {func(*world) {}, 1},
		"cut off":   {func(w *world) { w.lost = func(_, _ fabric.MemberID) bool { return true } }, 0},
		"restarted": {func(w *world) { w.start(1) }, 0},
	} {
		w := newWorld(2)
		w.nodes[0].in.Facts = []Fact{{Kind: Vote, Member: 2, Term: 3, Choice: 1}}
		w.advance(SignInterval)
		c.then(w)
		if w.advance(5 * signingTimeout); w.count(Missing) != c.want {
			t.Errorf("%s: %v", name, w.findings)
		}
	}
}

// A peer can cause only a bounded amount of verification and storage, and forged keys do not evict
// a genuine key.
func TestFloodOfForgedSigningKeysCausesBoundedWork(t *testing.T) {
	w := newWorld(2)
	w.advance(time.Second)
	a, verified := w.nodes[0], 0
	a.cfg.Owns = func(*Key, bool) bool { verified++; return false }
	for i := range uint64(500) {
		w.inject(0, Message{Key: signerOf(2, 100+i, nil).Key})
	}
	w.advance(SignInterval)
	if verified > int(maxBudget/keyCost) || len(a.keyLogs) > 2+maxKeysPerMember || a.keyLog(short(w.nodes[1].cfg.Signer.Key.id)) == nil {
		t.Errorf("%d keys verified and %d kept, want both bounded and the genuine key kept", verified, len(a.keyLogs))
	}
}

// A Byzantine leader tries to avoid suspicion by signing a log range far beyond its entries, or by
// forging a vote for itself. It must still be suspected.
func TestByzantineLeaderIsSuspectedDespiteBogusSignedStatements(t *testing.T) {
	own, forged := signerOf(3, 1, nil), signerOf(2, 9, nil)
	far := own.Sign(1, Claim{Kind: Log, Term: 3, First: 1 << 60, Last: 1 << 60, Before: Hash{1}})
	for want, m := range map[Verdict]Message{
		Missing:   {Key: own.Key, Statements: []*Statement{far}},
		Unelected: {Key: forged.Key, Statements: []*Statement{forged.Sign(1, vote(3, 3))}},
	} {
		w := newWorld(2)
		w.byzantineReachable = true
		w.advance(2 * signingTimeout)
		w.byzantineSummary = (&summary{heads: []head{{key: short(own.Key.id)}}}).bytes()
		n := w.nodes[0]
		n.in.Facts = []Fact{{Kind: Leads, Member: 2, Term: 2}, {Kind: Leads, Member: 3, Term: 3}}
		w.inject(0, m)
		for index := uint64(1); w.now < rangeTimeout+5*signingTimeout; index++ {
			n.in.Voters[0] = []fabric.MemberID{1, 2, 3}
			n.store(3, logOf(3, index, "a"))
			w.advance(SignInterval)
		}
		if w.count(want) == 0 {
			t.Errorf("want verdict %s in findings %v", want, w.findings)
		}
	}
}

// A member whose term is ahead ignores the leader's appends, and may do so for minutes while it is left out.
func TestSignedEntriesThatNeverArriveAreReportedOnlyByMemberInThatTerm(t *testing.T) {
	const leaderTerm = 3
	leader := signerOf(3, 1, nil)
	signed := leader.Sign(1, Claim{Kind: Log, Term: leaderTerm, First: 1, Last: 5})

	for raftTerm, want := range map[uint64]int{leaderTerm: 1, leaderTerm + 1: 0} {
		w := newWorld(2)
		w.byzantineReachable = true
		w.advance(2 * signingTimeout)
		w.byzantineSummary = (&summary{heads: []head{{key: short(leader.Key.id)}}}).bytes()

		n := w.nodes[0]
		n.in.Term = raftTerm
		n.in.Facts = []Fact{{Kind: Leads, Member: 3, Term: leaderTerm}}
		n.store(3, logOf(leaderTerm, 1, "a", "b"))
		w.inject(0, Message{Key: leader.Key, Statements: []*Statement{signed}})
		w.advance(rangeTimeout + signingTimeout)

		if got := w.count(Mismatch); got != want {
			t.Errorf("a member in term %d has %d findings of a mismatch, want %d", raftTerm, got, want)
		}
	}
}

func FuzzAuditor(f *testing.F) {
	e := twoVotes(signerOf(2, 9, nil))
	f.Add((&Message{Key: e.Key, Statements: []*Statement{e.A, e.B}, Evidence: e, Request: []uint64{short(e.Key.id)}}).Bytes(),
		(&summary{heads: []head{{1, 2, 3}}, exposed: []fabric.MemberID{2}}).bytes())
	f.Add((&Message{LogQuery: &LogQuery{First: 1, Last: 2}, LogAnswer: &LogAnswer{First: 1, Last: 2, Term: 2}}).Bytes(), []byte{})
	f.Add((&Message{Receipt: receiptOf(signerOf(2, 9, nil), 2, logOf(2, 1, "a")), LeaderKey: e.Key}).Bytes(), []byte{})
	f.Fuzz(func(t *testing.T, packet, summary []byte) {
		w := newStrictWorld(2)
		w.byzantineReachable = true
		w.nodes[0].store(3, logOf(2, 1, "a", "b"))
		w.advance(SignInterval)
		w.nodes[0].in.Packets, w.nodes[1].peer.Summary = []Packet{{w.byzantineID(), true, packet}}, summary
		if w.advance(4 * SignInterval); w.count(Exposed) > 0 {
			t.Error(w.findings)
		}
	})
}

func TestPeerThatIsRarelyHeardIsSuspectedForUnsignedVote(t *testing.T) {
	const gap = maxSilence + 2*SignInterval
	w := newWorld(2)
	w.nodes[0].in.Facts = []Fact{{Kind: Vote, Member: 2, Term: 3, Choice: 1}}
	w.lost = func(_, _ fabric.MemberID) bool { return w.now%gap != 0 }

	for w.now < time.Minute {
		if w.now%gap == 0 {
			w.nodes[1].peer.LastReceived = w.now
		}
		w.advance(SignInterval)
	}
	if w.count(Missing) != 1 {
		t.Errorf("findings = %v, want one suspicion", w.findings)
	}
}

func TestVotesAndEndorsementsAreSignedSoonerThanEntries(t *testing.T) {
	signer := signerOf(1, 1, nil)
	for kind, want := range map[Kind]time.Duration{
		Vote:        SignInterval,
		Endorsement: SignInterval,
		Log:         RangeInterval,
		Frames:      RangeInterval,
	} {
		var builder statementBuilder
		builder.claim(Claim{Kind: Log, Term: 2, First: 1, Last: 1}, Hash{})
		builder.sign(0, signer)

		builder.claim(Claim{Kind: Log, Term: 2, First: 2, Last: 2}, Hash{})
		builder.claim(Claim{Kind: kind, Term: 3}, Hash{})
		if builder.sign(want-1, signer) != nil || builder.sign(want, signer) == nil {
			t.Errorf("a claim of kind %d is not signed after exactly %v", kind, want)
		}
	}
}

func TestLeaderIsNotSuspectedIfItsAuditorStallsAndItsStatementIsLost(t *testing.T) {
	w := newWorld(2)
	follower := w.nodes[1]
	w.advance(time.Second)
	w.replicate(1, logOf(2, 1, "a"), true)

	// The leader's rows keep arriving.
	for end := w.now + RangeInterval + time.Second; w.now < end; {
		w.now += obligationStep
		w.step(follower)
	}
	w.step(w.nodes[0])
	follower.in.Packets = nil

	for end := w.now + 2*signingTimeout; w.now < end; {
		w.now += obligationStep
		w.step(follower)
		w.step(w.nodes[0])
	}
	if len(w.findings) > 0 {
		t.Errorf("findings = %v, want none", w.findings)
	}
}
