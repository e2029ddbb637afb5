package transport

import (
	"slices"
	"testing"

	"github.com/raftdv/dv/internal/core/engine"
)

func TestAnswersWaitOnlyWhileTheirEntriesAreUnannounced(t *testing.T) {
	var h heldAnswers
	var answered []uint64
	add := func(index uint64) { h.add(index, func() { answered = append(answered, index) }) }
	want := func(indexes ...uint64) {
		t.Helper()
		if !slices.Equal(answered, indexes) {
			t.Fatalf("answered %v, want %v", answered, indexes)
		}
	}

	add(1)
	h.update(engine.Unannounced{After: 2, Through: 5})
	for index := uint64(2); index <= 5; index++ {
		add(index)
	}
	h.update(engine.Unannounced{})
	want(1, 2)

	h.update(engine.Unannounced{After: 4, Through: 5})
	want(1, 2, 3, 4)

	h.update(engine.Unannounced{After: 6, Through: 5})
	add(6)
	want(1, 2, 3, 4, 5, 6)
}

func TestAnswerWaitsForTheEnginesOutput(t *testing.T) {
	var tr Transport
	answered := false

	tr.dispatch(engine.Output{Unannounced: engine.Unannounced{Through: 1}})
	tr.Answer(1, func() { answered = true })
	if answered {
		t.Fatal("the answer was given before the announcement")
	}

	tr.dispatch(engine.Output{Unannounced: engine.Unannounced{After: 1, Through: 1}})
	if !answered {
		t.Error("the answer was not given after the announcement")
	}
}

func TestExcessAnswerIsNeverGiven(t *testing.T) {
	const last = maxHeldAnswers + 1
	var h heldAnswers
	var answered []uint64

	h.update(engine.Unannounced{Through: last})
	for index := uint64(1); index <= last; index++ {
		h.add(index, func() { answered = append(answered, index) })
	}
	if len(answered) > 0 {
		t.Fatalf("answered %v before the announcement", answered)
	}

	h.update(engine.Unannounced{After: last, Through: last})
	if len(answered) != maxHeldAnswers || answered[0] != 2 {
		t.Errorf("gave %d answers from index %d on, want all but the first", len(answered), answered[0])
	}
}
