package timeline

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// newPlayer returns a Player for one second, whose first follower is m1 and whose first leader is the
// last member.
func newPlayer(t *testing.T, members int, steps ...Step) *Player {
	t.Helper()
	if err := Timeline(steps).Validate(members, time.Second); err != nil {
		t.Fatal(err)
	}

	p := NewPlayer(Config{Timeline: steps, Members: members, Duration: time.Second, Leader: members - 1})
	slices.Sort(p.order)
	return p
}

// victims returns the members and links of the actions, with + for a beginning and - for an end.
func victims(actions []Action) string {
	var all []string
	for _, a := range actions {
		sign := "+"
		if a.End {
			sign = "-"
		}
		all = append(all, sign+"("+a.Victims(MemberName)+")")
	}
	return strings.Join(all, " ")
}

func TestTargetsSelectTheirVictims(t *testing.T) {
	tests := []struct {
		members int
		fault   Fault
		target  Target
		want    string
	}{
		{members: 1, fault: Kill, target: Majority, want: "+(m1)"},
		{members: 5, fault: Kill, target: Leader, want: "+(m1)"},
		{members: 5, fault: Kill, target: Follower, want: "+(m2)"},
		{members: 5, fault: Kill, target: Followers, want: "+(m2, m3, m4, m5)"},
		{members: 5, fault: Kill, target: Minority, want: "+(m2, m3)"},
		{members: 4, fault: Kill, target: Minority, want: "+(m2)"},
		{members: 4, fault: Kill, target: Majority, want: "+(m1, m2, m3)"},
		{members: 5, fault: Kill, target: FirstLeader, want: "+(m5)"},
		{members: 5, fault: Kill, target: FirstFollower, want: "+(m1)"},
		{members: 5, fault: Kill, target: "m4+leader+m1", want: "+(m1, m4)"},
		{members: 3, fault: Partition, target: "leader+m2", want: "+(m1<->m3, m2<->m3)"},
		{members: 3, fault: Cut, target: "leader+m2", want: "+(m1<->m2, m1<->m3, m2<->m3)"},
		{members: 3, fault: Hub, target: Follower, want: "+(m1<->m3)"},
		{members: 3, fault: Cut, target: "all->leader", want: "+(m2->m1, m3->m1)"},
		{members: 3, fault: Cut, target: "m3<->follower", want: "+(m2<->m3)"},
	}
	for _, tt := range tests {
		const leader = 0
		p := newPlayer(t, tt.members, Step{Fault: tt.fault, Target: tt.target})
		if got := victims(p.Advance(0, leader)); got != tt.want {
			t.Errorf("%s %s of %d strikes %s, want %s", tt.fault, tt.target, tt.members, got, tt.want)
		}
	}
}

func TestFaultsBeginAndEndOnSchedule(t *testing.T) {
	tests := []struct {
		name      string
		steps     Timeline
		electedAt time.Duration // when m3 becomes the leader
		late      time.Duration // how long after its deadline each call is made
		want      string
		missed    int
	}{
		{
			name:  "a periodic fault is repeated until the end",
			steps: Timeline{{Fault: Pause, Target: Leader, At: 200 * ms, For: 80 * ms, Every: 400 * ms}},
			want:  "200ms +(m3); 280ms -(m3); 600ms +(m3); 680ms -(m3)",
		},
		{
			name:  "each strikes the first leader last",
			steps: Timeline{{Fault: Kill, Target: Each, For: 100 * ms, Every: 100 * ms, Count: 3}},
			want:  "0s +(m1); 100ms -(m1) +(m2); 200ms -(m2) +(m3); 300ms -(m3)",
		},
		{
			name:  "late calls neither shorten repetitions nor let them overlap",
			steps: Timeline{{Fault: Kill, Target: Each, For: 100 * ms, Every: 100 * ms, Count: 3}},
			late:  ms,
			want:  "1ms +(m1); 102ms -(m1) +(m2); 203ms -(m2) +(m3); 304ms -(m3)",
		},
		{
			name:      "a repetition that has waited does not overlap the next",
			steps:     Timeline{{Fault: Pause, Target: Follower, For: 80 * ms, Every: 100 * ms, Count: 2}},
			electedAt: 50 * ms,
			want:      "50ms +(m1); 130ms -(m1) +(m1); 210ms -(m1)",
		},
		{
			name:      "repetitions without a victim are missed",
			steps:     Timeline{{Fault: Pause, Target: Leader, For: 10 * ms, Every: 400 * ms}},
			electedAt: 850 * ms,
			want:      "850ms +(m3); 860ms -(m3)",
			missed:    2,
		},
		{
			name:  "a stopped follower is passed over",
			steps: Timeline{{Fault: Kill, Target: Follower}, {Fault: Pause, Target: Follower}},
			want:  "0s +(m1) +(m2)",
		},
		{
			name:  "a fault waits until its victim runs",
			steps: Timeline{{Fault: Pause, Target: "m1", For: 50 * ms}, {Fault: StallDisk, Target: "m1"}},
			want:  "0s +(m1); 50ms -(m1) +(m1)",
		},
		{
			name:  "an event ends at once",
			steps: Timeline{{Fault: Campaign, Target: Follower}},
			want:  "0s +(m1); 0s -(m1)",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := newPlayer(t, 3, tt.steps...)

			var transcript []string
			var r Recorder
			for p.Deadline() < time.Second {
				now := p.Deadline() + tt.late
				leader := NoMember
				if now >= tt.electedAt {
					leader = 2
				}
				if actions := p.Advance(now, leader); actions != nil {
					transcript = append(transcript, fmt.Sprint(now, " ", victims(actions)))
					record(&r, now, actions)
				}
			}

			if got := strings.Join(transcript, "; "); got != tt.want {
				t.Errorf("the actions are\n%s, want\n%s", got, tt.want)
			}
			if got := Missed(r.Records(tt.steps, time.Second)); got != tt.missed {
				t.Errorf("%d injections were missed, want %d", got, tt.missed)
			}
		})
	}
}

