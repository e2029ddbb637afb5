package workload

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// A Verdict says whether a history is right. Of two the greater one counts.
type Verdict int

// The verdicts.
const (
	Valid Verdict = iota
	Unknown
	Invalid
)

var verdicts = []string{"valid", "unknown", "invalid"}

func (v Verdict) String() string { return verdicts[v] }

// MarshalText writes its name.
func (v Verdict) MarshalText() ([]byte, error) { return []byte(v.String()), nil }

// UnmarshalText reads its name.
func (v *Verdict) UnmarshalText(b []byte) error {
	i := slices.Index(verdicts, string(b))
	if i < 0 {
		return fmt.Errorf("%q is no verdict: there are %v", b, verdicts)
	}
	*v = Verdict(i)
	return nil
}

// maxAnomalies of each kind are kept with their operations; all are counted.
const maxAnomalies = 5

// A Result is what one checker says.
type Result struct {
	Checker string  `json:"checker"`
	Verdict Verdict `json:"verdict"`
	// Note says what was checked, Doubt why the verdict is unknown.
	Note          string `json:"note,omitempty"`
	UnknownReason string `json:"unknown_reason,omitempty"`
	// Counts are the anomalies of each kind.
	Counts    map[string]int `json:"counts,omitempty"`
	Anomalies []Anomaly      `json:"anomalies,omitempty"`
	// Visualization is porcupine's page of the first history that is not linearizable, or else of the one with the most info.
	Visualization []byte `json:"-"`
}

// An Anomaly is something that must not happen.
type Anomaly struct {
	Kind        string `json:"kind"`
	Description string `json:"description"`
	// Ops are the indexes of the operations that show it.
	Ops []int `json:"ops"`
}

// AddAnomaly adds an anomaly.
func (r *Result) AddAnomaly(kind string, ops []*history.Op, format string, args ...any) {
	if r.Counts == nil {
		r.Counts = map[string]int{}
	}
	r.Verdict = Invalid
	if r.Counts[kind]++; r.Counts[kind] > maxAnomalies {
		return
	}
	a := Anomaly{Kind: kind, Description: fmt.Sprintf(format, args...)}
	for _, op := range ops {
		a.Ops = append(a.Ops, op.Index)
	}
	r.Anomalies = append(r.Anomalies, a)
}

// MarkUnknown makes the verdict unknown, unless it is invalid.
func (r *Result) MarkUnknown(format string, args ...any) {
	r.Verdict, r.UnknownReason = max(r.Verdict, Unknown), cmp.Or(r.UnknownReason, fmt.Sprintf(format, args...))
}

func of(ops ...*history.Op) []*history.Op { return ops }

// Check runs the checkers of the workloads on a history, and that of revisions on all of it. What is not
// decided when ctx ends is unknown.
func Check(ctx context.Context, cfg Config, ops []*history.Op) (results []Result) {
	run := func(name string, check func(context.Context, []*history.Op, *Result), ops []*history.Op) *Result {
		results = append(results, Result{Checker: name})
		r := &results[len(results)-1]
		if ctx.Err() == nil {
			check(ctx, ops, r)
		}
		if ctx.Err() != nil {
			r.MarkUnknown("%v", context.Cause(ctx))
		}
		return r
	}
	run("revisions", checkRevisions, ops)
	for _, k := range kinds {
		if slices.Contains(cfg.Workloads, k.name) {
			own := history.Filter(ops, func(op *history.Op) bool { return op.Workload == k.name })
			checkCoverage(cfg.Members, own, run(k.name, k.check, own))
		}
	}
	if cfg.ChangeLogs {
		// The final reads of the workloads must not make up for a missing change log.
		relevant := history.Filter(ops, func(op *history.Op) bool { return !op.Final || op.Workload == ChangeLog })
		checkCoverage(cfg.Members, relevant, run(ChangeLog, checkChangeLogs, relevant))
	}
	return results
}

// checkCoverage doubts a history that could not have shown a fault.
func checkCoverage(members int, ops []*history.Op, r *Result) {
	if !slices.ContainsFunc(ops, func(op *history.Op) bool { return op.Type == history.OK && op.Value.Wrote }) {
		r.MarkUnknown("nothing was written: raise --time-limit or --rate")
	}
	finals := map[string][]*history.Op{}
	for _, op := range ops {
		if op.Final {
			finals[op.Member] = append(finals[op.Member], op)
		}
	}
	if len(finals) < members {
		r.MarkUnknown("the final reads went through %d of %d members", len(finals), members)
	}
	for _, member := range slices.Sorted(maps.Keys(finals)) {
		if last := finals[member][len(finals[member])-1]; last.Type != history.OK {
			r.MarkUnknown("%s did not answer the final %s: %s", member, last.F, last.Error)
		}
	}
}

// checkRevisions holds all keys and workloads together, which makes them strictly serializable: no two writes have
// one revision, and what begins after an operation has ended does not take effect before it.
func checkRevisions(_ context.Context, ops []*history.Op, r *Result) {
	ops = history.Filter(ops, func(op *history.Op) bool { return op.Type == history.OK && op.Value.Revision != 0 })
	ended, writers := byEnd(ops), map[int64]*history.Op{}
	var latest *history.Op
	for _, op := range ops {
		for ; len(ended) > 0 && ended[0].End < op.Begin; ended = ended[1:] {
			if latest == nil || serialOrder(ended[0]) > serialOrder(latest) {
				latest = ended[0]
			}
		}
		revision := op.Value.Revision
		if latest != nil && serialOrder(op) < serialOrder(latest) {
			r.AddAnomaly("stale", of(latest, op), "%s answered at revision %d, %v after %s had answered at %d",
				op.Member, revision, (op.Begin - latest.End).Round(time.Microsecond), latest.Member, latest.Value.Revision)
		}
		if other := writers[revision]; op.Value.Wrote && other != nil {
			r.AddAnomaly("shared-revision", of(other, op), "two writes made revision %d", revision)
		} else if op.Value.Wrote {
			writers[revision] = op
		}
	}
	r.Note = fmt.Sprintf("%d answers", len(ops))
}

// serialOrder orders operations that are ok: the write that makes a revision comes before those that read it.
func serialOrder(op *history.Op) int64 {
	if op.Value.Wrote {
		return 2 * op.Value.Revision
	}
	return 2*op.Value.Revision + 1
}

func byEnd(ops []*history.Op) []*history.Op {
	return slices.SortedStableFunc(slices.Values(ops), func(a, b *history.Op) int { return cmp.Compare(a.End, b.End) })
}

// byKey splits operations by their Key, in the order of the keys.
func byKey(ops []*history.Op) (parts [][]*history.Op) {
	keys := map[int][]*history.Op{}
	for _, op := range ops {
		keys[op.Value.Key] = append(keys[op.Value.Key], op)
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		parts = append(parts, keys[key])
	}
	return parts
}

// checkWritten reports whether a value that reader saw comes from writer, which may be nil.
func (r *Result) checkWritten(value int, writer, reader *history.Op) bool {
	switch {
	case writer == nil:
		r.AddAnomaly("garbage", of(reader), "%d was read, which nobody has written there", value)
	case writer.Type == history.Fail:
		r.AddAnomaly("aborted-read", of(writer, reader), "%d was read, whose write had failed", value)
	case writer.Begin > reader.End:
		r.AddAnomaly("future-read", of(reader, writer), "%d was read before it was written", value)
	default:
		return true
	}
	return false
}
