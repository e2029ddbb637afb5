package election

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// This file holds minimal interleavings that once made a simulated election take more than one
// campaign plus one per failed candidate (invariant E1). Each comment describes the failure that
// the test guards against. In the traces, "2 > 4 MsgPreVote 6" means that member 2 sends member 4 a
// pre-vote for term 6. Initially member 1 leads term 5 and all logs end at term 5, index 10; see
// steadyCluster.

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

// A majority does not know its log positions, so the arbiter abstains and raft's timers decide. Two
// timers fire together, and a third member grants both pre-votes.
//
//	2 > 4 MsgPreVote 6  granted
//	3 > 4 MsgPreVote 6  granted too: 2 and 3 campaign, and 4 can vote for only one
func TestOnlyOneOfTwoCompetingPreVotesReachesRaftWhenNoCandidateIsChosen(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
	b.arbiters[3].raft.position = position{} // Member 4 forgets where its log ends, as after a restart.
	b.advance(10 * ms)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject != nil || b.event(1, EventAbstained).Reason != "majority unknown" {
		t.Fatalf("member 2 injected %v, want it to abstain", b.out[1].Inject)
	}
	if v := b.arbiters[3].Receive(b.now, preVote(2, 4, 6)); v != Pass {
		t.Fatalf("verdict for member 2's pre-vote = %v, want Pass", v)
	}
	second := preVote(3, 4, 6)
	if v := b.arbiters[3].Receive(b.now, second); v != Hold {
		t.Errorf("verdict for member 3's competing pre-vote = %v, want Hold", v)
	}
	b.advance(b.arbiters[3].cfg.attemptTimeout() - ms)
	if slices.Contains(b.out[3].Release, second) {
		t.Error("member 3's pre-vote was released while member 2 may still campaign")
	}
}

// A pre-vote from before an election must not reach raft after the election.
//
//	4 > 3 MsgPreVote 6  held, because 3 does not suspect the leader yet
//	4 > 2 MsgPreVote 6  granted
//	All suspect 1 and endorse 2, which sends its vote requests for term 6 and crashes.
//	No majority can endorse now, so 3 releases 4's pre-vote and grants it.
//	4 also campaigns for term 6, in which 3 votes for 2, and nobody wins.
func TestDeclaringSupportForCandidateDiscardsEarlierPreVotes(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
	early := preVote(4, 3, 6)
	b.arbiters[3].Sent(b.now, []*raftpb.Message{early})
	if v := b.arbiters[2].Receive(b.now, early); v != Hold {
		t.Fatalf("verdict for a pre-vote against a healthy leader = %v, want Hold", v)
	}
	b.kill(0)
	b.advance(30 * ms)
	if b.out[1].Inject == nil || b.arbiters[3].endorser.last.nominee != 2 || b.arbiters[2].endorser.last.nominee != 2 {
		t.Fatalf("member 3 endorses %v and member 4 %v, want member 2 from both", b.arbiters[2].endorser.last, b.arbiters[3].endorser.last)
	}
	b.kill(1)
	b.advance(10 * ms)
	if slices.Contains(b.out[2].Release, early) {
		t.Error("member 4's pre-vote was released after the election")
	}
	if v := b.arbiters[3].Receive(b.now, msg(raftpb.MsgPreVoteResp, 3, 4, 6)); v != Discard {
		t.Errorf("verdict for a grant of the superseded pre-vote = %v, want Discard", v)
	}
}

// A crashed candidate's vote request arrives after another member's pre-vote was granted. If the
// crashed candidate got the vote, the live one could not win.
//
//	No majority can endorse.
//	2 > 3 MsgPreVote 6  granted
//	4 > 3 MsgVote 6     4 has crashed; 3 votes for it and rejects 2
func TestMemberThatGrantedPreVoteDoesNotVoteForCrashedRival(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
	b.kill(3)
	b.kill(0)
	b.advance(2 * ms)
	if v := b.arbiters[2].Receive(b.now, preVote(2, 3, 6)); v != Pass {
		t.Fatalf("verdict for member 2's pre-vote = %v, want Pass", v)
	}
	late := msg(raftpb.MsgVote, 4, 3, 6)
	if v := b.arbiters[2].Receive(b.now, late); v != Hold {
		t.Errorf("verdict for the crashed candidate's request = %v, want Hold", v)
	}
	b.advance(b.arbiters[2].cfg.ElectionTimeout + ms)
	if slices.Contains(b.out[2].Release, late) {
		t.Error("the crashed candidate's request was released later, want it dropped")
	}
}

