package election

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A member must not endorse a nominee whose log may be behind its own, counting entries that its
// raft has not acknowledged yet.
func TestMemberDoesNotSupportCandidateWhoseLogMayBeBehindItsOwn(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	if v := b.arbiters[2].Receive(b.now, appendMsg(1, 3, 5, 5, 10, 5)); v != Pass {
		t.Fatal("held")
	}

	// Member 3 may yet accept or reject the entry, so neither member is certain to win.
	b.kill(0)
	b.advance(60 * ms)
	if b.has(1, EventEndorsed) || b.has(2, EventEndorsed) {
		t.Errorf("the members endorsed %+v and %+v, want nobody", b.event(1, EventEndorsed), b.event(2, EventEndorsed))
	}

	b.arbiters[2].Sent(b.now, []*raftpb.Message{acceptMsg(3, 1, 5, 11)})
	b.exchange()
	if b.out[2].Inject == nil {
		t.Error("member 3 was not nominated after its raft had accepted the entry")
	}
}

// A member that cannot hear a majority must assume that the fault is its own.
func TestIsolatedMemberDoesNotSuspectLeader(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.down[0], b.down[1] = true, true
	b.arbiters[2].Down(b.now, 2)
	b.arbiters[2].Down(b.now, 1)
	b.advance(200 * ms)
	if b.has(2, EventSuspected) || b.arbiters[2].detector.suspects {
		t.Errorf("isolated member 3 suspects the leader: %+v", b.out[2].Events)
	}
}

// After a local stall, the failure detector's timers restart and no peer is suspected.
func TestMemberResumingFromStallDoesNotSuspectLeader(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.now += 500 * ms
	for _, a := range b.arbiters[1:] {
		a.Advance(b.now)
	}
	b.exchange()
	if b.has(1, EventSuspected) || !b.has(1, EventLate) {
		t.Errorf("events = %+v, want EventLate and no suspicion", b.out[1].Events)
	}
}

func TestLeaderWithoutProgressIsReplaced(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.advance(900 * ms) // The leader's rows keep arriving, but the leader's raft sends nothing.
	if b.has(1, EventSuspected) {
		t.Fatal("the leader was suspected before StallAfter")
	}
	b.advance(200 * ms)
	if e := b.event(1, EventSuspected); e.Reason != "stalled" || e.Took < 900*ms {
		t.Fatalf("suspicion event = %+v, want reason stalled and the whole stall as its duration", e)
	}
	if b.out[0].Inject != nil || b.out[1].Inject == nil {
		t.Errorf("injected %v at member 1 and %v at member 2, want a campaign at member 2 only", b.out[0].Inject, b.out[1].Inject)
	}
}

func TestLeaderThatSendsRaftNothingIsReplacedOnceRaftTimesOut(t *testing.T) {
	for _, sendsHeartbeats := range []bool{false, true} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		for range 15 {
			b.arbiters[0].Sent(b.now, nil) // The leader's row shows progress.
			if sendsHeartbeats {
				b.lead(1, 5)
			}
			b.advance(100 * ms)
		}
		if b.has(1, EventSuspected) {
			t.Fatal("the leader was suspected before raft timed out")
		}

		preVote := msg(raftpb.MsgPreVote, 3, 2, 6)
		b.arbiters[2].Sent(b.now, []*raftpb.Message{preVote})
		b.arbiters[1].Receive(b.now, preVote)
		b.advance(50 * ms)

		if replaced := b.has(1, EventStarted); replaced == sendsHeartbeats {
			t.Errorf("a leader that sends heartbeats (%v) is replaced: %v", sendsHeartbeats, replaced)
		}
	}
}

// A learner neither endorses a nominee nor is chosen as one, even if it has the longest log.
func TestLearnerNeitherSupportsNorBecomesCandidate(t *testing.T) {
	b := steadyCluster(t, On, Members{Voters: []fabric.MemberID{1, 3, 4}, Learners: []fabric.MemberID{2}}, 1, 2, 3, 4)
	b.arbiters[1].Position(b.now, 5, 5, 50)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject != nil || b.has(1, EventEndorsed) || b.out[2].Inject == nil {
		t.Errorf("injected %v at the learner and %v at member 3, want a campaign at member 3 only", b.out[1].Inject, b.out[2].Inject)
	}
}

