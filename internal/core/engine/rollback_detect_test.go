package engine

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// newDetectingEngine is like newRecoveringEngine, but does not set Config.Recover.
func newDetectingEngine(t *testing.T, start wire.LogPosition) *testEngine {
	t.Helper()
	p := newTestEngine(t, 3, func(c *Config) {
		arbitrated(c)
		c.ElectionTimeout = electionTimeout
	})
	p.Position(start.Term, start.LastTerm, start.LastIndex)
	for _, id := range []fabric.MemberID{1, 2} {
		p.meet(id)
		p.Handshake(p.now(), id, 1, Features{Rows: true, Elections: true, Rollback: true})
	}
	p.elect(1, 2, 3)
	p.Take()
	return p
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

func TestDiskRollbackDetectionWithoutRecoveryWithholdsNoMessages(t *testing.T) {
	p := newDetectingEngine(t, after)
	check := func(when, abstains string) {
		t.Helper()
		if p.send(accept(1, 5, 38)) == nil || p.send(newMessage(raftpb.MsgVote, 3, 1, 6, nil)) == nil || !p.admit(vote(1, 7, 5, 139)) {
			t.Errorf("%s, a message was withheld", when)
		}
		// The member leaves elections to raft's timers.
		if why := p.Arbiter().State().Abstains; why != abstains {
			t.Errorf("%s, the member abstains from fast elections for the reason %q, want %q", when, why, abstains)
		}
	}
	p.SetUnverified(p.now(), true)
	check("before any peer has answered", "rollback check")

	p = newDetectingEngine(t, after)
	p.receiveAnswer(1, before, before)
	p.pass(electionTimeout)
	if got := p.rollbackEvents(); !slices.Equal(got, []RollbackEventKind{RollbackDetected}) || !p.Rollback.Detected() {
		t.Errorf("got events %v, want RollbackDetected", got)
	}
	check("after the disk rollback was reported", "rolled back")
	p.Stored(p.now(), nil, []*raftpb.Entry{{Term: new(uint64(5)), Index: new(uint64(139))}})
	if got := p.rollbackEvents(); !slices.Equal(got, []RollbackEventKind{RollbackRecovered}) {
		t.Errorf("got events %v after the log reached its previous position, want RollbackRecovered", got)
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
	if out := p.Take(); len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackFatal || out.Rollbacks[0].Other != 1 || out.Rollbacks[0].Previous.LastIndex != 139 {
		t.Errorf("got %+v, want one RollbackFatal", out.Rollbacks)
	}
}

func TestLeaderReportsDiskRollbackButKeepsLeadershipIfRecoveryIsOff(t *testing.T) {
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

func TestMemberWithUnverifiedDatabaseDoesNotCampaign(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	p.receiveAnswer(1, before, before)
	p.receiveAnswer(2, before, before)
	p.pass(electionTimeout)
	for _, unverified := range []bool{true, false} {
		p.SetUnverified(p.now(), unverified)
		got := []bool{
			p.send(newMessage(raftpb.MsgVote, 3, 1, 6, nil)) != nil, p.delivers(newMessage(raftpb.MsgVoteResp, 2, 3, 6, nil)),
			p.admit(newMessage(raftpb.MsgTimeoutNow, 1, 3, 6, nil)), p.Arbiter().State().Abstains == "",
		}
		if slices.Contains(got, unverified) {
			t.Errorf("unverified=%v: [requests votes, counts votes, accepts a transfer, may be nominated] = %v", unverified, got)
		}
		if p.send(accept(1, 6, 139)) == nil {
			t.Errorf("unverified=%v: the member does not acknowledge appends", unverified)
		}
	}
}

// A data directory from before a cluster restore holds peer positions that make all restored peers
// look rolled back.
func TestMemberWithUnverifiedDatabaseReportsNoPeerAsRolledBack(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	p.Rollback.histories.of(1).past = before
	p.Rollback.histories.of(1).incarnation = 1
	p.receiveRollbackRow(1, 1, wire.RollbackSection{Querying: true, Position: after, Start: after})
	for unverified, want := range map[bool]int{true: 0, false: 1} {
		p.SetUnverified(p.now(), unverified)
		if p.Rollback.prepareSection(); len(p.Rollback.own.Answers) != want {
			t.Errorf("unverified=%v: got answers %+v", unverified, p.Rollback.own.Answers)
		}
	}
}
