package workload

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// linearizabilityChecker has porcupine look for an order of each key's operations that a model accepts.
type linearizabilityChecker struct {
	*Result
	// The history that is drawn, and how much it has to show.
	model porcupine.Model
	info  porcupine.LinearizationInfo
	score int
}

// check takes operations that are ok, or info and were seen to take effect. The model is given each as its input.
func (l *linearizabilityChecker) check(ctx context.Context, ops []*history.Op, model porcupine.Model) {
	step := model.Step
	model.Step = func(state, in, _ any) (bool, any) {
		if ctx.Err() != nil { // the search ends, without an order
			return false, state
		}
		return step(state, in, nil)
	}
	model.DescribeOperation = func(in, _ any) string { return in.(*history.Op).String() }
	model.DescribeOperationMetadata = func(member any) string { return member.(string) }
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
	result, info := porcupine.CheckOperationsVerbose(model, calls, 0)
	if ctx.Err() != nil || l.Verdict == Invalid && result == porcupine.Ok {
		return
	}
	if l.Verdict != Invalid && (result != porcupine.Ok || score > l.score) {
		l.model, l.info, l.score = model, info, score
	}
	if result != porcupine.Ok {
		op := firstUnordered(ops, info)
		l.AddAnomaly("not-linearizable", of(op), "no order of the operations on #%d explains %s", op.Value.Key, op)
	}
}

// firstUnordered is the operation that ends first among those that the longest order leaves out.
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
	if l.score > 0 && porcupine.Visualize(l.model, l.info, &page) == nil { // it fails only if writing does
		l.Visualization = page.Bytes()
	}
}
