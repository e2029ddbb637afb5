package election

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Counterexamples: interleavings that once broke E1 in a campaign of simulations, each as small as
// possible. At the start 1 leads term 5, and all logs end at (5, 10); see steady.

func preVote(from, to, term uint64) *raftpb.Message {
	m := msg(raftpb.MsgPreVote, from, to, term)
	m.LogTerm, m.Index = new(uint64(5)), new(uint64(10))
	return m
}

func forcedVote(from, to, term uint64) *raftpb.Message {
	m := preVote(from, to, term)
	m.Type, m.Context = raftpb.MsgVote.Enum(), []byte("CampaignTransfer")
	return m
}

// No majority knows the ends of its logs, so raft is on its own, and two members' timers fire
// together. A third one grants both pre-votes, and both campaign.
//
//	2 > 4 MsgPreVote 6    granted
//	3 > 4 MsgPreVote 6    granted as well: 2 and 3 campaign, 4 can vote for one only
func TestOnlyOnePreVotePassesWhenArbiterAbstains(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
	b.arbiters[3].position = position{} // 4 has restarted
	b.advance(10 * ms)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject != nil || b.event(1, EventAbstained).Reason != "majority unknown" {
		t.Fatalf("2 is told %v", b.out[1].Inject)
	}
	if v := b.arbiters[3].Receive(b.now, preVote(2, 4, 6)); v != Pass {
		t.Fatalf("2's pre-vote: %v", v)
	}
	second := preVote(3, 4, 6)
	if v := b.arbiters[3].Receive(b.now, second); v != Hold {
		t.Errorf("3's pre-vote beside it: %v", v)
	}
	b.advance(150 * ms)
	if slices.Contains(b.out[3].Release, second) {
		t.Error("3's pre-vote is released later")
	}
}

// A pre-vote from before an election comes to raft after it.
//
//	4 > 3 MsgPreVote 6    held: 3 does not suspect the leader yet
//	4 > 2 MsgPreVote 6    granted
//	all suspect 1; 2, 3 and 4 endorse 2, its vote requests for 6 leave, it dies
//	without it no majority is left: 3 releases 4's pre-vote and grants it
//	4 campaigns for 6 as well, in which 3 votes for 2: nobody wins
func TestEndorsementSupersedesEarlierPreVotes(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
	early := preVote(4, 3, 6)
	b.arbiters[3].Sent(b.now, []*raftpb.Message{early})
	if v := b.arbiters[2].Receive(b.now, early); v != Hold {
		t.Fatalf("4's pre-vote against a leader that works: %v", v)
	}
	b.kill(0)
	b.advance(30 * ms)
	if b.out[1].Inject == nil || b.arbiters[3].endorsement.nominee != 2 || b.arbiters[2].endorsement.nominee != 2 {
		t.Fatalf("3 endorses %v, 4 %v", b.arbiters[2].endorsement, b.arbiters[3].endorsement)
	}
	b.kill(1)
	b.advance(10 * ms)
	if slices.Contains(b.out[2].Release, early) {
		t.Error("4's pre-vote is released after the election")
	}
	if v := b.arbiters[3].Receive(b.now, msg(raftpb.MsgPreVoteResp, 3, 4, 6)); v != Discard {
		t.Errorf("a grant of it: %v", v)
	}
}

// A vote request is still under way when its candidate is dead and another pre-vote has been
// granted. If it got the vote, the other one could not win.
//
//	no majority endorses; 2 > 3 MsgPreVote 6   granted
//	4's MsgVote 6 comes, 4 is dead: 3 votes for it, and refuses 2
func TestPledgedMemberDoesNotVoteForCrashedCandidate(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
	b.kill(0)
	b.kill(3)
	b.advance(2 * ms)
	if v := b.arbiters[2].Receive(b.now, preVote(2, 3, 6)); v != Pass {
		t.Fatalf("2's pre-vote: %v", v)
	}
	late := msg(raftpb.MsgVote, 4, 3, 6)
	if v := b.arbiters[2].Receive(b.now, late); v != Hold {
		t.Errorf("the dead candidate's request: %v", v)
	}
	b.advance(150 * ms)
	if slices.Contains(b.out[2].Release, late) {
		t.Error("it is released later")
	}
}