// Two members abandoned an election at different times. If each started a new one as soon as its
// own backoff ended, it would always find the other one backing off, and no election would succeed.
func TestElectionWaitsUntilMajorityHasFinishedBackoff(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.arbiters[1].abstention.backoffUntil = b.now + 60*ms
	// Member 3's backoff outlasts any election that member 2 could start alone.
	b.arbiters[2].abstention.backoffUntil = b.now + 140*ms
	b.advance(10 * ms)
	b.kill(0)
	b.advance(120 * ms)
	if b.has(1, EventEndorsed) || b.arbiters[1].contest.fenced {
		t.Error("member 2 started an election while member 3 was backing off")
	}
	b.advance(20 * ms)
	if b.out[1].Inject == nil {
		t.Error("member 2 was not nominated after both backoffs ended")
	}
}

// A member stalls for less than the suspicion threshold, while endorsements from
// election attempts that have since ended queue up for it.
//
//	2 stalls; 3 endorses 2, then 3, then 2, and so on.
//	2 resumes, sees a majority endorsing it, and campaigns at the same time as 3.
func TestOutdatedSupportReceivedAfterStallDoesNotStartCampaign(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.down[1] = true
	b.kill(0)
	b.arbiters[1].Down(b.now, 1)
	s := b.arbiters[2].publisher.last
	s.flags |= flagSuspects | flagFenced | flagEndorsing
	s.endorsement = endorsement{5, 1, 2}
	b.now = b.arbiters[1].Deadline() + b.arbiters[1].cfg.SuspectAfter/2 + ms
	must(b.arbiters[1].Row(b.now, &fabric.Row{Owner: 3, Incarnation: 1, Version: 1 << 40, Sections: s.append(nil)}))
	if out := b.arbiters[1].Take(); out.Inject != nil {
		t.Error("member 2 was nominated with an expired endorsement")
	}
	if why := b.arbiters[1].abstention.reason(); why != "late" {
		t.Errorf("member 2's reason to abstain = %q, want late", why)
	}
}

// A nominee campaigns after the others have given up on it. It must not depose the next one.
//
//	2, 3 and 4 endorse 2, which moves to term 6 and stalls before it requests votes for 7.
//	3, 4 and 5 endorse 3, which wins term 6.
//	2 resumes, and its requests for term 7 depose 3.
func TestReplacementCandidateCampaignsForHigherTerm(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.arbiters[1].raft.role = roleCampaigner // A nominee whose raft is already campaigning must raise its term.
	b.kill(0)
	b.advance(25 * ms)
	first := b.out[1].Inject
	if first == nil || first.GetTerm() != 6 {
		t.Fatalf("member 2 injected %v, want MsgTimeoutNow for term 6", first)
	}
	b.advance(b.arbiters[1].cfg.attemptTimeout())
	if second := b.out[2].Inject; second == nil || second.GetTerm()+1 <= first.GetTerm()+1 {
		t.Errorf("member 2 may campaign for term %d, but member 3 injected %v, want a higher term", first.GetTerm()+1, second)
	}
}

// A stalled candidate must not depose a later one even if another campaign has raised the term
// between the election attempts that chose them.
//
//	1 crashes. 2 is nominated and crashes after its request for term 6 reaches 5.
//	3 is nominated in attempt 2 of term 5, and stalls before it requests votes for 8.
//	The request for 6 restarts the election in term 6, and 4 wins term 7 in attempt 1.
//	3 resumes, and its requests for term 8 depose 4.
func TestReplacementCandidateOutranksStalledOneAfterTermChange(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6, 7), 1, 2, 3, 4, 5, 6, 7)
	b.kill(0)
	b.advance(b.arbiters[1].cfg.attemptTimeout() + 5*ms)
	if m := b.out[2].Inject; m == nil || b.arbiters[3].endorser.last != (endorsement{5, 2, 3}) {
		t.Fatalf("member 3 injected %v and member 4 endorses %+v, want member 3 nominated in attempt 2", m, b.arbiters[3].endorser.last)
	}
	reach := b.out[2].Inject.GetTerm() + 1
	b.arbiters[4].adoptClaim(claim{6, 2, claimCampaign}) // Member 5's raft has received member 2's vote request.
	b.arbiters[4].step()
	b.exchange()
	b.kill(1)
	b.down[2] = true
	b.advance(100 * ms)
	if m := b.out[3].Inject; m == nil || m.GetTerm()+1 <= reach {
		t.Errorf("member 3 may campaign for term %d, but member 4 injected %v in attempt %+v, want a higher term",
			reach, m, b.arbiters[3].endorser.last)
	}
}

