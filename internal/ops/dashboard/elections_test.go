package dashboard

import (
	"testing"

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