// Two members gave up an election at different times. Each starts again when its backoff is over,
// while the other one backs off, for ever.
//
//	2 gives up, and backs off; 3 stood still, and starts while 2 backs off; it gives up
//	2 starts while 3 backs off …
func TestElectionWaitsUntilMajorityHasFinishedBackoff(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.arbiters[1].backoffUntil = b.now + 60*ms
	b.arbiters[2].backoffUntil = b.now + 140*ms // longer than an election of 2's would last
	b.advance(10 * ms)
	b.kill(0)
	b.advance(120 * ms)
	if b.has(1, EventEndorsed) || b.arbiters[1].fenced {
		t.Error("2 begins while 3 rests")
	}
	b.advance(20 * ms)
	if b.out[1].Inject == nil {
		t.Error("2 is not nominated when both can")
	}
}

// A member stands still for less than suspect-after. Meanwhile endorsements of an attempt that is
// long over wait for it.
//
//	2 stops; 3 endorses 2, then 3, then 2, …
//	2 goes on: it sees itself endorsed by a majority, and campaigns beside 3
func TestEndorsementsQueuedDuringStallDoNotNominate(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.down[1] = true
	b.kill(0)
	b.arbiters[1].Down(b.now, 1)
	s := b.arbiters[2].lastSection
	s.flags |= flagSuspects | flagFenced
	s.endorsement = endorsement{5, 1, 2}
	b.now = b.arbiters[1].Deadline() + b.arbiters[1].cfg.AttemptTimeout/2 + ms
	must(b.arbiters[1].Row(b.now, &fabric.Row{Owner: 3, Incarnation: 1, Version: 1 << 40, Sections: s.append(nil)}))
	if out := b.arbiters[1].Take(); out.Inject != nil {
		t.Error("2 is nominated with an old word")
	}
	if why := b.arbiters[1].whyAbstaining(); why != "late" {
		t.Errorf("2 could endorse: %q", why)
	}
	if b.has(1, EventLate) {
		t.Error("half an AttemptTimeout is reported as a loop that stood still")
	}
}

// A nominee campaigns after it was given up.
//
//	2, 3 and 4 endorse 2; 2 is lifted to term 6, and hangs before its requests for 7 leave
//	3, 4 and 5 endorse 3: it wins term 6
//	2 goes on, and its requests for 7 depose 3
func TestLaterAttemptsUseHigherTerms(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.arbiters[1].role = roleCampaigner // a candidate's term has to be lifted
	b.kill(0)
	b.advance(25 * ms)
	first := b.out[1].Inject
	if first == nil || first.GetTerm() != 6 {
		t.Fatalf("2 is told %v", first)
	}
	b.advance(25 * ms)
	if second := b.out[2].Inject; second == nil || second.GetTerm()+1 <= first.GetTerm()+1 {
		t.Errorf("2 may campaign for %d, 3 is told %v", first.GetTerm()+1, second)
	}
}

// The same when a campaign has raised the term between the two.
//
//	1 is dead; 2 is nominated, its request for 6 reaches 5, it dies
//	3 is nominated in attempt 2 of term 5, and hangs before its requests for 8 leave
//	the request for 6 makes all start again in term 6: 4 wins term 7 in attempt 1
//	3 goes on, and its requests for 8 depose 4
func TestAttemptsAreCountedAcrossTerms(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6, 7), 1, 2, 3, 4, 5, 6, 7)
	b.kill(0)
	b.advance(25 * ms)
	if m := b.out[2].Inject; m == nil || b.arbiters[3].endorsement != (endorsement{5, 2, 3}) {
		t.Fatalf("3 is told %v, 4 endorses %+v", m, b.arbiters[3].endorsement)
	}
	reach := b.out[2].Inject.GetTerm() + 1
	b.arbiters[4].adoptClaim(claim{6, 2, claimCampaign}) // its raft says so
	b.arbiters[4].step()
	b.exchange()
	b.kill(1)
	b.down[2] = true
	b.advance(100 * ms)
	if m := b.out[3].Inject; m == nil || m.GetTerm()+1 <= reach {
		t.Errorf("3 may campaign for %d, 4 is told %v in attempt %+v", reach, m, b.arbiters[3].endorsement)
	}
}

