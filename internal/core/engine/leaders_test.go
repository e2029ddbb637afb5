package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

const (
	claimedTerm = 5
	// stranger is the ID of no member.
	stranger fabric.MemberID = 0xabc
)

// newClusterMember returns the engine of member 1 in a cluster of the given size.
func newClusterMember(t *testing.T, size fabric.MemberID) *testEngine {
	e := newTestEngine(t, 1, nil)
	voters := []fabric.MemberID{1}
	for id := fabric.MemberID(2); id <= size; id++ {
		e.meet(id)
		voters = append(voters, id)
	}

	e.Configured(e.now(), election.Members{Voters: voters})
	return e
}

// claims delivers a message of the given type from a member that claims to lead claimedTerm, and reports
// whether raft gets it.
func (p *testEngine) claims(id fabric.MemberID, typ raftpb.MessageType) bool {
	return p.Receive(p.now(), id, newMessage(typ, uint64(id), uint64(p.cfg.Self), claimedTerm, nil))
}

// acknowledges delivers a row in which follower has answered leader in claimedTerm.
func (p *testEngine) acknowledges(follower, leader fabric.MemberID, typ raftpb.MessageType, index uint64) {
	p.t.Helper()
	m := newMessage(typ, uint64(follower), uint64(leader), claimedTerm, nil)
	if typ == raftpb.MsgAppResp {
		m.Index = &index
	}

	writer := wire.NewRowWriter(follower)
	writer.Note(m)
	row := fabric.Row{Owner: follower, Incarnation: 1, Version: 1, Sections: writer.AppendSection(nil)}
	if _, err := p.Row(p.now(), &row, udp, nil); err != nil {
		p.t.Fatal(err)
	}
}

func (p *testEngine) seesFollow(follower, leader fabric.MemberID) {
	p.acknowledges(follower, leader, raftpb.MsgHeartbeatResp, 0)
}

// expectFinding checks that the engine has reported exactly one finding, with the given verdict and members.
func (p *testEngine) expectFinding(verdict audit.Verdict, member fabric.MemberID, involved ...fabric.MemberID) {
	p.t.Helper()
	found := p.Take().Findings
	if len(found) != 1 {
		p.t.Fatalf("got %d findings, want 1: %+v", len(found), found)
	}

	f := found[0]
	if f.Verdict != verdict {
		p.t.Errorf("the finding has the verdict %s, want %s", f.Verdict, verdict)
	}
	if f.Member != member {
		p.t.Errorf("the finding is about member %s, want %s", f.Member, member)
	}
	if !slices.Equal(f.Involved, involved) {
		p.t.Errorf("the finding involves %v, want %v", f.Involved, involved)
	}
}

func TestFollowerThatActsAsLeaderIsRefusedAndNamed(t *testing.T) {
	for _, impostor := range []fabric.MemberID{3, stranger} {
		e := newClusterMember(t, 3)
		e.claims(2, raftpb.MsgHeartbeat)
		e.seesFollow(3, 2)

		// The leader's silence does not help, as long as it is known to have had support.
		e.pass(time.Minute)
		for _, typ := range []raftpb.MessageType{raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgReadIndexResp} {
			if e.claims(impostor, typ) {
				t.Errorf("raft got a %v from member %s", typ, impostor)
			}
		}
		e.expectFinding(audit.Impostor, impostor)

		if !e.claims(2, raftpb.MsgApp) {
			t.Error("the leader is refused")
		}
	}
}

func TestLaggingMemberFollowsLeaderThatItDoesNotKnow(t *testing.T) {
	e := newClusterMember(t, 3)
	e.Receive(e.now(), 2, newMessage(raftpb.MsgHeartbeat, 2, 1, claimedTerm-1, nil))

	if !e.claims(stranger, raftpb.MsgApp) || len(e.Take().Findings) > 0 {
		t.Error("want the leader of a new term followed without a finding")
	}
}

func TestLeaderThatMajorityFollowsReplacesFasterImpostor(t *testing.T) {
	for name, support := range map[string]func(*testEngine){
		"by the rows of others": func(e *testEngine) {
			e.seesFollow(4, 2)
			e.seesFollow(5, 2)
		},
		"by a row and this member's vote": func(e *testEngine) {
			e.seesFollow(4, 2)
			e.send(newMessage(raftpb.MsgVoteResp, 1, 2, claimedTerm, nil))
		},
	} {
		e := newClusterMember(t, 5)
		e.claims(3, raftpb.MsgHeartbeat)
		if e.claims(2, raftpb.MsgHeartbeat) {
			t.Errorf("%s: the second claimant is followed without a majority", name)
		}
		e.expectFinding(audit.TwoLeaders, 0, 2, 3)

		support(e)
		if !e.claims(2, raftpb.MsgHeartbeat) || e.claims(3, raftpb.MsgHeartbeat) {
			t.Errorf("%s: want only the member with the majority followed", name)
		}
	}
}

// Stock members publish no rows.
func TestSingleForgedMessageLocksOutLeaderOnlyForElectionTimeout(t *testing.T) {
	e := newClusterMember(t, 3)
	e.claims(stranger, raftpb.MsgHeartbeat)

	e.pass(defaultRaftTimeout - ms)
	if e.claims(2, raftpb.MsgHeartbeat) {
		t.Error("the second claimant is followed before the first has fallen silent")
	}
	e.pass(ms)
	if !e.claims(2, raftpb.MsgHeartbeat) {
		t.Error("the leader is locked out")
	}
}

// The first claimant may have got this member's vote, and then have voted for the second.
func TestVoterIsNamedOnlyIfItContradictsItself(t *testing.T) {
	e := newClusterMember(t, 3)
	e.send(newMessage(raftpb.MsgVoteResp, 1, 3, claimedTerm, nil))
	e.claims(3, raftpb.MsgHeartbeat)

	// A leader answers its deposed predecessor in this way.
	e.acknowledges(2, 3, raftpb.MsgAppResp, 0)
	e.claims(2, raftpb.MsgHeartbeat)
	e.expectFinding(audit.TwoLeaders, 0, 2, 3)
}

// etcd refuses the messages of a removed member only after the engine has seen them.
func TestClaimsToHighTermsDoNotUnguardTheCurrentOne(t *testing.T) {
	e := newClusterMember(t, 3)
	e.claims(2, raftpb.MsgHeartbeat)
	for term := range uint64(10 * maxTermClaims) {
		e.Receive(e.now(), stranger, newMessage(raftpb.MsgHeartbeat, uint64(stranger), 1, 1000-term, nil))
	}

	if e.claims(3, raftpb.MsgApp) || len(e.leaders.claims) > maxTermClaims {
		t.Errorf("the impostor was admitted, or %d claims are kept", len(e.leaders.claims))
	}
}

func TestDeposedLeaderReachesRaft(t *testing.T) {
	e := newClusterMember(t, 3)
	e.claims(2, raftpb.MsgHeartbeat)
	e.send(newMessage(raftpb.MsgHeartbeatResp, 1, 3, claimedTerm+1, nil))

	if !e.claims(2, raftpb.MsgHeartbeat) {
		t.Error("raft cannot tell the leader of a past term to step down")
	}
}

func TestLoserThatGotThisMembersVoteDoesNotDisplaceLeader(t *testing.T) {
	e := newClusterMember(t, 5)
	e.send(newMessage(raftpb.MsgVoteResp, 1, 3, claimedTerm, nil))
	e.claims(2, raftpb.MsgApp)

	if e.claims(3, raftpb.MsgApp) || !e.claims(2, raftpb.MsgApp) {
		t.Error("the member follows the loser")
	}
}
