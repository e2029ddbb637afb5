package pairs

import (
	"slices"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/nemesis"
)

// resultFile is the file that holds a Result, next to those of its test.
const resultFile = "result.json"

// A Result holds the figures of one run.
type Result struct {
	Checkers []workload.Result `json:"checkers"`
	jepsen.Availability
	nemesis.Results
}

// violations describes the first anomaly that each checker has found.
func (r *Result) violations() (all []string) {
	for _, c := range r.Checkers {
		if len(c.Anomalies) > 0 {
			all = append(all, c.Checker+": "+c.Anomalies[0].Description)
		}
	}
	return all
}

// doubts lists the reasons why the named checkers, or else all, could not decide.
func (r *Result) doubts(checkers ...string) (all []string) {
	for _, c := range r.Checkers {
		if c.UnknownReason != "" && (checkers == nil || slices.Contains(checkers, c.Checker)) {
			all = append(all, c.Checker+": "+c.UnknownReason)
		}
	}
	return all
}

func (r *Result) failedChanges() (n int) {
	for _, c := range r.Changes {
		if c.Error != "" {
			n++
		}
	}
	return n
}
