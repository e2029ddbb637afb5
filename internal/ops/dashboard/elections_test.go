package dashboard

import (
	"testing"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

func TestTransferIsMarkedWithItsMotive(t *testing.T) {
	slowDisk := status.Transfer{Reason: "health", Cause: status.DiskSlow}
	for name, tc := range map[string]struct {
		atLeader, atSuccessor status.Transfer
		winner                int
		took                  float64
		want                  string // the motive, or "-" for no transfer
	}{
		"operator":       {atSuccessor: status.Transfer{Reason: "operator"}, winner: 1, want: "an operator asked for it"},
		"shutdown":       {atSuccessor: status.Transfer{Reason: "shutdown"}, winner: 1, want: "m0 was shutting down"},
		"priority":       {atLeader: status.Transfer{Reason: "priority"}, winner: 1, want: "m1 has a higher priority"},
		"distance":       {atLeader: status.Transfer{Reason: "distance"}, winner: 1, want: "m1 is nearer to a majority"},
		"health":         {atLeader: slowDisk, winner: 1, want: "m0 was impaired (disk slow)"},
		"later reason":   {atLeader: status.Transfer{Reason: "tides"}, winner: 1, want: "tides"},
		"unknown reason": {winner: 1},
		"another winner": {atLeader: status.Transfer{Reason: "priority"}, winner: 2, want: "-"},
		"leader failed":  {atLeader: status.Transfer{Reason: "priority"}, winner: 1, took: 20, want: "-"},
	} {
		s := newFixture()
		s.heal(tc.winner, 3, 0)
		for i, report := range []status.Transfer{tc.atLeader, tc.atSuccessor} {
			report.Term = 3
			report.From = memberID(0)
			report.To = memberID(1)
			s.state(i).Transfers = []status.Transfer{report}
		}
		s.runFor(minPollInterval)

		// The mark outlasts the members' memory, and a better report of the election.
		s.heal(tc.winner, 3, 0)
		winner := memberID(tc.winner)
		elected := &status.ElectionEvent{Kind: "elected", Term: 3, Duration: tc.took}
		s.event(new(electionTracker), &status.Event{Time: s.now, Member: winner, Peer: winner, Election: elected})

		e := s.runFor(minPollInterval).currentView().Elections[0]
		got := "-"
		if e.Transfer {
			got = e.Motive
		}
		if got != tc.want || e.Previous != "m0" {
			t.Errorf("%s: the election is %+v, want the motive %q", name, e, tc.want)
		}
	}
}

func TestTransferIsNoFailoverWhileOnlyAPartOfTheAnswersShowsIt(t *testing.T) {
	s := newFixture()
	s.heal(1, 3, 0)
	s.state(1).Health.Term = 2
	s.state(1).Health.Leader = memberID(0)
	if all := s.runFor(minPollInterval).currentView().Elections; len(all) > 0 {
		t.Errorf("the elections are %+v before the successor has said why it leads", all)
	}
}

// The dashboard starts after the election of m1 in term 3, and has only the members' events. m0 has led term 2.
func TestElectionThatEndsALossOfTheQuorumIsNotShownAsBrief(t *testing.T) {
	const end = 21_000 // milliseconds, like the other times
	type event struct {
		at, peer int
		election *status.ElectionEvent
		cause    status.Cause
	}
	led := event{at: -60_000, election: &status.ElectionEvent{Kind: "elected", Term: 2}}
	lost := func(at int, after float64) event {
		return event{at: at, election: &status.ElectionEvent{Kind: "suspected", Term: 2, Reason: "lost", Duration: after}}
	}
	elected := func(took float64) event {
		return event{at: end, peer: 1, election: &status.ElectionEvent{Kind: "elected", Term: 3, Duration: took}}
	}
	cutOff := func(at, member int) event { return event{at: at, peer: member, cause: status.CutOff} }
	healthy := func(at, member int) event { return event{at: at, peer: member} }

	for name, tc := range map[string]struct {
		member     int
		events     []event
		outage     float64
		lowerBound bool
	}{
		"the leader has survived alone": {
			events: []event{led, cutOff(900, 0), lost(1300, 1300), lost(20_400, 100), elected(714)},
			outage: end, lowerBound: true,
		},
		"a follower has survived alone": {
			member: 2, events: []event{led, cutOff(900, 2), elected(714)},
			lowerBound: true,
		},
		"it has rejoined during the election": {
			member: 2, events: []event{led, cutOff(900, 2), healthy(end-100, 2), elected(714)},
			lowerBound: true,
		},
		"it has rejoined long before":   {member: 2, events: []event{led, cutOff(900, 2), healthy(5000, 2), elected(714)}},
		"another member was cut off":    {member: 2, events: []event{led, cutOff(900, 0), elected(714)}},
		"the leader agrees":             {events: []event{led, lost(end-700, 50), elected(714)}},
		"the leader has missed the end": {events: []event{led, cutOff(900, 0), lost(1300, 1300), elected(0)}},
	} {
		for _, winnerIsFirst := range []bool{false, true} {
			s := newFixture()
			s.heal(1, 3, 0)
			play := func(member int, events ...event) {
				w := new(electionTracker)
				for _, e := range events {
					at := s.now.Add(time.Duration(e.at-end) * time.Millisecond)
					next := &status.Event{Time: at, Member: memberID(member), Peer: memberID(e.peer), Election: e.election}
					if e.election == nil {
						next.Health = &status.HealthEvent{MemberHealth: status.MemberHealth{Cause: e.cause}}
					}
					s.event(w, next)
				}
			}

			if winnerIsFirst {
				play(1, elected(700))
			}
			play(tc.member, tc.events...)
			play(1, elected(700))

			all := s.runFor(PollInterval).currentView().Elections
			if e := all[len(all)-1]; e.Outage != tc.outage || e.LowerBound != tc.lowerBound {
				t.Errorf("%s: the election is %+v, want an outage of %v ms, and LowerBound = %t", name, e, tc.outage, tc.lowerBound)
			}

			// The page counts no election without a previous leader as a failover.
			if e := all[len(all)-1]; tc.lowerBound && e.Previous != "m0" {
				t.Errorf("%s: the previous leader is %q, want m0", name, e.Previous)
			}
		}
	}
}

func TestStepOfALeaderThatResignsIsPlain(t *testing.T) {
	s := newFixture()
	s.heal(1, 3, 0)
	w := new(electionTracker)
	for peer, e := range []status.ElectionEvent{
		{Kind: "suspected", Term: 2, Reason: "lost", Duration: 5},
		{Kind: "elected", Term: 3, Duration: 20},
	} {
		s.event(w, &status.Event{Time: s.now, Member: memberID(0), Peer: memberID(peer), Election: &e})
	}

	const want = "m0 has stopped leading or campaigning in term 2 (detected after 5.0 ms)"
	if got := s.runFor(PollInterval).currentView().Elections[0].Steps[0].Text; got != want {
		t.Errorf("the step is %q, want %q", got, want)
	}
}
