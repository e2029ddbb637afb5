package storm

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/simulate"
)

// This file chooses the trials that a report draws, and runs them again to obtain their logs.

// maxLanes is the size of the largest cluster whose trials are drawn.
const maxLanes = 9

// exampleRule tells the reader of a report what chooseExample does. It treats all transports alike.
const exampleRule = "The trials are the median seed of the cell with the most rounds on average, where the rounds " +
	"of all transports are added up and downtime breaks ties."

// errNoExample is wrapped by the errors that explain why a report draws no trial.
var errNoExample = errors.New("no trial is drawn")

// An example holds one simulated trial for each transport, with the same seed and otherwise the same cell.
type example []Result

func (e example) total(metric string) (sum float64) {
	for _, r := range e {
		sum += r.stored(metric)
	}
	return sum
}

// compareExamples orders sets of examples by their mean rounds, and then by their mean downtime.
func compareExamples(a, b []example) int {
	mean := func(all []example, metric string) (sum float64) {
		for _, e := range all {
			sum += e.total(metric)
		}
		return sum / float64(len(all))
	}
	return cmp.Or(
		cmp.Compare(mean(a, "rounds"), mean(b, "rounds")),
		cmp.Compare(mean(a, "downtime"), mean(b, "downtime")),
	)
}

// examples returns the examples that have the most transports, grouped by cell. It passes over large clusters,
// and over trials that have ended without measurements.
func (sum *Summary) examples() (byCell [][]example) {
	type key struct {
		cell string
		seed uint64
	}
	var keys []key
	all := map[key]example{}
	transports := 0

	for _, r := range slices.Concat(sum.results[Simulated]...) {
		c, seed := sum.Spec.trial(r.Trial)
		if c.int("members") > maxLanes || math.IsNaN(r.stored("rounds")) {
			continue
		}

		k := key{cell: c.describeWithout("transport"), seed: seed}
		if all[k] == nil {
			keys = append(keys, k)
		}
		all[k] = append(all[k], r)
		transports = max(transports, len(all[k]))
	}

	groups := map[string]int{}
	for _, k := range keys {
		if len(all[k]) < transports {
			continue
		}
		if _, exists := groups[k.cell]; !exists {
			groups[k.cell] = len(byCell)
			byCell = append(byCell, nil)
		}
		byCell[groups[k.cell]] = append(byCell[groups[k.cell]], all[k])
	}
	return byCell
}

// chooseExample applies exampleRule. It returns nil if there is no example.
func (sum *Summary) chooseExample() example {
	byCell := sum.examples()
	if len(byCell) == 0 {
		return nil
	}

	seeds := slices.MaxFunc(byCell, compareExamples)
	slices.SortStableFunc(seeds, func(a, b example) int { return compareExamples([]example{a}, []example{b}) })
	return seeds[(len(seeds)-1)/2]
}

// drawExample returns a diagram of the chosen trials, with a lane for each member.
func (sum *Summary) drawExample(trials example) (*measure.Lanes, error) {
	if trials == nil {
		return nil, fmt.Errorf("%w, because that needs a simulated one with at most %d members", errNoExample, maxLanes)
	}

	c, seed := sum.Spec.trial(trials[0].Trial)
	title := []string{sum.Spec.Name + ", simulated"}
	if swept := without(sum.swept, "transport"); len(swept) > 0 {
		title = append(title, c.describe(swept))
	}
	title = append(title, fmt.Sprintf("seed %d", seed))

	lanes := &measure.Lanes{
		Title: strings.Join(title, ", "),
		Note: "Time runs downward, and is not to scale. The words are those of raft's log, without pre-votes. " +
			"A round is a term in which vote requests were delivered. A candidate also votes for itself. " +
			exampleRule,
		States: laneStates,
		Names:  memberNames(c.int("members")),
	}
	for i := range trials {
		log, err := sum.Spec.logOf(&trials[i])
		if err != nil {
			return nil, err
		}
		chart := measure.LaneChart{Title: sum.caption(&trials[i]), Rows: laneRows(len(lanes.Names), log)}
		lanes.Charts = append(lanes.Charts, chart)
	}
	return lanes, nil
}

// caption describes a trial, and the range of the others in its cell.
func (sum *Summary) caption(r *Result) string {
	c, _ := sum.Spec.trial(r.Trial)
	all := sum.values(Simulated, int(r.Trial/sum.Spec.Seeds), "rounds")

	outage := fmt.Sprintf("%.0f ms", r.stored("unavailable"))
	if math.IsInf(r.value(Simulated, "unavailable"), 0) {
		outage += " so far, and no recovery"
	}

	spread := measure.Format(all.Stat("max"))
	if least := all.Stat("min"); least < all.Stat("max") {
		spread = fmt.Sprintf("%g to %s", least, spread)
	}

	rounds := count(int(r.stored("rounds")), "round")
	if math.IsInf(r.value(Simulated, "rounds"), 0) {
		rounds += " so far"
	}
	if n := int(r.stored("gave_up")); n > 0 {
		rounds += ", " + count(n, "election") + " given up"
	}
	return fmt.Sprintf("%s: %s, term +%.0f, longest outage %s (trial %d; rounds over %s: %s)",
		c.Value("transport"), rounds, r.stored("terms"), outage,
		r.Trial, count(len(all), "seed"), spread)
}

// logOf runs a simulated trial again, and returns its log if the result is the stored one.
func (s *Spec) logOf(stored *Result) ([]simulate.LabEvent, error) {
	cfg, lab, err := s.simulated(stored.Trial)
	if err != nil {
		return nil, err
	}

	lab.KeepLog = true
	r, err := simulate.RunLab(cfg, lab)
	if err != nil {
		return nil, err
	}

	// Early releases did not count a fault without effect as missed, but their trials take the same course.
	again := s.result(stored.Trial, r)
	again.Values[metricIndex("missed")] = stored.stored("missed")
	if !slices.Equal(s.row(&again), s.row(stored)) {
		return nil, fmt.Errorf("%w, because trial %d now has another result: "+
			"use the version that has run it", errNoExample, stored.Trial)
	}
	return r.Log, nil
}