// A nominee with a slow disk must not endorse another member before its own vote requests are sent.
func TestCandidateSupportsNoOtherMemberWhileItCampaigns(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject == nil || !b.arbiters[1].pledge.binds() {
		t.Errorf("member 2 injected %v and pledged = %v, want a campaign and a pledge", b.out[1].Inject, b.arbiters[1].pledge.binds())
	}
}

// etcd sends only the last MsgAppResp of a Ready, so a response to an old leader can replace the
// response to the new leader's append. The log position would then stay uncertain, and a member
// that only seems to have the longest log would be chosen as the nominee.
func TestOldLeaderMessageIsHeldWhileAppendIsPending(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[2]
	a.leader.expectSuccessor(2)
	if v := a.Receive(b.now, appendMsg(2, 3, 6, 5, 20, 6)); v != Pass {
		t.Fatal(v)
	}
	old := msg(raftpb.MsgHeartbeat, 1, 3, 5)
	if v := a.Receive(b.now, old); v != Hold {
		t.Errorf("verdict for the old leader's heartbeat = %v, want Hold", v)
	}
	reject := acceptMsg(3, 2, 6, 20)
	reject.Reject = new(true)
	a.Sent(b.now, []*raftpb.Message{reject})
	if out := a.Take(); !slices.Contains(out.Release, old) || a.raft.position.highest() != (entry{5, 10}) {
		t.Errorf("after the response, released %v with position %+v, want the heartbeat released and the log ending at {5 10}",
			out.Release, a.raft.position)
	}
}

// Raft ignores a vote request for an old term, so the request must not count as a round.
func TestVoteRequestForOldTermIsDiscarded(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[2]
	a.Sent(b.now, []*raftpb.Message{msg(raftpb.MsgVoteResp, 3, 2, 8)})
	a.Receive(b.now, msg(raftpb.MsgHeartbeat, 2, 3, 8))
	if v := a.Receive(b.now, msg(raftpb.MsgVote, 1, 3, 7)); v != Discard {
		t.Errorf("verdict for a vote request of an old term = %v, want Discard", v)
	}
}

// The arbiter cannot choose a candidate, and the last candidate that it knows of is alive but lost
// its campaign long ago. That member's later pre-votes must get no preference. The trace shows the
// failure to avoid:
//
//	2 campaigned for term 6 and lost; no member knows its log position.
//	4 > 2, 3 MsgPreVote 7   granted
//	2 > 3 MsgPreVote 7      granted too, because 2 is the last known candidate
//	2 and 4 both campaign for term 7, and neither wins.
func TestDefeatedCandidatesLaterPreVoteGetsNoPriority(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
	b.kill(0)
	for _, a := range b.arbiters[1:] {
		a.raft.position = position{}
		a.adoptClaim(claim{6, 2, claimCampaign})
	}
	if v := b.arbiters[2].Receive(b.now, msg(raftpb.MsgVote, 2, 3, 6)); v != Pass {
		t.Fatalf("verdict for member 2's request for its claimed term = %v, want Pass", v)
	}
	for _, a := range b.arbiters[1:] {
		a.raiseTerm(6)
	}
	b.advance(untilGivenUp)
	for i, to := range []uint64{2, 3} {
		if v := b.arbiters[i+1].Receive(b.now, preVote(4, to, 7)); v != Pass {
			t.Fatalf("verdict for member 4's pre-vote at member %d = %v, want Pass", to, v)
		}
	}
	second := preVote(2, 3, 7)
	b.arbiters[1].Sent(b.now, []*raftpb.Message{second})
	if v := b.arbiters[2].Receive(b.now, second); v != Hold {
		t.Errorf("verdict for member 2's competing pre-vote = %v, want Hold", v)
	}
	if v := b.arbiters[1].Receive(b.now, msg(raftpb.MsgPreVoteResp, 3, 2, 7)); v != Discard {
		t.Errorf("verdict for a grant of member 2's pre-vote = %v, want Discard", v)
	}
}

