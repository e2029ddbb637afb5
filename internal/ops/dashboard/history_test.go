package dashboard

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// follow makes member i name a leader, or none if leader is negative.
func (s *fixture) follow(i, leader int, term uint64) {
	s.answers[i].Status.RaftTerm = term
	s.answers[i].Status.Leader = 0
	if leader >= 0 {
		s.answers[i].Status.Leader = uint64(memberID(leader))
	}
}

// Each member may answer before, during or after the change from m0 to m1.
func TestChangeOfLeaderDegradesNothingWheneverTheMembersAnswer(t *testing.T) {
	phases := []struct {
		leader int
		term   uint64
	}{{leader: 0, term: 2}, {leader: -1, term: 3}, {leader: 1, term: 3}}

	for n := range 27 {
		s := newFixture()
		moments := []int{n % 3, n / 3 % 3, n / 9}
		for i, moment := range moments {
			s.follow(i, phases[moment].leader, phases[moment].term)
		}
		if v := s.runFor(2 * minPollInterval).currentView(); v.Verdict != survey.Healthy || v.Working != 3 {
			t.Errorf("answers from the moments %v: the cluster is %s: %s", moments, v.Verdict, describeView(v))
		}

		s.heal(1, 3, 0)
		if got, want := describeView(s.runFor(minPollInterval).currentView()), "follower leader follower"; got != want {
			t.Errorf("after answers from the moments %v:\n got %s\nwant %s", moments, got, want)
		}
	}
}

func TestLackOfLeaderIsShownBeforeTheVerdictExpires(t *testing.T) {
	for want, members := range map[survey.Verdict][]int{survey.Degraded: {2}, survey.Unavailable: {0, 1, 2}} {
		s := newFixture()
		for _, i := range members {
			s.follow(i, -1, 2)
		}
		if got := s.runFor(maxAge - PollInterval).currentView().Verdict; got != want {
			t.Errorf("the members %v have no leader, and the verdict is %q, want %q", members, got, want)
		}
	}
}

func TestFailoverIsNotShownBesideTheVerdictFromBeforeIt(t *testing.T) {
	s := newFixture()
	elected := &status.ElectionEvent{Kind: "elected", Term: 3, Duration: 10}
	s.event(new(electionTracker), &status.Event{Time: s.now, Member: memberID(1), Peer: memberID(1), Election: elected})
	if v := s.currentView(); len(v.Elections) > 0 {
		t.Errorf("the view of term %d has the elections %+v", v.Term, v.Elections)
	}

	s.heal(1, 3, 0)
	if v := s.runFor(minPollInterval).currentView(); len(v.Elections) != 1 {
		t.Errorf("the view of term %d has the elections %+v, want one", v.Term, v.Elections)
	}
}

func TestClusterIsNotCalledDegradedUnlessAMajorityIsKnownToWork(t *testing.T) {
	s := newFixture()
	for _, i := range []int{1, 2} {
		s.edit(i, func(m *status.MemberHealth) { m.Unmeasured = true })
	}
	s.silence(1, 2)

	if v := s.runFor(minPollInterval).currentView(); v.Verdict != "unconfirmed" || v.Working != 1 {
		t.Errorf("the verdict is %q with %d working voters, want \"unconfirmed\" with 1", v.Verdict, v.Working)
	}
}

func TestFindingStaysInTheHistoryOnceWhetherOrNotTheMembersRememberIt(t *testing.T) {
	for _, remembered := range []time.Duration{0, 3 * PollInterval} {
		s := newFixture()
		began := s.now
		s.state(1).Rollbacks = []status.Rollback{{Member: memberID(2), Time: began}}
		s.runFor(minPollInterval)

		s.state(1).Rollbacks[0].Recovered = true
		s.runFor(remembered).heal(0, 2, 0)
		notes := s.runFor(PollInterval).currentView().Notes
		if len(notes) != 1 || notes[0].From != began.UnixMilli() || notes[0].To <= notes[0].From {
			t.Errorf("remembered for %v: the notes are %+v, want one that has lasted and ended", remembered, notes)
		}
	}
}

func TestWritesThroughAMemberThatMissesRoundsAreInTheCurve(t *testing.T) {
	for _, pause := range []time.Duration{0, PollInterval, 3 * PollInterval} {
		s := newFixture()
		count := func(member, puts int) {
			const format = "etcd_server_id{server_id=%q} 1\n# TYPE %s histogram\n%s"
			s.answers[member].Metrics = parseMetrics(t, fmt.Sprintf(format, memberID(member), requestMetric, requests("Put", puts)))
		}
		count(0, 0)
		count(1, 0)
		s.runFor(2 * PollInterval)

		s.answers[1].Metrics = nil
		s.runFor(pause)
		count(1, 60)

		var writes float64
		for _, p := range s.runFor(2 * PollInterval).currentView().Points {
			writes += p.Rate * float64(p.To-p.From) / 1000
		}
		if math.Round(writes) != 60 {
			t.Errorf("after a pause of %v, the curve has %.1f writes, want 60", pause, writes)
		}
	}
}
