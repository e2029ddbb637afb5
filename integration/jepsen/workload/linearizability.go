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

const notLinearizable = "not-linearizable"

// A linearizabilityChecker uses porcupine to search for an order of each key's operations that a
// model accepts.
type linearizabilityChecker struct {
	*Result
	// score is higher the more operations of unknown outcome the visualized key has.
	score int
}

// An explanation returns operations that contradict each other, and a sentence that says why.
type explanation func() (ops []*history.Op, why string)

// check verifies that the operations on one key are linearizable. Each operation must have
// succeeded, or have timed out (Info) and be known to have taken effect. The model receives the
// *history.Op as its input. check calls explain only if the model rejects the operations.
func (l *linearizabilityChecker) check(ctx context.Context, ops []*history.Op, model porcupine.Model, explain explanation) {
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
	draw := func() []byte {
		var page bytes.Buffer
		_ = porcupine.Visualize(model, info, &page) // It fails only on a write error.
		return page.Bytes()
	}

	switch {
	case ctx.Err() != nil:
	case result == porcupine.Ok:
		if l.Verdict != Invalid && score > l.score {
			l.score = score
			l.Visualizations = [][]byte{draw()}
		}
	case len(l.Anomalies) == maxAnomalies:
		l.Counts[notLinearizable]++
	default:
		l.Visualizations = append(l.Visualizations[:len(l.Anomalies)], draw())
		contradicting, why := explain()
		l.AddAnomaly(notLinearizable, contradicting, "on #%d, %s", ops[0].Value.Key, why)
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