// An election needs a majority of each half of a joint configuration.
func TestJointConfigurationNeedsBothMajorities(t *testing.T) {
	m := Members{Voters: []fabric.MemberID{1, 2, 3}, Outgoing: []fabric.MemberID{1, 4, 5}}
	b := steadyCluster(t, On, m, 1, 2, 3, 4, 5)
	b.kill(3) // Only member 5 and the leader remain of the outgoing half.
	b.advance(2 * ms)
	b.kill(0)
	b.advance(50 * ms)
	if b.has(1, EventStarted) {
		t.Errorf("an election started without a majority of the outgoing half: %+v", b.out[1].Events)
	}
	b = steadyCluster(t, On, m, 1, 2, 3, 4, 5)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject == nil {
		t.Error("no member was nominated although both majorities are alive")
	}
}

// An outgoing voter is not chosen as the nominee if an incoming voter can win.
func TestOutgoingVoterIsNotChosenAsCandidate(t *testing.T) {
	b := steadyCluster(t, On, Members{Voters: []fabric.MemberID{1, 3, 4}, Outgoing: []fabric.MemberID{1, 2, 3}}, 1, 2, 3, 4)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject != nil || b.out[2].Inject == nil {
		t.Errorf("2 %v, 3 %v", b.out[1].Inject, b.out[2].Inject)
	}
}

func TestVoterRunningStockEtcdDisablesFastElections(t *testing.T) {
	b := steadyCluster(t, On, Members{Voters: []fabric.MemberID{1, 2, 3}, Stock: true}, 1, 2, 3)
	b.kill(0)
	b.advance(200 * ms)
	for i := range b.out {
		if b.out[i].Inject != nil || len(b.out[i].Events) > 0 {
			t.Errorf("%d: %+v", i+1, b.out[i])
		}
	}
}

func TestObserveModeDoesNotInterfereWithRaft(t *testing.T) {
	b := steadyCluster(t, Observe, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	b.advance(2 * ms)
	if !b.has(1, EventNominated) || b.out[1].Inject != nil {
		t.Errorf("nominated = %v and injected %v, want a nomination event without an injected message",
			b.has(1, EventNominated), b.out[1].Inject)
	}
	if v := b.arbiters[2].Receive(b.now, msg(raftpb.MsgHeartbeat, 1, 3, 5)); v != Pass || len(b.arbiters[2].filter.held) > 0 {
		t.Errorf("verdict in mode Observe = %v, want Pass with nothing held", v)
	}
}

// A member in mode On must not count members in mode Observe among a candidate's endorsers.
func TestSupportFromMemberInObserveModeDoesNotCountTowardMajority(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.arbiters[2].SetMode(b.now, Observe)
	b.exchange()
	b.kill(0)
	b.advance(50 * ms)
	if b.out[1].Inject != nil {
		t.Error("member 2 was nominated with an endorsement from a member in mode Observe")
	}
}

func TestDisablingFastElectionsReleasesWithheldRaftMessages(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	b.advance(ms)
	first, second := msg(raftpb.MsgHeartbeat, 1, 3, 5), appendMsg(1, 3, 5, 5, 10, 5)
	for _, m := range []*raftpb.Message{first, second} {
		if v := b.arbiters[2].Receive(b.now, m); v != Hold {
			t.Fatalf("verdict for %v = %v, want Hold", m.GetType(), v)
		}
	}
	b.arbiters[2].SetMode(b.now, Off)
	if out := b.arbiters[2].Take(); !slices.Equal(out.Release, []*raftpb.Message{first, second}) {
		t.Errorf("released %v, want both held messages in order", out.Release)
	}
	b.arbiters[2].SetMode(b.now, On)
	b.exchange()
}

// A message that is withheld from raft must be released within Config.ElectionTimeout (invariant E3).
func TestWithheldRaftMessageIsReleasedWithinTimeLimit(t *testing.T) {
	b := futileElections(t)
	b.kill(0)
	b.advance(ms)
	start, m := b.now, msg(raftpb.MsgHeartbeat, 1, 3, 5)
	if v := b.arbiters[2].Receive(b.now, m); v != Hold {
		t.Fatal(v)
	}
	for len(b.out[2].Release) == 0 && b.now < start+2*time.Second {
		b.advance(ms)
	}
	if took := b.now - start; took > time.Second || len(b.out[2].Release) != 1 {
		t.Errorf("released %v after %v, want one message within a second", b.out[2].Release, took)
	}
}

// A message for which there is no room goes to raft, unless it could invalidate an endorsement.
func TestWithheldRaftMessagesAreBoundedInCountAndSize(t *testing.T) {
	for endorses, overflow := range map[bool]Verdict{false: Pass, true: Discard} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		a := b.arbiters[2]
		a.cfg.MaxHeld = 2
		a.cfg.MaxHeldBytes = 1000
		a.Withhold(!endorses)
		b.kill(0)
		b.advance(ms)

		big := appendMsg(1, 3, 5, 5, 10, 5)
		big.Entries[0].Data = make([]byte, 1001)
		if v := a.Receive(b.now, big); v != overflow {
			t.Errorf("endorses %v: verdict for a large append = %v, want %v", endorses, v, overflow)
		}
		for i, want := range []Verdict{Hold, Hold, overflow} {
			if v := a.Receive(b.now, msg(raftpb.MsgHeartbeat, 1, 3, 5)); v != want {
				t.Errorf("endorses %v: verdict for heartbeat %d = %v, want %v", endorses, i, v, want)
			}
		}
	}
}