// Every member must forget the failed candidates when an election is abandoned. Two of six members
// have crashed, so the other four must agree. Three of them abandon the election, and member 5 only
// sees them back off. The trace shows the failure to avoid:
//
//	Members 2 to 5 are endorsed in attempts 1 to 4 and do not campaign.
//	2, 3 and 4 give up and clear their lists of failed nominees, but 5 keeps its list.
//	After Backoff, 2, 3 and 4 endorse 2, while 5 endorses itself.
func TestAllMembersForgetFailedCandidatesWhenElectionIsAbandoned(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6), 1, 2, 3, 4, 5, 6)
	b.kill(5)
	b.kill(0)
	b.advance(20 * ms)
	b.arbiters[4].contest.fencedAt += time.Second
	b.advance(2100 * ms)
	if !b.has(1, EventGaveUp) || b.has(4, EventGaveUp) {
		t.Fatalf("member 2 gave up = %v, member 5 gave up = %v with endorsement %+v; want only member 2 to give up",
			b.has(1, EventGaveUp), b.has(4, EventGaveUp), b.arbiters[4].endorser.last)
	}
	b.out[1] = Output{}
	b.advance(b.arbiters[1].cfg.Backoff - 80*ms)
	if b.out[1].Inject == nil || b.arbiters[4].endorser.last.nominee != 2 {
		t.Errorf("after the backoff, member 5 endorses %+v and member 2 injected %v, want member 2 nominated",
			b.arbiters[4].endorser.last, b.out[1].Inject)
	}
}

// splitCluster returns a cluster of six members of which two have crashed. The other four form two
// pairs that will endorse different nominees, because each pair lists the members of the other as
// failed candidates.
func splitCluster(t *testing.T) *testCluster {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6), 1, 2, 3, 4, 5, 6)
	for i, a := range b.arbiters[1:5] {
		a.endorser.excluded = [][]fabric.MemberID{{4, 5}, {2, 3}}[i/2]
	}
	b.kill(5)
	b.kill(0)
	return b
}

// When the members' endorsements are split between two candidates, every member must clear its list
// of failed candidates, including members that only follow the others to the next election attempt.
// The trace shows the failure to avoid:
//
//	2 and 3 endorse 2; 4 and 5 endorse 4.
//	2 and 3 clear their lists and endorse 2 in attempt 2.
//	4 and 5 follow them to attempt 2, keep their lists, and endorse 4 again.
func TestSplitVoteResetsFailedCandidateListAtAllMembers(t *testing.T) {
	b := splitCluster(t)
	b.advance(2 * ms)
	if two, four := b.arbiters[2].endorser.last.nominee, b.arbiters[4].endorser.last.nominee; two != 2 || four != 4 {
		t.Fatalf("member 3 endorses %d and member 5 endorses %d, want 2 and 4", two, four)
	}
	for _, a := range b.arbiters[1:3] {
		a.endorser.givenAt -= 2 * ms
	}
	b.advance(b.arbiters[1].cfg.attemptTimeout())
	if want := (endorsement{5, 2, 2}); b.out[1].Inject == nil || b.arbiters[3].endorser.last != want {
		t.Errorf("in attempt 2, member 4 endorses %+v and member 2 injected %v, want member 2 nominated",
			b.arbiters[3].endorser.last, b.out[1].Inject)
	}
}