// A nominee whose disk is slow endorses another one before its own requests leave.
func TestNomineeIsPledgedToItself(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject == nil || !b.arbiters[1].isPledged() {
		t.Errorf("2 is told %v, tied: %v", b.out[1].Inject, b.arbiters[1].isPledged())
	}
}

// The answer to a leader of an older term replaces the one to the newer leader's append, since etcd
// sends only the last MsgAppResp of a Ready. Then the end of the log stays uncertain, and the
// member that seems to have the longest log is nominated.
func TestOldLeaderMessageIsHeldWhileAppendIsPending(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[2]
	if v := a.Receive(b.now, appendMsg(2, 3, 6, 5, 20, 6)); v != Pass {
		t.Fatal(v)
	}
	old := msg(raftpb.MsgHeartbeat, 1, 3, 5)
	if v := a.Receive(b.now, old); v != Hold {
		t.Errorf("the old leader's heartbeat: %v", v)
	}
	reject := acceptMsg(3, 2, 6, 20)
	reject.Reject = new(true)
	a.Sent(b.now, []*raftpb.Message{reject})
	if out := a.Take(); !slices.Contains(out.Release, old) || a.position.highest() != (entry{5, 10}) {
		t.Errorf("after the answer: released %v, position %+v", out.Release, a.position)
	}
}

// A vote request for a term that raft has left has no effect on it, and is no round.
func TestVoteRequestForOldTermIsDiscarded(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[2]
	a.Receive(b.now, msg(raftpb.MsgHeartbeat, 2, 3, 8))
	if v := a.Receive(b.now, msg(raftpb.MsgVote, 1, 3, 7)); v != Discard {
		t.Errorf("a request of an older term: %v", v)
	}
}

// Raft is on its own. The claim on the term is of a campaign that is long over, and its candidate
// is alive.
//
//	2 campaigned for 6 and did not win; nobody knows the end of its log
//	4 > 2, 3 MsgPreVote 7   granted
//	2 > 3 MsgPreVote 7      as the claim is 2's, 2 and 3 are not pledged for it: granted as well
//	2 and 4 both campaign for 7, and neither wins
func TestCampaignThatIsOverIsNotPreferred(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
	b.kill(0)
	for _, a := range b.arbiters[1:] {
		a.position = position{}
		a.adoptClaim(claim{6, 2, claimCampaign})
	}
	if v := b.arbiters[2].Receive(b.now, msg(raftpb.MsgVote, 2, 3, 6)); v != Pass {
		t.Fatalf("2's request for the term that it claims: %v", v)
	}
	for _, a := range b.arbiters[1:] {
		a.raiseTerm(6)
	}
	b.advance(150 * ms)
	for i, to := range []uint64{2, 3} {
		if v := b.arbiters[i+1].Receive(b.now, preVote(4, to, 7)); v != Pass {
			t.Fatalf("4's pre-vote to %d: %v", to, v)
		}
	}
	second := preVote(2, 3, 7)
	b.arbiters[1].Sent(b.now, []*raftpb.Message{second})
	if v := b.arbiters[2].Receive(b.now, second); v != Hold {
		t.Errorf("2's pre-vote beside it: %v", v)
	}
	if v := b.arbiters[1].Receive(b.now, msg(raftpb.MsgPreVoteResp, 3, 2, 7)); v != Discard {
		t.Errorf("a grant of it: %v", v)
	}
}

