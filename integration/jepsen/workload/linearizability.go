package workload

import (
	"bytes"
	"context"
	"html"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// A linearizabilityChecker uses porcupine to search for an order of each key's operations that a
// model accepts.
type linearizabilityChecker struct {
	*Result
	// These fields describe the key that will be visualized. A key has a higher score if more of
	// its operations have an unknown outcome.
	model porcupine.Model
	info  porcupine.LinearizationInfo
	score int
}

// check verifies that the operations on one key are linearizable. Each operation must have
// succeeded, or have timed out (Info) and be known to have taken effect. The model receives the
// *history.Op as its input.
func (l *linearizabilityChecker) check(ctx context.Context, ops []*history.Op, model porcupine.Model) {
	model.DescribeOperation = func(in, _ any) string { return in.(*history.Op).String() }
	// Porcupine inserts the metadata into its page as HTML, and the operation as text.
	model.DescribeOperationMetadata = func(member any) string { return html.EscapeString(member.(string)) }
	calls, rows, score := make([]porcupine.Operation, len(ops)), []time.Duration{}, 1
	for i, op := range ops {
		row := slices.IndexFunc(rows, func(free time.Duration) bool { return free < op.Begin })
		if row < 0 {
			row, rows = len(rows), append(rows, 0)
		}
		if rows[row] = op.Latest(); op.Type == history.Info {
			score++
		}
		calls[i] = porcupine.Operation{ClientId: row, Input: op, Call: int64(op.Begin), Return: int64(op.Latest()), Metadata: op.Member}
	}
	result, info := porcupine.CheckOperationsVerbose(cancelable(ctx, model), calls, 0)
	if ctx.Err() != nil || l.Verdict == Invalid && result == porcupine.Ok {
		return
	}
	if l.Verdict != Invalid && (result != porcupine.Ok || score > l.score) {
		l.model, l.info, l.score = model, info, score
	}
	if result != porcupine.Ok {
		op := firstUnordered(ops, info)
		l.AddAnomaly("not-linearizable", of(op), "no linearization of the operations on #%d explains %s", op.Value.Key, op)
	}
}

// cancelable returns a model that rejects every step once ctx is done, which aborts a search. It must not be
// visualized, because porcupine repeats the accepted steps then, and panics if one is rejected.
func cancelable(ctx context.Context, model porcupine.Model) porcupine.Model {
	step := model.Step
	model.Step = func(state, in, out any) (bool, any) {
		if ctx.Err() != nil {
			return false, state
		}
		return step(state, in, out)
	}
	return model
}

// firstUnordered returns the earliest-completing operation that the longest partial linearization
// omits.
func firstUnordered(ops []*history.Op, info porcupine.LinearizationInfo) (first *history.Op) {
	var longest []int
	for _, order := range slices.Concat(info.PartialLinearizations()...) {
		if len(order) > len(longest) {
			longest = order
		}
	}
	for i, op := range ops {
		if !slices.Contains(longest, i) && (first == nil || op.Latest() < first.Latest()) {
			first = op
		}
	}
	return first
}

func (l *linearizabilityChecker) draw() {
	var page bytes.Buffer
	// Visualize fails only on a write error.
	if l.score > 0 && porcupine.Visualize(l.model, l.info, &page) == nil {
		l.Visualization = page.Bytes()
	}
}