// A nominee learns of a newer term before it has endorsed itself.
//
//	3 is nominated in attempt 1 of term 5 and crashes after its request for 7 reaches only 4.
//	5 to 9, a majority, endorse 4 in attempt 2 of term 5, but 4's raft is at term 7.
//	4 endorses itself in term 7. The others wait until attempt 2 expires and exclude 4.
func TestSupportForCandidateEndsWhenItReachesNewerTerm(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6, 7, 8, 9), 1, 2, 3, 4, 5, 6, 7, 8, 9)
	b.kill(1)
	b.kill(0)
	b.advance(2 * ms)
	if b.out[2].Inject == nil {
		t.Fatalf("member 3 was not nominated; member 5 endorses %+v", b.arbiters[4].endorser.last)
	}
	if v := b.arbiters[3].Receive(b.now, forcedVote(3, 4, 7)); v != Pass {
		t.Fatalf("verdict for member 3's vote request = %v, want Pass", v)
	}
	b.down[2] = true
	for _, a := range b.arbiters[4:] { // These members choose a candidate before member 4's row arrives.
		a.Down(b.now, 3)
		a.endorser.last = endorsement{5, 2, 4}
		a.endorser.binding, a.endorser.givenAt = true, b.now
		a.step()
	}
	b.arbiters[3].Down(b.now, 3)
	b.exchange()
	b.advance(settleTimeout + ms)
	if want := (endorsement{7, 3, 4}); b.out[3].Inject == nil || b.arbiters[8].endorser.last != want {
		t.Errorf("member 9 endorses %+v (binding: %v); member 4 endorses %+v and injected %v; want member 4 nominated in term 7",
			b.arbiters[8].endorser.last, b.arbiters[8].endorser.binding, b.arbiters[3].endorser.last, b.out[3].Inject)
	}
}

// The arbiter abstains after a campaign for a raised term that reached only one member. A later
// pre-vote for a lower term must not lead to a futile round.
//
//	3 campaigned for term 8 and crashed after its request reached only 5.
//	2 > 4, 5 MsgPreVote 6  4 grants it; 5 is at term 8 and rejects it
//	2 campaigns for term 6, and follows 5 to term 8 before any member votes.
func TestPreVoteGrantBelowHighestKnownTermIsDelayed(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.kill(0)
	b.kill(2)
	a := b.arbiters[1]
	a.raft.position = position{}
	a.abstention.backoffUntil = b.now + time.Second
	a.adoptClaim(claim{8, 3, claimCampaign})
	a.Sent(b.now, []*raftpb.Message{preVote(2, 4, 6)})
	grant := msg(raftpb.MsgPreVoteResp, 4, 2, 6)
	a.preVotes.ignoreGrants, a.abstention.backoffUntil = false, b.now+time.Second
	if v := a.Receive(b.now, grant); v != Hold {
		t.Fatalf("verdict for a grant below the claimed term = %v, want Hold", v)
	}
	b.out[1] = Output{}
	b.advance(a.cfg.attemptTimeout()/2 - 2*ms)
	if slices.Contains(b.out[1].Release, grant) {
		t.Error("the grant was released before half an attempt timeout")
	}
	b.advance(4 * ms)
	if !slices.Contains(b.out[1].Release, grant) {
		t.Error("the grant was not released although no rejection arrived")
	}
	reject := msg(raftpb.MsgPreVoteResp, 5, 2, 8)
	reject.Reject = new(true)
	if v := a.Receive(b.now, reject); v != Pass || a.raft.term != 8 {
		t.Errorf("verdict for a rejection = %v with raft at term %d, want Pass at term 8", v, a.raft.term)
	}
}

// Raft silently adopts the term of a response, and then ignores a late append from an older term.
// The arbiter must not count that append towards the log position.
//
//	5 > 2 MsgPreVoteResp 8  rejected; 2's raft moves to term 8 and sends nothing
//	1 > 2 MsgApp 5          passed to raft, which drops it
//	All members endorse 2 because of its inflated upper bound.
func TestResponseWithHigherTermUpdatesTrackedRaftTerm(t *testing.T) {
	for _, typ := range []raftpb.MessageType{raftpb.MsgPreVoteResp, raftpb.MsgVoteResp, raftpb.MsgAppResp, raftpb.MsgHeartbeatResp} {
		b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
		a := b.arbiters[1]
		a.Down(b.now, 1) // While the leader is healthy, a follower would discard the response.
		m := msg(typ, 5, 2, 8)
		m.Reject = new(true)
		a.Receive(b.now, m)
		if v := a.Receive(b.now, appendMsg(1, 2, 5, 5, 20, 5)); v != Pass {
			t.Fatalf("verdict for the append = %v, want Pass", v)
		}
		if a.raft.term != 8 || a.raft.position.highest() != (entry{5, 10}) {
			t.Errorf("after %v, term = %d and position = %+v, want 8 and {5 10}", typ, a.raft.term, a.raft.position.highest())
		}
	}
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	a.Down(b.now, 1)
	a.Receive(b.now, msg(raftpb.MsgPreVoteResp, 3, 2, 8)) // A grant does not raise raft's term.
	a.Receive(b.now, msg(raftpb.MsgAppResp, 9, 2, 8))     // Raft ignores a response from an unknown member.
	if a.raft.term != 5 {
		t.Errorf("term = %d after a grant and a response from an unknown member, want 5", a.raft.term)
	}
}