// After three consecutive failed campaigns, the arbiter lets raft's own timers expire before it
// tries again.
func TestElectionsBackOffAfterThreeFailedCampaigns(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	campaigns := func(d time.Duration) (n int) {
		for end := b.now + d; b.now < end; {
			b.advance(ms)
			for i, a := range b.arbiters {
				m := b.out[i].Inject
				if m == nil {
					continue
				}
				n++
				b.out[i].Inject = nil
				vote := msg(raftpb.MsgVote, m.GetTo(), 1, max(a.raft.term, m.GetTerm())+1)
				vote.LogTerm, vote.Index = new(uint64(5)), new(uint64(10))
				a.Sent(b.now, []*raftpb.Message{vote})
				a.raft.role = roleFollower // The campaign is lost, and not merely slow.
				b.exchange()
			}
		}
		return n
	}
	if n := campaigns(time.Second); n != maxFailedCampaigns {
		t.Errorf("%d campaigns in the first second, want %d", n, maxFailedCampaigns)
	}
	if n := campaigns(time.Second); n != 0 {
		t.Errorf("%d campaigns in the following second, want none", n)
	}
	if reason := b.event(1, EventAbstained).Reason; reason != "backing off" {
		t.Errorf("member 2 reports the reason %q, want backing off", reason)
	}
	if n := campaigns(time.Second); n == 0 {
		t.Error("the arbiter did not try again after the backoff")
	}
	b.lead(2, b.arbiters[1].leader.claim.term+1)
	if n := b.arbiters[2].abstention.failedCampaigns; n != 0 {
		t.Errorf("failedCampaigns = %d after a leader was elected, want 0", n)
	}
}

func TestWinnerThatMayNotSendItsFirstEntriesIsNotReplaced(t *testing.T) {
	for name, tc := range map[string]struct {
		appendingTerm uint64
		wantElected   bool
	}{
		"entries of its term":        {6, true},
		"entries of an earlier term": {5, false},
	} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		for _, to := range []uint64{1, 3} {
			vote := msg(raftpb.MsgVote, 2, to, 6)
			vote.LogTerm, vote.Index, vote.Context = new(uint64(5)), new(uint64(10)), []byte("CampaignTransfer")
			b.arbiters[0].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgTimeoutNow, 1, 2, 5)})
			b.exchange()
			b.arbiters[1].Sent(b.now, []*raftpb.Message{vote})
			b.arbiters[to-1].Receive(b.now, vote)
			b.arbiters[to-1].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgVoteResp, to, 2, 6)})
		}
		b.arbiters[1].Appending(b.now, tc.appendingTerm)
		b.advance(100 * ms)
		if elected := b.has(2, EventElected); elected != tc.wantElected {
			t.Errorf("%s: the candidate counts as elected = %v, want %v", name, elected, tc.wantElected)
		}
		if b.has(2, EventStarted) {
			t.Errorf("%s: another election started", name)
		}
	}
}

