package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

func TestDiskRollbackIsDetectedFromLogPositions(t *testing.T) {
	for _, c := range []struct {
		name        string
		past, start wire.LogPosition
		want        bool
	}{
		{"no previous position", wire.LogPosition{}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, false},
		{
			"same position",
			wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5},
			wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5},
			false,
		},
		{"earlier term", wire.LogPosition{Term: 3, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, true},
		{
			"fewer entries of the current term",
			wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5},
			wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 4},
			true,
		},
		{
			"no entries of the current term",
			wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5},
			wire.LogPosition{Term: 2, LastTerm: 1, LastIndex: 9},
			true,
		},
		{
			"log truncated by a new leader",
			wire.LogPosition{Term: 4, LastTerm: 3, LastIndex: 11},
			wire.LogPosition{Term: 4, LastTerm: 3, LastIndex: 10},
			false,
		},
		{
			"log truncated in a term that peers have not seen",
			wire.LogPosition{Term: 3, LastTerm: 3, LastIndex: 11},
			wire.LogPosition{Term: 4, LastTerm: 4, LastIndex: 10},
			false,
		},
	} {
		if got := isRollback(c.past, c.start); got != c.want {
			t.Errorf("%s: isRollback(%v, %v) = %v", c.name, c.past, c.start, got)
		}
	}
}

const electionTimeout = time.Second

// newDetectingEngine starts member 3 at the position start. Its peers 1 and 2 are
// connected but have not answered its query.
func newDetectingEngine(t *testing.T, start wire.LogPosition) *testEngine {
	t.Helper()
	p := newTestEngine(t, 3, func(c *Config) {
		arbitrated(c)
		c.RollbackDetection = true
		c.RaftTimeout = electionTimeout
	})
	p.Position(start.Term, start.LastTerm, start.LastIndex)

	for _, id := range []fabric.MemberID{1, 2} {
		p.meet(id)
		p.Handshake(p.now(), id, 1, Features{Rows: true, Native: true, Rollback: true})
	}
	p.elect(1, 2, 3)
	p.Take()
	return p
}

// receiveRollbackRow delivers s, the section that the peer id publishes for the detection of
// rolled-back disks.
func (p *testEngine) receiveRollbackRow(id fabric.MemberID, version uint64, s wire.RollbackSection) {
	p.t.Helper()
	sections := s.AppendSection(wire.NewRowWriter(id).AppendSection(nil), fabric.MaxRowSections, 0)
	row := &fabric.Row{Owner: id, Incarnation: 1, Version: version, Sections: sections}
	if _, err := p.Row(p.now(), row, udp, nil); err != nil {
		p.t.Fatal(err)
	}
}

// receiveAnswer delivers an answer from the peer id, which is at position own and remembers member
// 3 at position past.
func (p *testEngine) receiveAnswer(id fabric.MemberID, own, past wire.LogPosition) {
	p.t.Helper()
	r := peerHistory{past: past}
	r.checkStart(p.Rollback.startPosition, own.Term)
	p.receiveRollbackRow(id, 1, wire.RollbackSection{
		Position: own,
		Answers:  []wire.RollbackAnswer{{Member: 3, Incarnation: 1, Previous: past, FenceTerm: r.fenceTerm}},
	})
}

func newMessage(kind raftpb.MessageType, from, to, term uint64, change func(m *raftpb.Message)) *raftpb.Message {
	m := &raftpb.Message{Type: kind.Enum(), From: &from, To: &to, Term: &term}
	if change != nil {
		change(m)
	}
	return m
}

func accept(to, term, index uint64) *raftpb.Message {
	return newMessage(raftpb.MsgAppResp, 3, to, term, func(m *raftpb.Message) { m.Index = &index })
}

func vote(from, term, logTerm, index uint64) *raftpb.Message {
	return newMessage(raftpb.MsgVote, from, 3, term, func(m *raftpb.Message) {
		m.LogTerm = &logTerm
		m.Index = &index
	})
}

// delivers passes m to the engine and reports whether it may be passed on to raft.
func (p *testEngine) delivers(m *raftpb.Message) bool {
	return p.Receive(p.now(), fabric.MemberID(m.GetFrom()), m)
}

