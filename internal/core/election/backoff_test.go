package election

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// slowCampaign returns five members whose leader has exited. Member 2 has campaigned for term 6, and its
// vote requests have not arrived for 1.5 seconds.
func slowCampaign(t *testing.T) *testCluster {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.kill(0)
	b.advance(2 * ms)

	clear(b.out)
	b.arbiters[1].Sent(b.now, []*raftpb.Message{forcedVote(2, 3, 6)})
	b.advance(1500 * ms)
	return b
}

func TestCandidateWhoseVotesAreLateIsLeftToRaft(t *testing.T) {
	b := slowCampaign(t)

	for i := 1; i < len(b.arbiters); i++ {
		if b.has(i, EventEndorsed) {
			t.Errorf("member %d endorsed another campaign", i+1)
		}
		logged := b.event(i, EventAbstained).Reason
		shown := b.arbiters[i].State().Abstains
		if logged != "slow campaign" || shown != logged {
			t.Errorf("member %d logs the reason %q and shows %q, want slow campaign", i+1, logged, shown)
		}
	}
	if v := b.arbiters[2].Receive(b.now, preVote(4, 3, 7)); v != Pass {
		t.Errorf("the verdict for raft's own pre-vote is %v, want Pass", v)
	}
}

func TestSlowCandidateIsReplacedOnceItFails(t *testing.T) {
	for name, fail := range map[string]func(*testCluster){
		"it exits":  func(b *testCluster) { b.kill(1) },
		"it pauses": func(b *testCluster) { b.down[1] = true },
	} {
		t.Run(name, func(t *testing.T) {
			b := slowCampaign(t)
			clear(b.out)
			fail(b)
			b.advance(130 * ms)

			// The first nominee may have used term 6 or 7, so the second campaigns for term 8.
			i := slices.IndexFunc(b.out[2].Events, func(e Event) bool { return e.Kind == EventNominated })
			if i < 0 || b.out[2].Events[i].Term != 7 {
				t.Errorf("member 3 was not nominated in term 7: %+v", b.out[2].Events)
			}
		})
	}
}

// Another forced campaign would void the votes in flight, and its own would be as late.
func TestSlowCandidateWhoseRaftTimesOutIsLeftToRaft(t *testing.T) {
	b := slowCampaign(t)
	b.arbiters[1].Sent(b.now, []*raftpb.Message{preVote(2, 3, 7)})
	b.advance(time.Second)

	for i := range b.arbiters {
		if b.has(i, EventEndorsed) {
			t.Errorf("member %d endorsed another campaign", i+1)
		}
	}
}

func TestCandidateWhoseLogIsBehindIsReplacedBeforeItsDeadline(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.kill(0)
	b.arbiters[1].Sent(b.now, []*raftpb.Message{forcedVote(2, 3, 6)})
	b.exchange()

	for _, a := range b.arbiters[2:] {
		a.Position(b.now, 5, 5, 11)
	}
	b.advance(130 * ms)
	if !b.has(2, EventNominated) {
		t.Errorf("member 3 was not nominated: %+v", b.out[2].Events)
	}
}

func TestWinnerOfSlowCampaignIsLeftToRaftOnlyIfItSoonStalls(t *testing.T) {
	for name, tc := range map[string]struct {
		leadsFor     time.Duration
		pauses       bool
		wantElection bool
	}{
		"stalls soon":  {leadsFor: time.Second},
		"stalls later": {leadsFor: 10 * time.Second, wantElection: true},
		"pauses soon":  {leadsFor: time.Second, pauses: true, wantElection: true},
	} {
		b := slowCampaign(t)
		for range tc.leadsFor / (100 * ms) {
			b.lead(2, 6)
			b.advance(100 * ms)
		}

		clear(b.out)
		b.down[1] = tc.pauses
		b.advance(1200 * ms)
		if started := b.has(2, EventStarted); started != tc.wantElection {
			t.Errorf("%s: an election started = %v, want %v", name, started, tc.wantElection)
		}
	}
}

func TestRepeatedAttemptWithSameNomineeSkipsNoTerm(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.arbiters[1].Position(b.now, 5, 5, 11) // Only member 2 can win.
	b.arbiters[2].Withhold(true)
	b.kill(0)
	b.advance(ms)
	b.arbiters[1].endorser.withdraw()
	b.advance(ms)

	b.arbiters[2].Withhold(false)
	b.advance(2 * ms)
	if e := b.event(1, EventNominated); e.Attempt != 2 || e.Term != 5 {
		t.Errorf("member 2 was nominated in attempt %d and term %d, want attempt 2 and term 5", e.Attempt, e.Term)
	}
}

// futileElections returns three members whose leader is paused, and that abandon every election.
func futileElections(t *testing.T) *testCluster {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	for _, a := range b.arbiters {
		a.Withhold(true)
	}
	b.down[0] = true
	return b
}

func TestBackoffDoublesWhileElectionsAreAbandoned(t *testing.T) {
	b := futileElections(t)
	b.advance(30 * time.Second)

	var seconds []int
	var last time.Duration
	for _, e := range b.out[1].Events {
		if e.Kind != EventGaveUp {
			continue
		}
		if last != 0 {
			backoff := e.At - last - b.arbiters[1].cfg.ElectionTimeout
			seconds = append(seconds, int(backoff/time.Second))
		}
		last = e.At
	}
	if want := []int{1, 2, 4, 8, 8}; !slices.Equal(seconds, want) {
		t.Errorf("the backoffs lasted %v seconds, want %v", seconds, want)
	}
}

func TestDoubledBackoffEndsSoonAfterLeaderReturns(t *testing.T) {
	b := futileElections(t)
	b.advance(8 * time.Second)

	b.down[0] = false
	for range 12 {
		b.lead(1, 5)
		b.advance(100 * ms)
	}
	if why := b.arbiters[1].State().Abstains; why != "" {
		t.Errorf("member 2 still abstains: %s", why)
	}
}

func TestSlowCandidateIsSuspectedIfNoMajorityHearsIt(t *testing.T) {
	b := slowCampaign(t)
	clear(b.out)

	// Member 2 still hears all survivors, but only member 3 hears it.
	for _, a := range b.arbiters[3:] {
		a.Down(b.now, 2)
	}
	b.advance(20 * ms)

	if e := b.event(2, EventSuspected); e.Member != 2 {
		t.Errorf("member 3 does not suspect the candidate: %+v", b.out[2].Events)
	}
}