// A member that has endorsed a nominee holds back the campaigns of other members.
func TestCompetingCampaignsAreHeldBack(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.kill(0)
	b.advance(ms)
	if v := b.arbiters[4].Receive(b.now, msg(raftpb.MsgVote, 3, 5, 6)); v != Hold {
		t.Errorf("verdict for member 3's competing campaign = %v, want Hold", v)
	}
	if v := b.arbiters[4].Receive(b.now, msg(raftpb.MsgVote, 2, 5, 6)); v != Pass {
		t.Errorf("verdict for the nominee's campaign = %v, want Pass", v)
	}
}

// A pre-vote that the local raft starts during an election must not create a second candidate.
func TestLocalPreVoteDuringElectionCreatesNoSecondCandidate(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	b.advance(2 * ms)
	pre := msg(raftpb.MsgPreVote, 3, 2, 6)
	pre.LogTerm, pre.Index = new(uint64(5)), new(uint64(10))
	b.arbiters[2].Sent(b.now, []*raftpb.Message{pre})
	if b.arbiters[2].pledge.binds() {
		t.Error("the member's own pre-vote made it stop supporting other candidates")
	}
	grant := msg(raftpb.MsgPreVoteResp, 2, 3, 6)
	if v := b.arbiters[2].Receive(b.now, grant); v != Discard {
		t.Errorf("verdict for a grant during the election = %v, want Discard", v)
	}
	b.advance(untilGivenUp)
	if v := b.arbiters[2].Receive(b.now, grant); v != Discard {
		t.Errorf("verdict for a late grant of the same pre-vote = %v, want Discard", v)
	}
	b.arbiters[2].Sent(b.now, []*raftpb.Message{pre})
	if v := b.arbiters[2].Receive(b.now, grant); v != Pass {
		t.Errorf("verdict for a grant of a new pre-vote after the election was abandoned = %v, want Pass", v)
	}
}

// Raft would count a grant for a term that it has already reached towards its next pre-vote. The
// arbiter must drop such a grant.
func TestPreVoteGrantForEarlierTermIsDiscarded(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	b.advance(untilGivenUp)
	for term, want := range map[uint64]Verdict{5: Discard, 6: Pass} {
		pre := msg(raftpb.MsgPreVote, 3, 2, 6)
		pre.LogTerm, pre.Index = new(uint64(5)), new(uint64(10))
		b.arbiters[2].Sent(b.now, []*raftpb.Message{pre})
		if v := b.arbiters[2].Receive(b.now, msg(raftpb.MsgPreVoteResp, 2, 3, term)); v != want {
			t.Errorf("verdict for a grant for term %d with raft at term 5 = %v, want %v", term, v, want)
		}
	}
}

// A leader responds to a leader of an older term with a MsgAppResp that has no index. The arbiter
// must not conclude that it has become a follower.
func TestLeaderRespondingToOldLeaderKeepsItsRole(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.arbiters[0].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgAppResp, 1, 3, 5)})
	b.advance(20 * ms)
	if b.has(0, EventSuspected) || b.has(1, EventSuspected) {
		t.Errorf("the leader is suspected: %+v", b.out[0].Events)
	}
}

// A pre-candidate ignores a MsgTimeoutNow of its own term, so its pre-vote has to end first.
func TestChosenCandidatesPendingPreVoteIsEndedBeforeItIsToldToCampaign(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	pre := msg(raftpb.MsgPreVote, 2, 3, 6)
	pre.LogTerm, pre.Index = new(uint64(5)), new(uint64(10))
	b.arbiters[1].Sent(b.now, []*raftpb.Message{pre})
	b.kill(0)
	b.advance(40 * ms)
	if o := b.out[1]; o.Inject.GetTerm() != 5 || len(o.Rejections) != 2 {
		t.Errorf("injected %v after %v, want term 5 after a rejection from each peer", o.Inject, o.Rejections)
	}
}

