//go:build e2e

package clusterbench

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

// reachable returns the members that are connected to from, directly or indirectly, by links that
// work in both directions.
func reachable(from, n int, cut []timeline.Link) (all []int) {
	seen := map[int]bool{from: true}
	for next := []int{from}; len(next) > 0; {
		i := next[0]
		next = next[1:]
		for j := range n {
			if !seen[j] && !slices.Contains(cut, timeline.Link{From: i, To: j}) && !slices.Contains(cut, timeline.Link{From: j, To: i}) {
				seen[j] = true
				next = append(next, j)
			}
		}
	}
	for i := range n {
		if seen[i] {
			all = append(all, i)
		}
	}
	return all
}

func countLinks(i, n int, cut []timeline.Link) (k int) {
	for j := range n {
		if j != i && !slices.Contains(cut, timeline.Link{From: i, To: j}) && !slices.Contains(cut, timeline.Link{From: j, To: i}) {
			k++
		}
	}
	return k
}

func TestScenariosCutExpectedLinks(t *testing.T) {
	type shape struct {
		steps   int
		direct  []int // number of working links per member in the last step
		reaches int   // number of members reachable from the best-connected member
	}
	want := map[string]shape{
		"whole":           {1, []int{2, 2, 2}, 3},
		"whole-of-five":   {1, []int{4, 4, 4, 4, 4}, 5},
		"leader-follower": {1, []int{1, 1, 2}, 3},
		"followers":       {1, []int{2, 1, 1}, 3},
		"to-follower":     {1, []int{1, 1, 2}, 3},
		"from-follower":   {1, []int{1, 1, 2}, 3},
		"flapping":        {34, []int{2, 2, 2}, 3},
		"chain-of-four":   {1, []int{2, 1, 2, 1}, 4},
		"quorum-loss":     {1, []int{1, 4, 1, 1, 1}, 5},
		"lagging-hub":     {2, []int{0, 3, 1, 1, 1}, 4},
		"rotating-hub-2s": {5, []int{4, 1, 1, 1, 1}, 5},
		"bridge":          {1, []int{2, 4, 2, 2, 2}, 5},
		"leader-alone":    {1, []int{0, 3, 3, 3, 3}, 4},
		"minority":        {1, []int{1, 1, 2, 2, 2}, 3},
	}
	for _, s := range partitionScenarios {
		w, ok := want[s.Name]
		if !ok {
			t.Errorf("scenario %s has no expectation in this test", s.Name)
			continue
		}
		steps := stepsWithin(s, 10*time.Second)
		last := steps[len(steps)-1]
		var direct []int
		hub := 0
		for i := range s.Members {
			direct = append(direct, countLinks(i, s.Members, last))
			if direct[i] > direct[hub] {
				hub = i
			}
		}
		if len(steps) != w.steps || !slices.Equal(direct, w.direct) || len(reachable(hub, s.Members, last)) != w.reaches {
			t.Errorf("%s: got %d steps, working links per member %v and %d reachable members, want %+v",
				s.Name, len(steps), direct, len(reachable(hub, s.Members, last)), w)
		}
	}
}

// stepsWithin returns the successive cuts of a scenario within d, if the first member leads.
func stepsWithin(s Scenario, d time.Duration) (steps [][]timeline.Link) {
	followers := nemesis.Order(0, s.Members)[1:]
	p := timeline.NewPlayer(timeline.Config{Timeline: s.steps(), Members: s.Members, Duration: d, Followers: followers})

	for now := time.Duration(0); now < d; now = p.Deadline() {
		p.Advance(now, 0)
		var cut []timeline.Link
		for _, in := range p.Active() {
			cut = append(cut, in.Links...)
		}
		steps = append(steps, cut)
	}
	return steps
}

func TestEveryPresetIsMeasuredOrRefusedByName(t *testing.T) {
	p := Programs{Stock: "/bin/true", DV: "/bin/true"}
	for _, name := range presets.Names() {
		failover, partition, links := DefaultFailover(), DefaultPartition(), DefaultLinks()
		failover.Programs, partition.Programs, links.Programs = p, p, p
		failover.Faults, partition.Scenarios, links.Scenarios = []string{name}, []string{name}, []string{name}
		failover.Members = []int{5}

		want := nemesis.CheckPlayable(presets.Named(name).Timeline(5))
		errs := []error{partition.Validate(), links.Validate()}
		if err := failover.Validate(); !strings.Contains(fmt.Sprint(err), name+" is no lasting fault of only the leader") {
			errs = append(errs, err)
		}
		for _, err := range errs {
			if (err == nil) != (want == nil) || (err != nil && !strings.Contains(err.Error(), name)) {
				t.Errorf("%s: Validate() = %v, want %v", name, err, want)
			}
		}
	}
}

func TestPartitionConfigReportsAllErrors(t *testing.T) {
	cfg := DefaultPartition()
	cfg.Scenarios, cfg.Duration, cfg.Rounds = []string{"nonsense"}, time.Second, -1
	err := cfg.Validate()
	for _, want := range []string{"nonsense", "invalid duration 1s", "-1 trials", "stock etcd", "etcd-dv"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