// Two of six members have crashed. All list member 3 as a failed candidate, but it has the longest
// log. It therefore endorses no other member, and no other member can win without its endorsement,
// so member 3 must be chosen again.
func TestMemberThatCannotWinIsNotSupportedAsCandidate(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6), 1, 2, 3, 4, 5, 6)
	b.arbiters[2].raft.position.set(entry{5, 11})
	b.publish(2)
	for _, a := range b.arbiters[1:5] {
		a.endorser.excluded = []fabric.MemberID{3}
	}
	b.kill(5)
	b.kill(0)
	b.advance(2 * ms)
	if want := (endorsement{5, 1, 3}); b.out[2].Inject == nil || b.arbiters[1].endorser.last != want ||
		b.arbiters[4].endorser.last != want {
		t.Errorf("member 2 endorses %+v, member 5 endorses %+v and member 3 injected %v, want member 3 nominated",
			b.arbiters[1].endorser.last, b.arbiters[4].endorser.last, b.out[2].Inject)
	}
}

// Raft never accepts an append from an older term, but its response carries no index. The log
// position stays uncertain, and the shortest log may seem the longest, until raft's next pre-vote
// reveals it.
//
//	5 > 2 MsgPreVoteResp 6  rejected; 2's raft silently moves to term 6
//	4 > 2 MsgApp 5          passed to raft, which drops it
//	2 > 4 MsgAppResp 6      without an index
//	2 > * MsgPreVote 7      reports where the log ends
//	All endorse 2 because of its upper bound, but its log is too short to get votes.
func TestOwnPreVoteShowsThatAppendFromOldTermWasNotAccepted(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	a := b.arbiters[1]
	if v := a.Receive(b.now, appendMsg(1, 2, 5, 5, 20, 5)); v != Pass {
		t.Fatalf("verdict for the append = %v, want Pass", v)
	}
	a.Sent(b.now, []*raftpb.Message{msg(raftpb.MsgAppResp, 2, 1, 6)})
	if a.raft.position.highest() != (entry{5, 21}) {
		t.Errorf("upper bound before the pre-vote = %+v, want {5 21}", a.raft.position.highest())
	}
	a.Sent(b.now, []*raftpb.Message{preVote(2, 3, 6)}) // Raft is still at term 5 and may yet accept the append.
	if a.raft.position.highest() != (entry{5, 21}) {
		t.Errorf("upper bound after a pre-vote from the append's term = %+v, want {5 21}", a.raft.position.highest())
	}
	a.Sent(b.now, []*raftpb.Message{preVote(2, 3, 7)})
	if a.raft.position.highest() != (entry{5, 10}) {
		t.Errorf("upper bound after a pre-vote from a later term = %+v, want {5 10}", a.raft.position.highest())
	}
}

// A grant arrives after the pledge for the pre-vote has ended, and raft's vote requests wait for a slow disk.
//
//	2 > 3 MsgPreVote 6      3 has stalled
//	3 > 2 MsgPreVoteResp 6  much later; 2's raft becomes a candidate
//	2 and 3 endorse 3, and both campaign for term 6.
func TestMemberWhosePreVoteHasSucceededIsPledged(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	a := b.arbiters[1]
	a.Sent(b.now, []*raftpb.Message{preVote(2, 3, 6), preVote(2, 4, 6)})
	b.advance(a.cfg.attemptTimeout())

	a.Receive(b.now, msg(raftpb.MsgPreVoteResp, 3, 2, 6))
	if a.pledge.binds() {
		t.Error("member 2 is pledged although its pre-vote has no majority")
	}
	a.Receive(b.now, msg(raftpb.MsgPreVoteResp, 4, 2, 6))
	if !a.pledge.binds() {
		t.Error("member 2 is not pledged although its raft is a candidate")
	}
}