var (
	before = wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 139}
	after  = wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 38}
)

// abstains reports whether the member stays out of fast elections because of a possible rollback.
func (p *testEngine) abstains() bool {
	why := p.Arbiter().State().Abstains
	return why == "rollback check" || why == "rolled back"
}

func TestStartingMemberAbstainsUntilAllPeersHaveAnswered(t *testing.T) {
	p := newDetectingEngine(t, before)
	rows, _ := p.published()
	var s wire.RollbackSection
	if ok, err := s.Parse(rows[0].Sections); !ok || err != nil {
		t.Fatalf("Parse() of the first row = %v, %v, want a rollback section", ok, err)
	}
	if !s.Querying {
		t.Error("the first row contains no query")
	}
	if s.Position != before {
		t.Errorf("the first row has Position = %+v, want the start position %+v", s.Position, before)
	}
	p.receiveAnswer(1, before, before)
	if !p.abstains() {
		t.Error("the member does not wait for the answer of member 2")
	}
	p.receiveAnswer(2, before, before)
	if p.abstains() {
		t.Error("the member abstains after all peers have answered")
	}
	if out := p.Take(); len(out.Rollbacks) > 0 {
		t.Errorf("got events %+v without a disk rollback, want none", out.Rollbacks)
	}
}

// The startup check for a disk rollback must not wait for a peer that is down, and must wait at
// most an election timeout for a silent one.
func TestStartupCheckForDiskRollbackWaitsAtMostOneElectionTimeout(t *testing.T) {
	p := newDetectingEngine(t, before)
	p.receiveAnswer(1, before, before)
	p.Absent(p.now(), 2)
	if p.abstains() {
		t.Error("the member waits for a peer that is down")
	}

	p = newDetectingEngine(t, before)
	p.receiveAnswer(1, before, before)
	if p.pass(electionTimeout - 2*ms); !p.abstains() {
		t.Error("the member did not wait for the answer of member 2")
	}
	if p.pass(2 * ms); p.abstains() {
		t.Error("the member waits longer than an election timeout")
	}
}

func TestRolledBackMemberRecoversUnderNewLeader(t *testing.T) {
	p := newDetectingEngine(t, after)
	p.receiveAnswer(1, before, before)
	p.receiveAnswer(2, before, wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 100})
	out := p.Take()
	if len(out.Rollbacks) != 1 {
		t.Fatalf("got %d events, want 1: %+v", len(out.Rollbacks), out.Rollbacks)
	}
	event := out.Rollbacks[0]
	if event.Kind != RollbackDetected {
		t.Fatalf("Kind = %v, want RollbackDetected", event.Kind)
	}
	if event.Previous != before {
		t.Fatalf("Previous = %+v, want %+v", event.Previous, before)
	}
	if event.Current != after {
		t.Fatalf("Current = %+v, want %+v", event.Current, after)
	}
	if why := p.Arbiter().State().Abstains; why != "rolled back" {
		t.Errorf("reason for abstaining = %q, want the disk rollback", why)
	}
	entry := &raftpb.Entry{Term: new(uint64(6)), Index: new(uint64(140))}
	p.Stored(p.now(), nil, []*raftpb.Entry{entry})
	if out := p.Take(); len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackRecovered {
		t.Errorf("got events %+v after an entry from a new leader, want RollbackRecovered", out.Rollbacks)
	}
	if p.abstains() {
		t.Error("the member abstains after it has recovered")
	}
}

