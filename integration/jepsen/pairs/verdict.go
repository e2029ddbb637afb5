package pairs

import (
	"fmt"
	"slices"
)

const (
	// roundsToConfirm is the number of rounds in all of which etcd-dv must exceed a margin to be worse.
	roundsToConfirm = 3
	// maxInconclusive is the number of inconclusive rounds after which a cell is given up.
	maxInconclusive = 2
)

// A Verdict is the decision on a round or a cell.
type Verdict string

// The verdicts.
const (
	// Undecided means that the cell needs another round.
	Undecided Verdict = "undecided"
	// OK means that etcd-dv was safe and stayed within all margins.
	OK Verdict = "ok"
	// Exception means that the only difference is one that docs/operators/maintenance.md lists.
	Exception Verdict = "exception"
	// Inconclusive means that a fault had no effect, or that a checker could not decide.
	Inconclusive Verdict = "UNKNOWN"
	// Worse means that etcd-dv exceeded a margin.
	Worse Verdict = "WORSE"
	// Unsafe means that etcd-dv violated safety, whatever stock etcd did.
	Unsafe Verdict = "UNSAFE"
)

// A measure is a count in which etcd-dv may exceed stock etcd only by a margin. The margin is the sum of
// a fixed number, a percentage of stock etcd's count, and a percentage of stock etcd's total.
type measure struct {
	name string
	of   func(*Result) count

	fixed, percentOfStock, percentOfTotal int
}

const failedChanges = "failed member changes"

var measures = []measure{
	{name: "lost sessions", of: (*Result).sessions, percentOfStock: 10},
	{name: "failed requests", of: (*Result).requests, fixed: 5, percentOfStock: 25},
	{name: "failed puts of the overload", of: (*Result).load, percentOfStock: 25, percentOfTotal: 1},
	{name: failedChanges, of: (*Result).changes},
}

func (m measure) exceeded(r Round) bool {
	stock := m.of(r.Stock)
	margin := m.fixed + (stock.bad*m.percentOfStock+stock.total*m.percentOfTotal)/100
	return m.of(r.DV).bad > stock.bad+margin
}

// margin describes the margin for reports.
func (m measure) margin() string {
	text := fmt.Sprintf("%s: at most %d %% of stock etcd's", m.name, 100+m.percentOfStock)
	if m.fixed > 0 {
		text += fmt.Sprintf(", plus %d", m.fixed)
	}
	if m.percentOfTotal > 0 {
		text += fmt.Sprintf(", plus %d %% of all that were sent to stock etcd", m.percentOfTotal)
	}
	return text
}

// A Round is one run of each system in the same cell.
type Round struct{ DV, Stock *Result }

// heldChange quotes the only exception in docs/operators/maintenance.md that a verdict allows for.
const heldChange = "Any member change waits, and may time out, while the leader cannot apply the previous one."

// excepted reports whether heldChange explains why the measure m was exceeded.
func (r Round) excepted(c Cell, m measure) bool {
	if c.Condition != stalledApply || m.name != failedChanges {
		return false
	}
	changes := r.DV.Changes
	return len(changes) == 2 && changes[0].Error == "" && changes[1].TimedOut
}

func (r Round) verdict(c Cell) Verdict {
	if len(r.DV.violations()) > 0 {
		return Unsafe
	}
	// The figures are comparable only if stock etcd has faced the faults. Its safety is not on trial.
	if len(r.Stock.Problems) > 0 {
		return Inconclusive
	}

	verdict := OK
	for _, m := range measures {
		if !m.exceeded(r) {
			continue
		}
		if !r.excepted(c, m) {
			return Worse
		}
		verdict = Exception
	}

	if len(r.DV.doubts()) > 0 {
		return Inconclusive
	}
	return verdict
}

// Judge returns the verdict on a cell after the given rounds. One violation of safety decides it, and
// so does one conclusive round in which etcd-dv is not worse.
func Judge(c Cell, rounds []Round) Verdict {
	seen := map[Verdict]int{}
	for _, r := range rounds {
		seen[r.verdict(c)]++
	}

	switch {
	case seen[Unsafe] > 0:
		return Unsafe
	case slices.ContainsFunc(rounds, Round.unchecked):
		return Inconclusive
	case seen[Exception] > 0:
		return Exception
	case seen[OK] > 0:
		return OK
	case seen[Worse] >= roundsToConfirm:
		return Worse
	case seen[Inconclusive] >= maxInconclusive:
		return Inconclusive
	}
	return Undecided
}

// unchecked reports whether etcd-dv's members could not be compared after all faults were healed. A
// cluster that does not recover may hide a fork, so a later round cannot make up for that.
func (r Round) unchecked() bool {
	for _, c := range r.DV.Checkers {
		if c.Checker == "replicas" && c.UnknownReason != "" {
			return true
		}
	}
	return false
}