// Two of six are dead, so all others have to agree. All but 5 give up an election, and 5 sees that
// they back off.
//
//	attempts 1, 2, 3: 2, 3 and 4 are endorsed, and do not campaign
//	2, 3, 4 give up and forget that; 5 does not: its election ends as no majority is left
//	after Backoff 2, 3 and 4 endorse 2; 5 endorses itself, since the others failed
func TestAllMembersClearExclusionsWhenElectionEnds(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6), 1, 2, 3, 4, 5, 6)
	b.kill(5)
	b.kill(0)
	b.advance(20 * ms)
	b.arbiters[4].fencedAt += 5 * ms
	b.advance(200 * ms)
	if !b.has(1, EventGaveUp) || b.has(4, EventGaveUp) || b.arbiters[4].endorsement != (endorsement{5, 3, 4}) {
		t.Fatalf("2 gave up: %v, 5: %v, %+v", b.has(1, EventGaveUp), b.has(4, EventGaveUp), b.arbiters[4].endorsement)
	}
	b.out[1] = Output{}
	b.advance(b.arbiters[1].cfg.Backoff - 80*ms)
	if want := (endorsement{5, 4, 2}); b.out[1].Inject == nil || b.arbiters[4].endorsement != want {
		t.Errorf("after the rest 5 endorses %+v, 2 is told %v", b.arbiters[4].endorsement, b.out[1].Inject)
	}
}

// splitCluster is six members of which two die, and of the others each two know of
// failures of the other two.
func splitCluster(t *testing.T) *testCluster {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6), 1, 2, 3, 4, 5, 6)
	for i, a := range b.arbiters[1:5] {
		a.excluded = [][]fabric.MemberID{{4, 5}, {2, 3}}[i/2]
	}
	b.kill(5)
	b.kill(0)
	return b
}

// The same four. Each two of them know of failures that the others do not know of.
//
//	2 and 3 endorse 2; 4 and 5 endorse 4
//	2 and 3 start attempt 2 without exclusions, with 2
//	4 and 5 see that, move on with theirs, and endorse 4 again
func TestSplitClearsExclusionsAtAllMembers(t *testing.T) {
	b := splitCluster(t)
	b.advance(2 * ms)
	if two, four := b.arbiters[2].endorsement.nominee, b.arbiters[4].endorsement.nominee; two != 2 || four != 4 {
		t.Fatalf("3 endorses %d, 5 endorses %d", two, four)
	}
	for _, a := range b.arbiters[1:3] {
		a.endorsedAt -= 2 * ms
	}
	b.advance(b.arbiters[1].cfg.AttemptTimeout)
	if want := (endorsement{5, 2, 2}); b.out[1].Inject == nil || b.arbiters[3].endorsement != want {
		t.Errorf("in attempt 2 4 endorses %+v, 2 is told %v", b.arbiters[3].endorsement, b.out[1].Inject)
	}
}

// A nominee learns of a newer term before it has endorsed itself.
//
//	3 is nominated in attempt 1 of term 5, its request for 7 reaches 4 alone, it dies
//	5, 6, 7, 8 and 9, a majority, endorse 4 in attempt 2 of term 5; 4's raft is at 7
//	4 endorses itself in term 7; the others wait for attempt 2 until their time is over, and exclude 4
func TestEndorsementEndsWhenNomineeReachesNewerTerm(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6, 7, 8, 9), 1, 2, 3, 4, 5, 6, 7, 8, 9)
	b.kill(1)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[2].Inject == nil {
		t.Fatalf("5 endorses %+v", b.arbiters[4].endorsement)
	}
	if v := b.arbiters[3].Receive(b.now, forcedVote(3, 4, 7)); v != Pass {
		t.Fatalf("3's request: %v", v)
	}
	b.down[2] = true
	for _, a := range b.arbiters[4:] { // before 4's row comes
		a.Down(b.now, 3)
		a.endorsement = endorsement{5, 2, 4}
		a.endorsing, a.endorsedAt = true, b.now
		a.step()
	}
	b.arbiters[3].Down(b.now, 3)
	b.exchange()
	b.advance(ms)
	if want := (endorsement{7, 3, 4}); b.out[3].Inject == nil || b.arbiters[8].endorsement != want {
		t.Errorf("9 endorses %+v, open: %v; 4 endorses %+v, and is told %v", b.arbiters[8].endorsement, b.arbiters[8].endorsing, b.arbiters[3].endorsement, b.out[3].Inject)
	}
}

