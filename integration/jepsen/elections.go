package jepsen

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/measure"
)

// An Election is a rise of the term, as the responses to writes show it.
type Election struct {
	// Term is the new term, and At is when the first write was acknowledged in it.
	Term uint64        `json:"term"`
	At   time.Duration `json:"at"`
	// Gap is the longest time between two acknowledged writes in the second before At, or across its start.
	// A member can answer a write of the old term after the outage, so the last interval may be a short one.
	Gap time.Duration `json:"gap"`
}

// electionWindow is how long before the first write of a term its outage may have ended.
const electionWindow = time.Second

// findElections returns the elections that the history shows, in order.
func findElections(ops []*history.Op) []Election {
	writes := history.Filter(ops, func(op *history.Op) bool { return op.Type == history.OK && op.Value.Wrote })
	slices.SortStableFunc(writes, func(a, b *history.Op) int { return cmp.Compare(a.End, b.End) })

	var elections []Election
	var term uint64
	termBegan := 0 // the index of the term's first write
	for i, op := range writes {
		if op.Value.Term <= term {
			continue
		}

		if term != 0 {
			elections = append(elections, Election{Term: op.Value.Term, At: op.End, Gap: lastGap(writes[termBegan : i+1])})
		}
		term = op.Value.Term
		termBegan = i
	}
	return elections
}

// lastGap returns the longest interval between two of the writes that ends within electionWindow of the last.
func lastGap(writes []*history.Op) (gap time.Duration) {
	from := writes[len(writes)-1].End - electionWindow
	for i := len(writes) - 1; i > 0 && writes[i].End >= from; i-- {
		gap = max(gap, writes[i].End-writes[i-1].End)
	}
	return gap
}

// Latency summarizes how long the successful operations of one kind took.
type Latency struct {
	Median time.Duration `json:"median"`
	P99    time.Duration `json:"p99"`
}

// measureLatencies returns the latencies of the periodic writes, and of the workloads' reads. Unlike other
// operations, each of these is one request.
func measureLatencies(ops []*history.Op) (writes, reads Latency) {
	writes = latencyOf(ops, func(op *history.Op) bool { return op.Workload == workload.Probe })
	reads = latencyOf(ops, func(op *history.Op) bool { return fromWorkload(op) && op.F == "read" && !op.Final })
	return writes, reads
}

// latencyOf returns the zero value if no selected operation has succeeded.
func latencyOf(ops []*history.Op, selects func(*history.Op) bool) Latency {
	var took measure.Values
	for _, op := range ops {
		if op.Type == history.OK && selects(op) {
			took = append(took, float64(op.End-op.Begin))
		}
	}

	if len(took) == 0 {
		return Latency{}
	}
	return Latency{Median: time.Duration(took.Stat("p50")), P99: time.Duration(took.Stat("p99"))}
}