// A disk must still count as rolled back across a second restart, even if the member has learned
// the current term in between.
func TestDiskStillCountsAsRolledBackAfterSecondRestart(t *testing.T) {
	for _, c := range []struct {
		name  string
		first wire.RollbackSection // last section published by the rolled-back incarnation
		start wire.LogPosition
		want  uint64
	}{
		{
			"disk rollback was announced",
			wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: 5, Previous: before, Start: after},
			wire.LogPosition{Term: 6, LastTerm: 4, LastIndex: 38},
			6,
		},
		{
			"exited while querying",
			wire.RollbackSection{Position: after, Querying: true, Start: wire.LogPosition{Term: 4, LastTerm: 4, LastIndex: 38}},
			wire.LogPosition{Term: 6, LastTerm: 4, LastIndex: 38},
			6,
		},
		{
			"had recovered",
			wire.RollbackSection{Position: after, RolledBack: true, Previous: before, Start: after},
			wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: 38},
			0,
		},
	} {
		p := newDetectingEngine(t, wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139})
		for i, s := range []wire.RollbackSection{{Position: before}, c.first, {Position: c.start, Start: c.start, Querying: true}} {
			sections := s.AppendSection(wire.NewRowWriter(1).AppendSection(nil), fabric.MaxRowSections, 0)
			if _, err := p.Row(p.now(),
				&fabric.Row{Owner: 1, Incarnation: uint64(i + 1), Version: 1, Sections: sections}, udp,
				nil); err != nil {
				t.Fatal(err)
			}
		}
		if got := p.Rollback.histories.of(1).fenceTerm; got != c.want {
			t.Errorf("%s: fence term = %d, want %d", c.name, got, c.want)
		}
	}
}

func TestRecoveryEndsRollbackThatHasLastedSeveralRestarts(t *testing.T) {
	recovered := wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: 140}
	p := newDetectingEngine(t, recovered)

	// Each section belongs to a new process.
	for i, s := range []wire.RollbackSection{
		{Position: before},
		{Position: after, RolledBack: true, FenceTerm: 6, Previous: before, Start: after},
		{Position: recovered, RolledBack: true, Previous: before, Start: after},
		{Position: recovered, Start: recovered, Querying: true},
	} {
		sections := s.AppendSection(wire.NewRowWriter(1).AppendSection(nil), fabric.MaxRowSections, 0)
		row := &fabric.Row{Owner: 1, Incarnation: uint64(i + 1), Version: 1, Sections: sections}
		if _, err := p.Row(p.now(), row, udp, nil); err != nil {
			t.Fatal(err)
		}
	}

	if got := p.Rollback.histories.of(1).fenceTerm; got != 0 {
		t.Errorf("after an ordinary restart, the fence term is %d, want 0", got)
	}
}

// The commit index of a heartbeat must be lowered to the prefix that the log is known to share with
// the leader's.
func TestHeartbeatCommitIsLimitedToSharedLog(t *testing.T) {
	for _, c := range []struct {
		name         string
		start        wire.LogPosition
		accepts      uint64
		commit, want uint64
	}{
		{"log ends in a stale tail", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 0, 10, 0},
		{"stale tail with an acknowledged prefix", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 5, 10, 5},
		{"no disk rollback", before, 0, 139, 139},
		{"entries acknowledged since the restart", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 20}, 20, 20, 20},
	} {
		p := newDetectingEngine(t, c.start)
		p.receiveAnswer(1, before, before)
		if c.accepts != 0 {
			p.send(accept(1, 5, c.accepts))
		}
		beat := newMessage(raftpb.MsgHeartbeat, 1, 3, 5, func(m *raftpb.Message) { m.Commit = &c.commit })
		if !p.delivers(beat) || beat.GetCommit() != c.want {
			t.Errorf("%s: commit index = %d, want %d", c.name, beat.GetCommit(), c.want)
		}
	}
}

// A leader that runs stock etcd cannot answer a member's startup query about a disk rollback, but
// the commit index of its heartbeats reveals how long the member's log was before the rollback.
func TestDiskRollbackIsDetectedFromStockLeaderHeartbeats(t *testing.T) {
	p := newDetectingEngine(t, after)
	for _, id := range []fabric.MemberID{1, 2} {
		p.Handshake(p.now(), id, 0, Features{})
	}

	p.delivers(commitUpTo(5, 139))
	want := []RollbackEventKind{RollbackDetected, RollbackFatal}
	if got := p.rollbackEvents(); !slices.Equal(got, want) {
		t.Errorf("got events %v, want %v", got, want)
	}
}