// One Ready holds a nominee's vote requests, and then its response to a message of an earlier term. If the
// arbiter concluded that raft is a follower again, the members would replace a candidate that is winning.
func TestResponseOfEarlierTermDoesNotEndCampaign(t *testing.T) {
	for _, response := range []*raftpb.Message{msg(raftpb.MsgVoteResp, 2, 3, 6), acceptMsg(2, 1, 5, 10)} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		b.kill(0)
		b.arbiters[1].Sent(b.now, []*raftpb.Message{forcedVote(2, 3, 7), response})
		b.advance(10 * ms)

		if b.arbiters[1].State().Suspects {
			t.Errorf("after its %v, member 2 has given up its campaign", response.GetType())
		}
	}
}

// A peer's pre-vote came to nothing because the leader returned. Its pre-vote in the next outage is no flood.
func TestFutilePreVoteIsForgottenOnceLeaderWorks(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	a.pledge.preVoteDelivered(3)
	b.advance(a.cfg.attemptTimeout())

	a.pledge.preVoteDelivered(3)
	if !a.pledge.binds() {
		t.Error("member 2 is not pledged to member 3, whose second pre-vote its raft has received")
	}
}

// A candidate resumes after a long stall, and the rows that have queued up say that nobody hears it. If it gave
// up, it would grant a waiting pre-vote, and that rival would depose it just after it has won.
func TestCandidateThatResumesAfterStallKeepsCampaigning(t *testing.T) {
	run := batchScenario(1500001176, 6, On)
	if _, err := run.run(); err != nil {
		t.Error(err)
	}
}

// Two members ask for pre-votes together, and their pledges to themselves end together. Only the better
// pre-vote may reach raft then, or both would become candidates.
func TestOnlyBetterOfTwoPreVotesPassesWhenPledgesEnd(t *testing.T) {
	run := batchScenario(1500002096, 6, On)
	if _, err := run.run(); err != nil {
		t.Error(err)
	}
}

// A member that cannot receive asks for pre-votes in vain. Once the pledge to it has ended, its rank must not
// hold back a rival that can win.
func TestPreCandidateThatHearsNoMajorityOutranksNobody(t *testing.T) {
	for _, deaf := range []bool{false, true} {
		b := newTestCluster(t, On, voters(1, 2, 3), 1, 3)
		best := b.arbiters[0]
		voter := b.arbiters[1]
		if !deaf {
			best.Up(b.now, 3)
		}
		b.publish(0)

		voter.Receive(b.now, preVote(1, 3, 6))
		voter.pledge.release()

		passed := voter.Receive(b.now, preVote(2, 3, 6)) == Pass
		if passed != deaf {
			t.Errorf("member 1 is deaf: %v; its rival's pre-vote passed: %v", deaf, passed)
		}
		if deaf && voter.preVotes.best.id != 2 {
			t.Errorf("the best pre-candidate is member %v, want 2", voter.preVotes.best.id)
		}
	}
}

// Three of four survivors ask for pre-votes together, and none can get a majority.
func TestTiedPreCandidatesDoNotWaitForEachOther(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	for _, a := range b.arbiters[1:4] {
		a.Sent(b.now, []*raftpb.Message{preVote(uint64(a.cfg.Self), 5, 6)})
	}
	b.kill(0)
	b.advance(3 * settleTimeout)

	nominated := slices.ContainsFunc(b.out, func(o Output) bool { return o.Inject != nil })
	if !nominated {
		t.Errorf("no member was nominated within %v", 3*settleTimeout)
	}
}

// A stalled leader cannot answer the pre-vote that it has received, so its pledge outlasts the others'.
func TestElectionDoesNotWaitForPledgeOfStalledLeader(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	leader := b.arbiters[0]
	b.advance(leader.cfg.StallAfter - 200*ms)
	leader.pledge.giveForPreVote(3)
	b.advance(250 * ms)

	if b.out[1].Inject == nil {
		t.Error("member 2 was not nominated when the leader had stalled")
	}
}
