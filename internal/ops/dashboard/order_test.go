package dashboard

import (
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// newOrderedFixture returns a fixture whose members all belong to view 1.
func newOrderedFixture() *fixture {
	s := newFixture()
	for _, r := range s.answers {
		r.state.Order = &status.Order{Delivery: "ordered", View: 1, Member: true}
	}
	return s
}

func (s *fixture) orderOf(i int) *status.Order { return s.answers[i].state.Order }

func TestDashboardShowsExceptionsFromTheOrder(t *testing.T) {
	exclude := func(s *fixture, reporter, excluded int, view uint64) {
		s.orderOf(reporter).View = view
		s.orderOf(reporter).Outside = []fabric.MemberID{memberID(excluded)}
	}

	for name, c := range map[string]struct {
		do   func(*fixture)
		want string
	}{
		"none": {do: func(*fixture) {}},
		"a current episode": {
			do:   func(s *fixture) { s.orderOf(0).Bypassing = "no-view" },
			want: "m0 sends messages outside the order: this member belongs to no view!",
		},
		"an episode between two polls": {
			do: func(s *fixture) {
				bypass := &status.BypassEvent{Reason: "no-view"}
				s.event(new(electionTracker), &status.Event{Time: s.now, Member: memberID(1), Bypass: bypass})
			},
			want: "m1 reports: messages bypass the order: this member belongs to no view",
		},
		"a voter outside the newest view": {
			do: func(s *fixture) {
				exclude(s, 0, 1, 2)
				exclude(s, 1, 2, 3)
				exclude(s, 2, 1, 2)
			},
			want: "m2 is not in the view: messages to it travel outside the order!",
		},
		"a voter that is down": {
			do: func(s *fixture) {
				exclude(s, 0, 2, 2)
				s.kill(2)
			},
			want: "m2 is down! | m2 is suspected by m0, m1!",
		},
		"a mismatch": {
			do: func(s *fixture) {
				for i := range 2 {
					s.orderOf(i).Mismatches = []status.DigestMismatch{{Peer: memberID(2), View: 1, Time: s.now}}
				}
			},
			want: "According to m0, m1: m2 has delivered other messages in view 1!",
		},
	} {
		s := newOrderedFixture()
		c.do(s)

		text := describeView(s.runFor(5 * time.Second).currentView())
		if _, got, _ := strings.Cut(text, "| "); got != c.want {
			t.Errorf("%s: the notes are %q, want %q", name, got, c.want)
		}
	}
}

func TestDashboardShowsEpisodesAndComparisonsOfEachMember(t *testing.T) {
	s := newOrderedFixture()
	o := s.orderOf(0)
	o.BypassEpisodes = 2
	o.LastBypass = s.now
	o.Comparisons = 40
	o.Mismatches = []status.DigestMismatch{{Peer: memberID(2), View: 1, Time: s.now}}
	s.orderOf(1).Delivery = "direct"

	v := s.runFor(PollInterval).currentView()
	want := orderView{
		View:        1,
		Member:      true,
		Episodes:    2,
		LastBypass:  o.LastBypass.UnixMilli(),
		Comparisons: 40,
		Mismatches:  1,
	}
	if got := v.Members[0].Order; got == nil || *got != want {
		t.Errorf("m0 has the order %+v, want %+v", got, want)
	}
	if got := v.Members[1].Order; got != nil {
		t.Errorf("m1 has the order %+v although its delivery is direct", got)
	}
	if len(v.Notes) != 1 || !v.Notes[0].Critical {
		t.Errorf("the notes are %+v, want a critical one", v.Notes)
	}
}