// An ack in the current term can be for an entry of an earlier term, so it does not show the position.
func TestStockFollowerThatIsUpgradedWhileItLagsIsNotReported(t *testing.T) {
	p := newDetectingEngine(t, before)
	p.Handshake(p.now(), 1, 0, Features{})
	p.send(newMessage(raftpb.MsgHeartbeat, 3, 1, 5, nil))

	lagging := wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 38}
	p.delivers(newMessage(raftpb.MsgAppResp, 1, 3, 5, func(m *raftpb.Message) { m.Index = &lagging.LastIndex }))

	p.Handshake(p.now(), 1, 1, Features{Rows: true, Native: true, Rollback: true})
	p.receiveRollbackRow(1, 1, wire.RollbackSection{Querying: true, Position: lagging, Start: lagging})
	if got := p.rollbackEvents(); len(got) > 0 {
		t.Errorf("got events %v, want none", got)
	}
}

func TestSavedLogPositionsOfPeersSurviveRestart(t *testing.T) {
	p := newDetectingEngine(t, before)
	p.receiveRollbackRow(1, 1, wire.RollbackSection{Position: before})
	saved := p.Rollback.PeerPositions()
	p = newTestEngine(t, 3, func(c *Config) {
		c.RollbackDetection = true
		c.RaftTimeout = electionTimeout
	})
	p.Position(5, 5, 139)
	if err := p.Rollback.RestorePeerPositions(saved); err != nil {
		t.Fatal(err)
	}
	p.meet(1)
	sections := (&wire.RollbackSection{
		Querying: true,
		Start:    after,
		Position: after,
	}).AppendSection(wire.NewRowWriter(1).AppendSection(nil), fabric.MaxRowSections, 0)
	if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: 2, Version: 1, Sections: sections}, udp, nil); err != nil {
		t.Fatal(err)
	}
	rows, _ := p.published()
	var s wire.RollbackSection
	if _, err := s.Parse(rows[len(rows)-1].Sections); err != nil {
		t.Fatal(err)
	}
	if len(s.Answers) != 1 {
		t.Fatalf("got %d answers, want 1: %+v", len(s.Answers), s.Answers)
	}
	if got := s.Answers[0].Previous; got != before {
		t.Errorf("the answer has Previous = %+v, want the saved position %+v", got, before)
	}
	if got := s.Answers[0].Incarnation; got != 2 {
		t.Errorf("the answer has Incarnation = %d, want 2", got)
	}
	for i := range saved {
		if p.Rollback.RestorePeerPositions(append(append([]byte(nil), saved[:i]...), saved[i+1:]...)) == nil {
			t.Errorf("RestorePeerPositions accepted data without byte %d", i)
		}
	}
}

// A message that arrives before the first row of a new incarnation must not be attributed
// to the previous incarnation.
func TestEarlyMessageFromRestartedPeerIsNotMistakenForDiskRollback(t *testing.T) {
	for _, former := range []bool{false, true} {
		p := newDetectingEngine(t, before)
		version := uint64(1)
		if former {
			p.receiveRollbackRow(1, version, wire.RollbackSection{Position: before, Start: before})
			p.Handshake(p.now(), 1, 2, Features{Rows: true, Native: true, Rollback: true})
		}
		p.delivers(vote(1, 6, 5, 139))
		sections := (&wire.RollbackSection{
			Querying: true,
			Start:    before,
			Position: wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139},
		}).AppendSection(wire.NewRowWriter(1).AppendSection(nil), fabric.MaxRowSections, 0)
		if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: 2, Version: 1, Sections: sections}, udp, nil); err != nil {
			t.Fatal(err)
		}
		if r := p.Rollback.histories.of(1); r.fenceTerm != 0 {
			t.Errorf("earlier incarnation known = %v: an intact peer is considered rolled back: %+v", former, r)
		}
	}
}

func TestImplausibleTermIsNotRememberedAsPositionOfPeer(t *testing.T) {
	p := newDetectingEngine(t, before)
	p.receiveAnswer(2, before, before)

	p.delivers(vote(2, 1<<60, 5, 139))
	if got := p.Rollback.histories.of(2).position; got != before {
		t.Errorf("the position of member 2 is %+v, want %+v", got, before)
	}
}

func (p *testEngine) rollbackEvents() (kinds []RollbackEventKind) {
	for _, e := range p.Take().Rollbacks {
		kinds = append(kinds, e.Kind)
	}
	return kinds
}

