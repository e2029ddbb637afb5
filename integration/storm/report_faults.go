package storm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/faulttable"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// These constants bound the trials of a side whose faults the page lists.
const (
	maxListed       = 100
	maxListedMissed = 10 // those that are listed first, because they have missed a fault
	maxUnfolded     = 4
)

// A faultList is the part of the page that shows the faults of one side.
type faultList struct {
	Trials []listedTrial
	Note   string
}

type listedTrial struct {
	Title    string
	Unfolded bool
	Table    faulttable.Table
}

// listFaults returns the faults of the trials that chooseListed selects.
func (sum *Summary) listFaults(side Side, drawn example) (list faultList, err error) {
	trials, total := sum.chooseListed(side, drawn)
	records, err := readFaults(side.faults(sum.dir), trials...)
	if err != nil {
		return list, err
	}

	for _, trial := range trials {
		if len(records[trial]) == 0 {
			continue
		}

		c, seed := sum.Spec.trial(trial)
		title := fmt.Sprintf("%s, seed %d (%v trial %d)", c.describe(sum.swept), seed, side, trial)
		if missed := timeline.Missed(records[trial]); missed > 0 {
			title += ": " + count(missed, "missed fault")
		}
		list.Trials = append(list.Trials, listedTrial{
			Title:    title,
			Unfolded: len(list.Trials) < maxUnfolded,
			Table:    faulttable.Of(records[trial]),
		})
	}

	switch {
	case total > 0 && len(records) == 0:
		list.Note = fmt.Sprintf("The %v trials have kept no record of their faults.", side)
	case len(trials) < total:
		list.Note = fmt.Sprintf("%s has the faults of all %d %v trials.", side.faults(""), total, side)
	}
	return list, nil
}

// chooseListed selects among the trials of a side that have a timeline, and also returns the number of those. Some that
// have missed a fault come first. They are followed by the other real trials, or by the simulated ones that are drawn.
func (sum *Summary) chooseListed(side Side, drawn example) (trials []uint64, total int) {
	var missed, others []uint64
	transports := map[string]bool{}
	for _, r := range slices.Concat(sum.results[side]...) {
		c, _ := sum.Spec.trial(r.Trial)
		if len(c.Timeline) == 0 {
			continue
		}
		total++

		isDrawn := slices.ContainsFunc(drawn, func(d Result) bool { return d.Trial == r.Trial })
		standsIn := !drawn.hasFaults(sum.Spec) && !transports[c.Value("transport")]
		transports[c.Value("transport")] = true
		switch {
		case r.stored("missed") > 0 && len(missed) < maxListedMissed:
			missed = append(missed, r.Trial)
		case side == Real || isDrawn || standsIn:
			others = append(others, r.Trial)
		}
	}

	trials = slices.Concat(missed, others)
	return trials[:min(len(trials), maxListed)], total
}

// hasFaults reports whether there are trials, and whether they have a timeline.
func (e example) hasFaults(s *Spec) bool {
	if len(e) == 0 {
		return false
	}
	c, _ := s.trial(e[0].Trial)
	return len(c.Timeline) > 0
}

// timelines describes what the cells are meant to do.
func (s *Spec) timelines() string {
	var b strings.Builder
	s.explainTimelines(&b)
	return strings.TrimSpace(b.String())
}
