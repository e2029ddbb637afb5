package timeline

import (
	"cmp"
	"strings"
	"testing"
	"time"
)

const ms = time.Millisecond

func TestValidateAcceptsTargetsThatCanSelectALink(t *testing.T) {
	targets := []Target{
		"all", "leader + m2 <-> m3", "leader->first-leader", "leader->each", "each->follower",
		"nominee->m1", "nominee->first-leader", "nominee->first-follower",
	}
	for _, target := range targets {
		step := Step{Fault: Cut, Target: target}
		if err := step.Validate(3, time.Second); err != nil {
			t.Errorf("%v: %v", step, err)
		}
	}
}

func TestValidateNamesTheProblem(t *testing.T) {
	tests := []struct {
		step    Step
		members int // 3 by default
		want    string
	}{
		{step: Step{Fault: "flood", Target: Leader}, want: `unknown fault "flood"`},
		{step: Step{Fault: Kill}, want: `unknown target ""`},
		{step: Step{Fault: Kill, Target: "m0"}, want: `unknown target "m0"`},
		{step: Step{Fault: Kill, Target: "m4"}, want: "no member m4"},
		{step: Step{Fault: Kill, Target: "m1->m2"}, want: "acts on members"},
		{step: Step{Fault: Kill, Target: "nominee+leader"}, want: "no leader during an election"},
		{step: Step{Fault: AlignTimers, Target: Leader}, want: "needs the target all"},

		{step: Step{Fault: Cut, Target: "m1->m1"}, want: "would affect nothing"},
		{step: Step{Fault: Partition, Target: All}, want: "would affect nothing"},
		{step: Step{Fault: Partition, Target: Leader}, members: 1, want: "would affect nothing"},
		{step: Step{Fault: Kill, Target: Follower}, members: 1, want: "would affect nothing"},
		{step: Step{Fault: Kill, Target: Minority}, members: 2, want: "would affect nothing"},

		{step: Step{Fault: Kill, Target: Nominee, Phase: "late"}, want: "unknown phase"},
		{step: Step{Fault: Kill, Target: Leader, Phase: AtVictory}, want: "only the target nominee"},
		{step: Step{Fault: Kill, Target: Leader, Delay: ms}, want: "has no delay"},
		{step: Step{Fault: Kill, Target: Leader, Loss: 0.1}, want: "has no loss"},
		{step: Step{Fault: SlowDisk, Target: Leader}, want: "needs a delay"},
		{step: Step{Fault: Loss, Target: Leader, Loss: 10}, want: "needs a probability"},
		{step: Step{Fault: Reorder, Target: All}, want: "like share: 0.1"},
		{step: Step{Fault: Bandwidth, Target: All}, want: "needs a limit"},
		{step: Step{Fault: MTU, Target: All, Limit: 9000}, want: "a limit from 576 to 1500"},
		{step: Step{Fault: Cut, Target: All, Limit: 1}, want: "has no limit"},
		{step: Step{Fault: Delay, Target: All, Delay: ms, Jitter: 2 * ms}, want: "of at most its delay"},
		{step: Step{Fault: Hold, Target: All}, want: "needs a duration"},
		{step: Step{Fault: Cut, Target: All, For: ms, Vary: ms}, want: "must exceed that"},
		{step: Step{Fault: Ring, Target: Leader}, members: 5, want: "needs the target all"},

		{step: Step{Fault: Kill, Target: Leader, For: -ms}, want: "must not be negative"},
		{step: Step{Fault: Kill, Target: Leader, At: time.Second}, want: "the scenario ends at 1s"},
		{step: Step{Fault: Campaign, Target: Follower, For: ms}, want: "has no duration"},
		{step: Step{Fault: Kill, Target: Leader, Count: 2}, want: "needs a period"},
		{step: Step{Fault: Kill, Target: Leader, For: ms, Every: ms}, want: "too short"},
		{step: Step{Fault: Kill, Target: Nominee, For: ms, Every: 50 * ms}, want: "has no period"},
		{step: Step{Fault: Kill, Target: Leader, Every: 50 * ms}, want: "needs a duration"},
		{step: Step{Fault: Kill, Target: Leader, For: 60 * ms, Every: 50 * ms}, want: "exceeds its period"},
	}
	for _, tt := range tests {
		err := Timeline{tt.step}.Validate(cmp.Or(tt.members, 3), time.Second)
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: the error is %v, want one with %q", tt.step, err, tt.want)
		}
	}
}