func TestStepStrikesAsManyNomineesAsItsCount(t *testing.T) {
	p := newPlayer(t, 5, Step{Fault: Cut, Target: "nominee->m5", At: 10 * ms, Count: 2})

	reports := []struct {
		name   string
		member int
		phase  Phase
		want   string
	}{
		{name: "before the step", member: 0, phase: AtCampaign},
		{name: "another phase", member: 0, phase: AtVictory},
		{name: "first nominee", member: 0, phase: AtCampaign, want: "+(m1->m5)"},
		{name: "repeated report", member: 0, phase: AtCampaign},
		{name: "nominee without such a link", member: 4, phase: AtCampaign},
		{name: "second nominee", member: 1, phase: AtCampaign, want: "+(m2->m5)"},
		{name: "beyond the count", member: 2, phase: AtCampaign},
	}
	for i, r := range reports {
		now := time.Duration(i) * 10 * ms
		p.Reached(now, r.member, r.phase)
		if got := victims(p.Advance(now+maxNomineeDelay, NoMember)); got != r.want {
			t.Errorf("%s: the actions are %q, want %q", r.name, got, r.want)
		}
	}
}

func TestOverlappingFaultsOfALinkCombineAndEndSeparately(t *testing.T) {
	p := newPlayer(t, 3,
		Step{Fault: Partition, Target: "m1", For: 10 * ms},
		Step{Fault: Delay, Target: All, Delay: ms, For: 10 * ms},
		Step{Fault: Loss, Target: All, Loss: 0.5, For: 10 * ms},
		Step{Fault: Cut, Target: "m1->m2", For: 20 * ms},
		Step{Fault: Delay, Target: "m1", Delay: 2 * ms, For: 20 * ms},
		Step{Fault: Loss, Target: "m2", Loss: 0.5, For: 20 * ms},
	)

	states := []LinkState{{Cut: true, Delay: 3 * ms, Loss: 0.75}, {Cut: true, Delay: 2 * ms, Loss: 0.5}, {}}
	for _, want := range states {
		now := p.Deadline()
		p.Advance(now, NoMember)
		if got := p.Link(Link{From: 0, To: 1}); got != want {
			t.Errorf("at %v the link is %+v, want %+v", now, got, want)
		}
	}
}

func TestNoFaultLastsOrBeginsAfterFinish(t *testing.T) {
	p := newPlayer(t, 3,
		Step{Fault: Kill, Target: "m1"},
		Step{Fault: Kill, Target: Leader},
		Step{Fault: Kill, Target: Nominee, Count: 2},
	)
	p.Advance(0, NoMember)
	p.Reached(999*ms, 1, AtCampaign)

	if got := victims(p.Finish()); got != "-(m1)" {
		t.Errorf("Finish returned %q, want the end of the fault at m1", got)
	}

	p.Reached(time.Second, 2, AtCampaign)
	if got := p.Deadline(); got != Never {
		t.Errorf("the deadline is %v, want Never", got)
	}
}

func TestTimelineCanStartWithoutALeader(t *testing.T) {
	steps := Timeline{{Fault: Kill, Target: All}}
	p := NewPlayer(Config{Timeline: steps, Members: 3, Duration: time.Second, Leader: NoMember})
	if got := victims(p.Advance(0, NoMember)); got != "+(m1, m2, m3)" {
		t.Errorf("the actions are %q, want a fault at m1 to m3", got)
	}
}
