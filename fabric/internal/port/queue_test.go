package port

import (
	"testing"

	"pgregory.net/rapid"
)

// TestQueueMatchesSlice applies random operations to a Queue and a slice and compares their
// contents.
func TestQueueMatchesSlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q Queue[int]
		var model []int
		for i := range rapid.IntRange(0, 300).Draw(t, "steps") {
			switch what := rapid.IntRange(0, 9).Draw(t, "what"); {
			case what < 6:
				q.Push(i)
				model = append(model, i)
			case len(model) > 0:
				q.Pop()
				model = model[1:]
			}
			if q.Len() != len(model) {
				t.Fatalf("Len() = %d, want %d", q.Len(), len(model))
			}
			for k, want := range model {
				if *q.At(k) != want {
					t.Fatalf("At(%d) = %d, want %d", k, *q.At(k), want)
				}
			}
		}
	})
}