func TestImplausiblyHighTermAnnouncedByPeerIsIgnored(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	s := b.arbiters[2].publisher.last
	s.claim = claim{5 + MaxTermLift + 1, 3, claimCampaign}
	row := fabric.Row{Owner: 3, Incarnation: 1, Version: 1 << 40, Sections: s.append(nil)}
	must(b.arbiters[1].Row(b.now, &row))
	b.exchange()
	if !b.has(1, EventRefusedTerm) || b.arbiters[1].leader.claim.term != 5 {
		t.Errorf("claim = %+v, want term 5 and an EventRefusedTerm", b.arbiters[1].leader.claim)
	}
}

// A restarted member must wait until any endorsement that it gave before the restart has expired,
// so that it never endorses two nominees in one election attempt (invariant E4).
func TestRestartedMemberWaitsBeforeSupportingCandidates(t *testing.T) {
	a, err := New(Config{Self: 1}, 0)
	must(err)
	must(a.SetMembers(0, voters(1, 2, 3)))
	a.SetMode(0, On)
	a.Position(0, 5, 5, 10)
	if why := a.abstention.reason(); why != "restarted" {
		t.Errorf("reason to abstain at startup = %q, want restarted", why)
	}
	a.now = RestartPause
	if why := a.abstention.reason(); why != "" {
		t.Errorf("reason to abstain after five attempt timeouts = %q, want none", why)
	}
}

// During a leadership transfer, the target's campaign passes and all others are held.
func TestLeadershipTransferAdmitsOnlyTransfereeCampaign(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	vote := func(from, to uint64) *raftpb.Message {
		m := msg(raftpb.MsgVote, from, to, 6)
		m.Context = []byte("CampaignTransfer")
		return m
	}
	if v := b.arbiters[2].Receive(b.now, msg(raftpb.MsgTimeoutNow, 1, 3, 5)); v != Pass {
		t.Errorf("verdict for the leader's MsgTimeoutNow = %v, want Pass", v)
	}
	if v := b.arbiters[1].Receive(b.now, msg(raftpb.MsgTimeoutNow, 5, 2, 5)); v != Hold {
		t.Errorf("verdict for a follower's MsgTimeoutNow = %v, want Hold", v)
	}
	early := vote(3, 4)
	if v := b.arbiters[3].Receive(b.now, early); v != Hold {
		t.Fatalf("verdict for a campaign before the transfer is announced = %v, want Hold", v)
	}
	b.arbiters[0].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgTimeoutNow, 1, 3, 5)})
	b.exchange()
	if !slices.Contains(b.out[3].Release, early) {
		t.Error("the target's campaign was not released after the leader's row announced the transfer")
	}
	if v := b.arbiters[4].Receive(b.now, vote(3, 5)); v != Pass {
		t.Errorf("verdict for the target's campaign = %v, want Pass", v)
	}
	if v := b.arbiters[1].Receive(b.now, vote(5, 2)); v != Hold {
		t.Errorf("verdict for another member's campaign = %v, want Hold", v)
	}
}

// Without PreVote and CheckQuorum, a member whose term is ahead can rejoin only by campaigning. Its
// campaign must then be delayed and not dropped.
func TestCampaignAgainstHealthyLeaderIsDroppedOnlyWithPreVoteOrCheckQuorum(t *testing.T) {
	for _, guarded := range []bool{true, false} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		a := b.arbiters[1]
		a.cfg.PreVote, a.cfg.CheckQuorum = guarded, guarded
		m := msg(raftpb.MsgVote, 3, 2, 9)
		if v := a.Receive(b.now, m); v != Hold {
			t.Fatal(v)
		}
		for range 11 {
			b.lead(1, 5)
			b.advance(100 * ms)
		}
		if released := slices.Contains(b.out[1].Release, m); released == guarded ||
			b.has(1, EventDiscarded) != guarded || len(a.filter.held) > 0 {
			t.Errorf("with PreVote and CheckQuorum set to %v, released = %v", guarded, released)
		}
	}
}

