package workload

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// A Verdict is a checker's decision on a history. Verdicts are ordered by severity, so the combined
// verdict is their maximum.
type Verdict int

// The verdicts, from best to worst.
const (
	Valid Verdict = iota
	Unknown
	Invalid
)

var verdicts = []string{"valid", "unknown", "invalid"}

// String returns the name of the verdict.
func (v Verdict) String() string { return verdicts[v] }

// MarshalText encodes the verdict as its name.
func (v Verdict) MarshalText() ([]byte, error) { return []byte(v.String()), nil }

// UnmarshalText decodes the name of a verdict.
func (v *Verdict) UnmarshalText(b []byte) error {
	i := slices.Index(verdicts, string(b))
	if i < 0 {
		return fmt.Errorf("invalid verdict %q: want one of %v", b, verdicts)
	}
	*v = Verdict(i)
	return nil
}

// maxAnomalies is the number of anomalies of each kind that a Result stores. Further anomalies are
// only counted.
const maxAnomalies = 5

// A Result is the output of one checker.
type Result struct {
	Checker string  `json:"checker"`
	Verdict Verdict `json:"verdict"`
	// Note summarizes what was checked. UnknownReason explains an Unknown verdict.
	Note          string `json:"note,omitempty"`
	UnknownReason string `json:"unknown_reason,omitempty"`
	// Counts holds the number of anomalies of each kind.
	Counts    map[string]int `json:"counts,omitempty"`
	Anomalies []Anomaly      `json:"anomalies,omitempty"`
	// Visualizations holds porcupine's HTML page for the key of each anomaly, if the checker uses
	// porcupine. Without anomalies, it shows the key with the most operations of unknown outcome.
	Visualizations [][]byte `json:"-"`
}

// An Anomaly is a violation of a guarantee.
type Anomaly struct {
	Kind string `json:"kind"`
	// Description says why the operations contradict each other, and calls them by their indexes.
	Description string `json:"description"`
	// Ops holds the history indexes of those operations, in ascending order.
	Ops []int `json:"ops"`
}

// AddAnomaly records an anomaly and makes the verdict Invalid. It ignores nil and repeated operations.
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
		if op != nil && !slices.Contains(a.Ops, op.Index) {
			a.Ops = append(a.Ops, op.Index)
		}
	}
	slices.Sort(a.Ops)
	r.Anomalies = append(r.Anomalies, a)
}

// MarkUnknown makes the verdict Unknown, unless it is already Invalid. Only the first reason is
// kept.
func (r *Result) MarkUnknown(format string, args ...any) {
	r.Verdict, r.UnknownReason = max(r.Verdict, Unknown), cmp.Or(r.UnknownReason, fmt.Sprintf(format, args...))
}

func of(ops ...*history.Op) []*history.Op { return ops }

// Check runs the revisions checker on the whole history, and the checker of each configured
// workload on that workload's operations. A checker that has not finished when ctx is done reports
// an Unknown verdict.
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
			r := run(k.name, k.check, own)
			checkCoverage(cfg.Members, own, r)
			if k.name == watchName && !cfg.OthersCompact {
				checkCompactions(own, r)
			}
		}
	}
	if cfg.ChangeLogs {
		// Exclude the workloads' own final reads. Otherwise a member whose change log could not be
		// read would still count as checked.
		relevant := history.Filter(ops, func(op *history.Op) bool { return !op.Final || op.Workload == ChangeLog })
		checkCoverage(cfg.Members, relevant, run(ChangeLog, checkChangeLogs, relevant))
	}
	return results
}

