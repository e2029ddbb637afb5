package pairs

import "slices"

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

// ownMargins describes the limits that only pairs have, in addition to jepsen.Margin.
const ownMargins = "failed puts of the overload: at most 125 % of stock etcd's, plus 1 % of all that were sent to it\n" +
	"failed member changes: no more than stock etcd"

const failedChanges = "failed member changes"

// A figure is a count of bad outcomes in a round, out of a total with etcd-dv.
type figure struct {
	name     string
	dv       int
	stock    int
	total    int
	exceeded bool // etcd-dv is beyond the margin
}

func (r Round) figures(c Cell) []figure {
	dv, stock := r.DV, r.Stock
	overloadLimit := stock.Load.Failed + (25*stock.Load.Failed+stock.Load.Sent)/100

	return []figure{
		{"lost sessions", dv.Lost, stock.Lost, dv.Sessions, dv.MoreLost(stock.Availability)},
		{"failed requests", dv.Failed, stock.Failed, dv.Requests, dv.MoreFailed(stock.Availability, c.Members)},
		{"failed puts of the overload", dv.Load.Failed, stock.Load.Failed, dv.Load.Sent, dv.Load.Failed > overloadLimit},
		{failedChanges, dv.failedChanges(), stock.failedChanges(), len(dv.Changes), dv.failedChanges() > stock.failedChanges()},
	}
}

// A Round is one run of each system in the same cell.
type Round struct{ DV, Stock *Result }

// heldChange quotes the only exception in docs/operators/maintenance.md that a verdict allows for.
const heldChange = "Any member change waits, and may time out, while the leader cannot apply the previous one."

// excepted reports whether heldChange explains why a margin was exceeded.
func (r Round) excepted(c Cell, f figure) bool {
	if c.Condition != stalledApply || f.name != failedChanges {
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
	if len(r.Stock.doubts("nemesis")) > 0 {
		return Inconclusive
	}

	verdict := OK
	for _, f := range r.figures(c) {
		if !f.exceeded {
			continue
		}
		if !r.excepted(c, f) {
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
func (r Round) unchecked() bool { return len(r.DV.doubts("replicas")) > 0 }