// Others wait for a member that hangs and is not suspected yet.
//
//	1 is dead, 2 was nominated and hangs, which only silence shows
//	3 and 4 endorse 3 in attempt 2, 5 endorses 4, and learns of a newer term
//	3 and 4 wait for 2's endorsement until their time is over, and exclude 3
func TestAbsentMembersAreNotWaitedFor(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.down[1] = true
	b.kill(0)
	b.advance(b.arbiters[3].cfg.IdleBeat + b.arbiters[3].cfg.AttemptTimeout + 2*ms)
	for _, a := range b.arbiters[2:4] {
		a.endorsement, a.endorsing, a.endorsedAt = endorsement{5, 20, 3}, true, b.now
	}
	b.publish(2)
	b.arbiters[4].endorsement = endorsement{5, 20, 4}
	b.arbiters[4].adoptClaim(claim{6, 2, claimCampaign})
	b.publish(4)
	if a := b.arbiters[3]; !a.hears(2) || a.canStillBeNominated() || a.mayHaveBeenNominated() {
		t.Errorf("2 is heard: %v, 3 may be nominated: %v, may have been: %v", a.hears(2), a.canStillBeNominated(), a.mayHaveBeenNominated())
	}
	b.arbiters[3].peer(2).Last = b.now // the control: 2 may be about to endorse somebody
	if a := b.arbiters[3]; !a.canStillBeNominated() || !a.mayHaveBeenNominated() {
		t.Errorf("with 2 at work 3 may be nominated: %v, may have been: %v", a.canStillBeNominated(), a.mayHaveBeenNominated())
	}
}

// Nobody is endorsed who would need an absent member's endorsement. Otherwise the attempt would be
// over at once, and the next one, as often as anything happens.
func TestNoAttemptStartsThatNeedsAbsentMember(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.arbiters[1].pledgedTo, b.arbiters[1].pledgedUntil = 3, b.now+time.Second // it is alive and endorses nobody
	b.kill(0)
	b.advance(5 * ms)
	b.down[1] = true
	b.advance(55 * ms)
	if a := b.arbiters[2]; !a.hears(2) || !a.fenced || a.endorsement.attempt > 1 || a.endorsing {
		t.Errorf("2 is heard: %v; 3 is sealed: %v, endorses %+v, open: %v", a.hears(2), a.fenced, a.endorsement, a.endorsing)
	}
}

// Raft is on its own, after a campaign for a raised term that reached few.
//
//	3 campaigned for 8, its request reached 5 alone, it died
//	2 > 4, 5 MsgPreVote 6   4 grants it; 5, at 8, rejects it
//	2 campaigns for 6, and follows 5 to term 8 before anybody votes
func TestPreVoteGrantBelowClaimedTermIsDelayed(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.kill(0)
	b.kill(2)
	a := b.arbiters[1]
	a.position = position{}
	a.backoffUntil = b.now + time.Second
	a.adoptClaim(claim{8, 3, claimCampaign})
	a.Sent(b.now, []*raftpb.Message{preVote(2, 4, 6)})
	grant := msg(raftpb.MsgPreVoteResp, 4, 2, 6)
	a.ignoreGrants, a.backoffUntil = false, b.now+time.Second
	if v := a.Receive(b.now, grant); v != Hold {
		t.Fatalf("a grant below the claim: %v", v)
	}
	b.out[1] = Output{}
	b.advance(a.cfg.AttemptTimeout/2 - 2*ms)
	if slices.Contains(b.out[1].Release, grant) {
		t.Error("released at once")
	}
	b.advance(4 * ms)
	if !slices.Contains(b.out[1].Release, grant) {
		t.Error("not released when nobody objects")
	}
	reject := msg(raftpb.MsgPreVoteResp, 5, 2, 8)
	reject.Reject = new(true)
	if v := a.Receive(b.now, reject); v != Pass || a.term != 8 {
		t.Errorf("a rejection: %v, raft is at %d", v, a.term)
	}
}

