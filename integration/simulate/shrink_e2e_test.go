//go:build e2e

package simulate

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
)

// failIfInjected returns a port hook that fails the run if all given kinds of faults have been
// injected.
func failIfInjected(kinds ...string) func(c *cluster, id fabric.MemberID, p fabric.Port) fabric.Port {
	return func(c *cluster, _ fabric.MemberID, p fabric.Port) fabric.Port {
		c.net.At(19*time.Second, func() {
			for _, k := range kinds {
				if c.report.Faults[k] == 0 {
					return
				}
			}
			c.fail("planted", "all required faults were injected")
		})
		return p
	}
}

func planned(names ...string) func([]Fault) []Fault {
	return func([]Fault) (faults []Fault) {
		for i, kind := range names {
			faults = append(faults, Fault{
				Number: i,
				Kind:   kind,
				At:     time.Duration(4+i) * time.Second,
				For:    500 * time.Millisecond,
			})
		}
		return faults
	}
}

// Shrink must reduce nine faults to exactly those that the failure needs.
func TestShrinkFindsMinimalSchedule(t *testing.T) {
	names := []string{"pause", "loss", "crash", "delay", "split", "reorder", "chained", "corrupt", "duplicate"}
	for _, c := range []struct {
		needs []string
		want  []int
	}{
		{needs: nil, want: []int{}},
		{needs: []string{"split"}, want: []int{4}},
		{needs: []string{"loss", "duplicate"}, want: []int{1, 8}},
		{needs: []string{"pause", "crash", "chained"}, want: []int{0, 2, 6}},
	} {
		cfg := Config{Seed: 5, Duration: 20 * time.Second, Proposals: 1, MinFaults: -1}
		cfg.hooks.schedule = planned(names...)
		cfg.hooks.port = failIfInjected(c.needs...)
		failed := run(t, cfg)
		if !failed.Failed() || len(failed.Schedule) != len(names) {
			t.Fatalf("required faults %v: the run did not fail with the full schedule: %+v", c.needs, failed)
		}

		runs := 0
		small, err := Shrink(cfg, failed, func(int) { runs++ })
		if err != nil {
			t.Fatal(err)
		}
		if got := numbersOf(small.Schedule); !slices.Equal(got, c.want) || small.Failures[0].Check != "planted" {
			t.Errorf("required faults %v: Shrink kept faults %v, want %v; failures: %v",
				c.needs, got, c.want, small.Failures)
		}
		if runs > 40 {
			t.Errorf("required faults %v: Shrink took %d runs, want at most 40", c.needs, runs)
		}

		again := cfg
		again.Only = numbersOf(small.Schedule)
		if r := run(t, again); r.Hash != small.Hash || !r.Failed() {
			t.Errorf("required faults %v: replay has hash %#x, want %#x; failures: %v",
				c.needs, r.Hash, small.Hash, r.Failures)
		}
	}
}

// Shrink must return the original report if no fault can be removed or the run did not fail.
func TestShrinkKeepsMinimalSchedule(t *testing.T) {
	names := []string{"pause", "loss", "crash"}
	cfg := Config{Seed: 5, Duration: 20 * time.Second, Proposals: 1, MinFaults: -1}
	cfg.hooks.schedule = planned(names...)
	cfg.hooks.port = failIfInjected(names...)
	failed := run(t, cfg)
	small, err := Shrink(cfg, failed, nil)
	if err != nil || small != failed {
		t.Errorf("%v, %v", small, err)
	}

	cfg.hooks.port = nil
	good := run(t, cfg)
	r, err := Shrink(cfg, good, func(int) { t.Error("Shrink reran a seed that did not fail") })
	if r != good || err != nil {
		t.Errorf("%v, %v", r, err)
	}
}

func TestReportIncludesCommandToReplayRun(t *testing.T) {
	const replay = "raftdv-lab sim --seed 9 --members 5 --hash --failovers=3 --elections=observe --disable=relays"
	for _, c := range []struct {
		only []int
		want string
	}{
		{only: nil, want: replay},
		{only: []int{}, want: replay + " --only=none"},
		{only: []int{3, 11}, want: replay + " --only=3,11"},
	} {
		cfg := Config{Only: c.only, Options: engine.Defaults(), Failovers: 3, Overloads: DefaultOverloads}
		cfg.Elections = election.Observe
		cfg.Relays = false
		r := Report{Seed: 9, Members: 5, cfg: &cfg}
		if got := r.Replay(); got != c.want {
			t.Errorf("Replay() = %q, want %q", got, c.want)
		}

		r.Failures = []Failure{{Check: "F1", At: time.Second, Message: "wrong"}}
		var b strings.Builder
		r.Write(&b)
		hasFailure := strings.Contains(b.String(), "FAILED      F1 at 1s: wrong")
		hasReplay := strings.HasSuffix(b.String(), "replay with: "+c.want+"\n")
		if !hasFailure || !hasReplay {
			t.Errorf("report lacks the failure or the replay command:\n%s", b.String())
		}
	}
}