func commitUpTo(term, commit uint64) *raftpb.Message {
	return newMessage(raftpb.MsgHeartbeat, 1, 3, term, func(m *raftpb.Message) { m.Commit = &commit })
}

func TestDiskRollbackDetectionWithholdsNoOutgoingMessages(t *testing.T) {
	for abstains, p := range map[string]*testEngine{
		"rollback check": newDetectingEngine(t, after),
		"rolled back":    newRolledBackEngine(t),
	} {
		if p.send(accept(1, 5, 38)) == nil || p.send(newMessage(raftpb.MsgVote, 3, 1, 6, nil)) == nil {
			t.Errorf("%s: a message was withheld", abstains)
		}
		if why := p.Arbiter().State().Abstains; why != abstains {
			t.Errorf("the member abstains from fast elections for the reason %q, want %q", why, abstains)
		}
	}
}

func TestDiskRollbackDetectionStopsMemberOnlyIfRaftWouldPanic(t *testing.T) {
	p := newDetectingEngine(t, after)
	if !p.delivers(commitUpTo(5, 38)) {
		t.Error("a heartbeat whose commit index is within the log was withheld")
	}
	if p.delivers(commitUpTo(4, 139)); len(p.rollbackEvents()) > 0 {
		t.Error("the member stops for a heartbeat of an old term, which raft ignores")
	}
	if p.delivers(commitUpTo(5, 139)) || len(p.rollbackEvents()) > 0 {
		t.Error("the member must withhold the heartbeat, and stop only when the leader has seen its position")
	}
	p.receiveAnswer(1, before, before)

	events := p.Take().Rollbacks
	if len(events) != 1 {
		t.Fatalf("got %d events, want 1: %+v", len(events), events)
	}
	if got := events[0].Kind; got != RollbackFatal {
		t.Errorf("Kind = %v, want RollbackFatal", got)
	}
	if got := events[0].Other; got != 1 {
		t.Errorf("Other = %s, want member 1", got)
	}
	if got := events[0].Previous.LastIndex; got != 139 {
		t.Errorf("Previous.LastIndex = %d, want 139", got)
	}
}

func TestLeaderReportsDiskRollbackButKeepsLeadership(t *testing.T) {
	p := newDetectingEngine(t, before)
	p.receiveAnswer(1, before, before)
	p.receiveAnswer(2, before, before)
	p.send(newMessage(raftpb.MsgHeartbeat, 3, 1, 5, nil))
	row := func(version uint64, s wire.RollbackSection) {
		t.Helper()
		sections := s.AppendSection(wire.NewRowWriter(1).AppendSection(nil), fabric.MaxRowSections, 0)
		if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: 2, Version: version, Sections: sections}, udp, nil); err != nil {
			t.Fatal(err)
		}
	}
	row(1, wire.RollbackSection{Querying: true, Position: after, Start: after})
	if got := p.rollbackEvents(); !slices.Equal(got, []RollbackEventKind{RollbackDetected}) {
		t.Errorf("got events %v after the peer's first row, want RollbackDetected", got)
	}
	row(2, wire.RollbackSection{RolledBack: true, Position: after, Start: after, Previous: before, FenceTerm: 5})
	if out := p.Take(); len(out.Rollbacks)+len(out.Raft) > 0 {
		t.Errorf("got events %+v and raft messages %+v, want none", out.Rollbacks, out.Raft)
	}
}

func TestUnprovenClaimsLeaveAPeersPositionUnchanged(t *testing.T) {
	for name, claim := range map[string]func(*testEngine){
		"a dial with a false incarnation": func(p *testEngine) {
			p.Announced(p.now(), 1, 99)
			p.Restarted(p.now(), 1, 2)
		},
		"a transfer with a false term": func(p *testEngine) {
			const stranger = 9
			p.Receive(p.now(), stranger, newMessage(raftpb.MsgTransferLeader, 1, 3, before.Term+1, nil))
		},
	} {
		p := newDetectingEngine(t, before)
		p.receiveAnswer(1, before, before)

		claim(p)
		if got := p.Rollback.histories.of(1).position; got != before {
			t.Errorf("after %s the position is %v, want %v", name, got, before)
		}
	}
}