// Raft has left the term of an append that comes late. Only an answer that it was given shows that.
//
//	5 > 2 MsgPreVoteResp 8, rejected   2's raft is at 8, and says nothing
//	1 > 2 MsgApp 5                     given to raft, and dropped
//	all endorse 2, by its upper bound
func TestResponsesRaiseTrackedTerm(t *testing.T) {
	for _, typ := range []raftpb.MessageType{raftpb.MsgPreVoteResp, raftpb.MsgVoteResp, raftpb.MsgAppResp, raftpb.MsgHeartbeatResp} {
		b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
		a := b.arbiters[1]
		a.Down(b.now, 1) // while it works, it is asked first
		m := msg(typ, 5, 2, 8)
		m.Reject = new(true)
		a.Receive(b.now, m)
		if v := a.Receive(b.now, appendMsg(1, 2, 5, 5, 20, 5)); v != Pass {
			t.Fatalf("the append: %v", v)
		}
		if a.term != 8 || a.position.highest() != (entry{5, 10}) {
			t.Errorf("after %v: at %d, position %+v", typ, a.term, a.position.highest())
		}
	}
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	a.Down(b.now, 1)
	a.Receive(b.now, msg(raftpb.MsgPreVoteResp, 3, 2, 8)) // granted: says nothing of terms
	a.Receive(b.now, msg(raftpb.MsgAppResp, 9, 2, 8))     // of somebody whom raft does not know
	if a.term != 5 {
		t.Errorf("at %d after a grant and a stranger's answer", a.term)
	}
}

// Two of six are dead. All exclude 3 because its last campaign failed, and 3 has the longest log:
// it endorses nobody else, and nobody else can win without its endorsement.
func TestMemberThatCannotWinIsNotEndorsed(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6), 1, 2, 3, 4, 5, 6)
	b.arbiters[2].position.set(entry{5, 11})
	b.publish(2)
	for _, a := range b.arbiters[1:5] {
		a.excluded = []fabric.MemberID{3}
	}
	b.kill(5)
	b.kill(0)
	b.advance(2 * ms)
	if want := (endorsement{5, 1, 3}); b.out[2].Inject == nil || b.arbiters[1].endorsement != want || b.arbiters[4].endorsement != want {
		t.Errorf("2 endorses %+v, 5 %+v, 3 is told %v", b.arbiters[1].endorsement, b.arbiters[4].endorsement, b.out[2].Inject)
	}
}

// Raft never accepts an append of a leader whose term it has left. If its answer names no index,
// the end of the log stays uncertain, and the shortest log seems to be the longest.
//
//	5 > 2 MsgPreVoteResp 6, rejected   2's raft is at 6, which nobody was told
//	4 > 2 MsgApp 5                     given to raft, and dropped
//	2 > 4 MsgAppResp 6                 without an index
//	2 > * MsgPreVote 7                 says where its log ends
//	all endorse 2, by its upper bound; its log is too short, and nobody votes for it
func TestPreVoteClearsPendingAppendOfOldTerm(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	a := b.arbiters[1]
	if v := a.Receive(b.now, appendMsg(1, 2, 5, 5, 20, 5)); v != Pass {
		t.Fatalf("the append: %v", v)
	}
	a.Sent(b.now, []*raftpb.Message{msg(raftpb.MsgAppResp, 2, 1, 6)})
	if a.position.highest() != (entry{5, 21}) {
		t.Errorf("before the pre-vote: %+v", a.position.highest())
	}
	a.Sent(b.now, []*raftpb.Message{preVote(2, 3, 6)}) // raft is at 5: it may still take it
	if a.position.highest() != (entry{5, 21}) {
		t.Errorf("after a pre-vote from the append's own term: %+v", a.position.highest())
	}
	a.Sent(b.now, []*raftpb.Message{preVote(2, 3, 7)})
	if a.position.highest() != (entry{5, 10}) {
		t.Errorf("after the pre-vote: %+v", a.position.highest())
	}
}