// checkCoverage makes the verdict Unknown if the history could not have revealed a bug, because
// nothing was written or because a member did not serve the final reads.
func checkCoverage(members int, ops []*history.Op, r *Result) {
	if !slices.ContainsFunc(ops, func(op *history.Op) bool { return op.Type == history.OK && op.Value.Wrote }) {
		r.MarkUnknown("nothing was written: increase --rate, --time-limit, or the scenario's duration")
	}
	finals := map[string][]*history.Op{}
	for _, op := range ops {
		if op.Final {
			finals[op.Member] = append(finals[op.Member], op)
		}
	}
	if len(finals) < members {
		r.MarkUnknown("the final reads reached only %d of %d members", len(finals), members)
	}
	for _, member := range slices.Sorted(maps.Keys(finals)) {
		if last := finals[member][len(finals[member])-1]; last.Type != history.OK {
			r.MarkUnknown("%s did not answer the final %s: %s", member, last.F, last.Error)
		}
	}
}

// checkRevisions verifies the order of revisions across all keys and workloads, which extends the
// per-key guarantees to strict serializability. No two writes may have the same revision, and an
// operation that starts after another one has completed must not take effect before it.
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
			r.AddAnomaly("stale", of(latest, op), "%s", explainStaleRevision(op, latest))
		}
		if other := writers[revision]; op.Value.Wrote && other != nil {
			r.AddAnomaly("shared-revision", of(other, op), "%s", explainSharedRevision(other, op, revision))
		} else if op.Value.Wrote {
			writers[revision] = op
		}
	}
	r.Note = english.Plural(len(ops), "response", "")
}

func explainStaleRevision(stale, newer *history.Op) string {
	did := func(op *history.Op) string {
		if op.Value.Wrote {
			return fmt.Sprintf("created revision %d", op.Value.Revision)
		}
		return fmt.Sprintf("read revision %d", op.Value.Revision)
	}
	return explainLate(stale, newer, did)
}

// explainLate says that stale began after newer had ended. The function did describes their results.
func explainLate(stale, newer *history.Op, did func(*history.Op) string) string {
	return fmt.Sprintf("operation %d %s through %s, although it began %v after the end of operation %d, which %s through %s",
		stale.Index, did(stale), stale.Member, (stale.Begin - newer.End).Round(time.Microsecond),
		newer.Index, did(newer), newer.Member)
}

func explainSharedRevision(a, b *history.Op, revision int64) string {
	return fmt.Sprintf("operations %d and %d both created revision %d", a.Index, b.Index, revision)
}

// serialOrder returns the position of an OK operation in the serial order. The write that creates a
// revision precedes the reads of that revision.
func serialOrder(op *history.Op) int64 {
	if op.Value.Wrote {
		return 2 * op.Value.Revision
	}
	return 2*op.Value.Revision + 1
}

func byEnd(ops []*history.Op) []*history.Op {
	return slices.SortedStableFunc(slices.Values(ops), func(a, b *history.Op) int { return cmp.Compare(a.End, b.End) })
}

// byKey groups operations by their Key, and returns the groups in ascending order of keys.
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

// checkWritten reports whether writer, which may be nil, can be the source of a value that reader
// saw. If not, it records an anomaly.
func (r *Result) checkWritten(value int, writer, reader *history.Op) bool {
	kind, why := explainUnwritten(value, writer, reader)
	if kind != "" {
		r.AddAnomaly(kind, of(writer, reader), "%s", why)
	}
	return kind == ""
}

// explainUnwritten returns the kind and the description of an anomaly if writer, which may be nil,
// cannot be the source of a value that reader saw. Otherwise it returns empty strings.
func explainUnwritten(value int, writer, reader *history.Op) (kind, why string) {
	switch {
	case writer == nil:
		kind, why = "garbage", "no operation wrote it to that key"
	case writer.Type == history.Fail:
		kind, why = "aborted-read", fmt.Sprintf("its write, operation %d, failed", writer.Index)
	case writer.Begin > reader.Latest():
		kind, why = "future-read", fmt.Sprintf("it ended before operation %d began to write it", writer.Index)
	default:
		return "", ""
	}
	return kind, fmt.Sprintf("operation %d saw the value %d, although %s", reader.Index, value, why)
}
