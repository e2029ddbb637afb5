package timeline

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// record passes actions to a Recorder, as if each fault took effect.
func record(r *Recorder, now time.Duration, actions []Action) {
	for _, a := range actions {
		if a.End {
			r.End(a.Injection, now, "", nil)
		} else {
			r.Begin(a.Injection, now, a.Targets(MemberName))
		}
	}
}

func TestRecordsSayWhatStruckWhomWhenAndWithWhatEffect(t *testing.T) {
	steps := Timeline{
		{Fault: Partition, Target: Leader, For: 300 * ms},
		{Fault: Loss, Target: "m1->m2", Loss: 0.5, For: 100 * ms},
		{Fault: SlowDisk, Target: Followers, Delay: 5 * ms, For: 200 * ms},
		{Fault: Kill, Target: Nominee, Count: 2, Phase: AtVictory},
	}
	p := newPlayer(t, 3, steps...)

	var r Recorder
	begun := p.Advance(ms, 2)
	record(&r, ms, begun)
	r.Effect(begun[0].Injection, begun[0].LinkEffect(MemberName), nil)
	r.Effect(begun[2].Injection, "ignored", errors.Join(errors.New("m1: idle"), errors.New("m2: idle")))
	for now := p.Deadline(); now != Never; now = p.Deadline() {
		record(&r, now, p.Advance(now, 2))
	}

	want := []Record{
		{
			Fault: "partition leader", Victims: []string{"m3"}, Begin: ms, Healed: 301 * ms,
			Observed: []string{"packets are lost on m1<->m3, m2<->m3"},
		},
		{Fault: "loss m1->m2", Parameters: "with probability 0.5", Victims: []string{"m1->m2"}, Begin: ms, Healed: 101 * ms},
		{
			Fault: "slow-disk followers", Parameters: "by 5ms", Victims: []string{"m1", "m2"}, Begin: ms, Healed: 201 * ms,
			Problem: "no effect: m1: idle; m2: idle",
		},
		{Fault: "kill nominee", Parameters: "in the phase victory", Count: 2, Problem: "not injected: it found no target in time"},
	}
	got := r.Records(steps, time.Second)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the records differ (-want +got):\n%s", diff)
	}
	if n := Missed(got); n != 3 {
		t.Errorf("Missed() = %d, want 3", n)
	}
}

func TestRepetitionsAreCombinedButHideNoFailure(t *testing.T) {
	const repetitions, failing = 100, 70
	step := Step{Fault: StallDisk, Target: Each, For: 5 * ms, Every: 10 * ms}
	p := newPlayer(t, 3, step)

	var r Recorder
	for now := p.Deadline(); now != Never; now = p.Deadline() {
		actions := p.Advance(now, 2)
		record(&r, now, actions)
		if now == failing*step.Every {
			r.Effect(actions[0].Injection, "", errors.New("idle"))
		}
	}

	got := r.Records(Timeline{step}, time.Second)
	if len(got) != maxRepetitions+1 {
		t.Fatalf("got %d records, want %d and the failure", len(got), maxRepetitions)
	}
	rest, failure := got[maxRepetitions-1], got[maxRepetitions]
	if rest.Count != repetitions-maxRepetitions || rest.Healed != 995*ms || len(rest.Victims) != 3 {
		t.Errorf("the last repetitions have the record %+v", rest)
	}
	if failure.Failure() != NoEffect || failure.Begin != failing*step.Every || Missed(got) != 1 {
		t.Errorf("the failure has the record %+v", failure)
	}
}

func TestDescriptionOfManyLinksIsBounded(t *testing.T) {
	in := firstInjection(Step{Fault: Cut, Target: "all<->all"}, 10)
	if got := in.Targets(MemberName); len(got) != maxNamedLinks+1 || !slices.Contains(got, "and 9 more") {
		t.Errorf("the 45 links are described as %q", got)
	}
}