func TestInvalidElectionStateFromPeerIsRejected(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	good := b.arbiters[2].publisher.last
	good.endorsement = endorsement{5, 2, 3}
	version := uint64(1 << 40)
	row := func(s section) error {
		version++
		return b.arbiters[1].Row(b.now, &fabric.Row{Owner: 3, Incarnation: 1, Version: version, Sections: s.append(nil)})
	}
	must(row(good))
	for name, change := range map[string]func(*section){
		"leader or candidate regressed": func(s *section) { s.claim.term-- },
		"changed within one term":       func(s *section) { s.claim.member = 2 },
		"endorsed two candidates":       func(s *section) { s.endorsement.nominee = 2 },
		"regressed to an earlier":       func(s *section) { s.endorsement.attempt = 1 },
		"progress counter decreased":    func(s *section) { s.progress-- },
		"above its upper bound":         func(s *section) { s.upper = entry{} },
		"reserved bits":                 func(s *section) { s.flags |= 1 << 31 },
		"are both set":                  func(s *section) { s.flags |= flagObserves },
		"invalid announcement":          func(s *section) { s.claim.kind = claimNone },
		"must name both":                func(s *section) { s.endorsement = endorsement{0, 0, 3} },
	} {
		bad := good
		change(&bad)
		if err := row(bad); !errors.Is(err, ErrRow) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if b.arbiters[1].roster.peer(3).row.endorsement != good.endorsement {
		t.Error("an invalid row replaced the peer's last valid row")
	}
	if err := b.arbiters[1].Row(b.now, &fabric.Row{
		Owner:       3,
		Incarnation: 1,
		Version:     version + 1,
		Sections:    fabric.AppendSection(nil, fabric.Section{ID: 77}),
	}); err != nil {
		t.Errorf("Row() with only unknown sections = %v, want nil", err)
	}
}

func TestParseModeInvertsString(t *testing.T) {
	for _, m := range []Mode{Off, Observe, On} {
		if got, err := ParseMode(m.String()); err != nil || got != m {
			t.Errorf("%v: %v, %v", m, got, err)
		}
	}
	if _, err := ParseMode("perhaps"); err == nil {
		t.Error("ParseMode accepted an unknown mode")
	}
}

func TestValidateReportsEveryInvalidField(t *testing.T) {
	err := Config{ElectionTimeout: -time.Second, Beat: time.Second, MaxHeld: -1}.Validate()
	for _, want := range []string{"Self", "ElectionTimeout", "Beat", "MaxHeld"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v does not mention %s", err, want)
		}
	}
	if err := (Config{Self: 1}).Validate(); err != nil {
		t.Errorf("Validate() of the defaults = %v, want nil", err)
	}
	if _, err := New(Config{}, 0); err == nil {
		t.Error("New accepted an invalid Config")
	}
}

func TestTooManyMembersDisableFastElections(t *testing.T) {
	a, err := New(Config{Self: 1}, 0)
	must(err)
	var m Members
	for i := range fabric.MemberID(MaxMembers + 1) {
		m.Voters = append(m.Voters, i+1)
	}
	a.SetMode(0, On)
	if err := a.SetMembers(0, m); !errors.Is(err, errTooMany) || a.mode != Off {
		t.Errorf("%v, %v", err, a.mode)
	}
}

// After Restarted, the arbiter accepts a peer's row whose incarnation is lower than the recorded
// one.
func TestLowerIncarnationIsAcceptedOncePeerIsReportedRestarted(t *testing.T) {
	b := newTestCluster(t, On, Members{Voters: []fabric.MemberID{1, 2, 3}}, 1, 2, 3)
	a := b.arbiters[0]
	counts := func(incarnation uint64) bool {
		must(a.Row(b.now, &fabric.Row{Owner: 2, Incarnation: incarnation, Version: 1, Sections: b.arbiters[1].AppendSection(nil)}))
		return a.roster.peer(2).incarnation == incarnation
	}
	if !counts(math.MaxUint64) || counts(7) {
		t.Error("the arbiter did not keep the highest incarnation")
	}
	a.Restarted(2)
	if !counts(7) || !counts(8) {
		t.Error("rows of the new incarnation were ignored after Restarted")
	}
}
