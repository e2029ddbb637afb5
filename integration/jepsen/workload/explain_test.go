package workload

import (
	"cmp"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
)

var namedOperation = regexp.MustCompile(`(?:operations?|operations \d+ and|precedes) (\d+)`)

// checkExplained fails the test unless the description names operations, and only those of the anomaly.
func checkExplained(t *testing.T, a Anomaly) {
	t.Helper()
	named := namedOperation.FindAllStringSubmatch(a.Description, -1)
	if len(named) == 0 {
		t.Errorf("the description names no operation: %+v", a)
	}
	for _, match := range named {
		if index, _ := strconv.Atoi(match[1]); !slices.Contains(a.Ops, index) {
			t.Errorf("the description names operation %d, which is not marked: %+v", index, a)
		}
	}
}

// randomHistory returns overlapping operations that take effect in the order in which next creates them.
func randomHistory(rng *rand.Rand, next func(n int) history.Op) (ops []*history.Op) {
	for n := 1; n <= 12; n++ {
		op := next(n)
		op.Type = ok
		op.Begin = time.Duration(100*n - rng.IntN(300))
		op.End = time.Duration(100*n + rng.IntN(300))
		ops = append(ops, &op)
	}

	slices.SortFunc(ops, func(a, b *history.Op) int { return cmp.Compare(a.Begin, b.Begin) })
	for i, op := range ops {
		op.Index = i
	}
	return ops
}

// The register sometimes returns to an earlier value. Porcupine must reject the marked operations on their own.
func TestMarkedOperationsOfRegisterContradictEachOther(t *testing.T) {
	found := 0
	for seed := range uint64(2000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		values := []int{0}
		ops := randomHistory(rng, func(n int) history.Op {
			current := values[len(values)-1]
			if rng.IntN(5) == 0 {
				current = values[rng.IntN(len(values))]
			}
			if rng.IntN(2) == 0 {
				return history.Op{F: "read", Value: value{Value: current}}
			}
			values = append(values, n)
			if current != 0 && rng.IntN(2) == 0 {
				return history.Op{F: "cas", Value: value{Old: current, Value: n}}
			}
			return history.Op{F: "write", Value: value{Value: n}}
		})
		if op := ops[rng.IntN(len(ops))]; op.F != "read" {
			op.Type = info
		}

		var r Result
		checkRegister(t.Context(), ops, &r)
		for _, a := range r.Anomalies {
			found++
			checkExplained(t, a)

			marked := history.Filter(ops, func(op *history.Op) bool { return slices.Contains(a.Ops, op.Index) })
			l := linearizabilityChecker{Result: new(Result)}
			l.check(t.Context(), withoutDanglingConditions(marked), registerModel, func() ([]*history.Op, string) { return nil, "" })
			if l.Verdict != Invalid {
				t.Errorf("seed %d: the marked operations %v are linearizable: %s", seed, marked, a.Description)
			}
		}
	}
	if found < 100 {
		t.Errorf("only %d histories had an anomaly", found)
	}
}

// withoutDanglingConditions removes the reads and conditions whose values none of the operations has written.
func withoutDanglingConditions(ops []*history.Op) (kept []*history.Op) {
	for _, op := range ops {
		writes := func(w *history.Op) bool { return w.F != "read" && w.Value.Value == observed(op) }
		switch {
		case observed(op) == 0 || slices.ContainsFunc(ops, writes):
			kept = append(kept, op)
		case op.F == "cas":
			write := *op
			write.F = "write"
			kept = append(kept, &write)
		}
	}
	return kept
}

// One operation of each history gets a wrong value, revision, version, condition or time, and must be marked.
func TestCorruptedTransactionIsMarked(t *testing.T) {
	corruptions := []func(*history.Op){
		func(op *history.Op) { op.Value.Steps[0].Value++ },
		func(op *history.Op) { op.Value.Steps[0].ModRevision++ },
		func(op *history.Op) { op.Value.Steps[0].Version++ },
		func(op *history.Op) { op.Value.Steps[0] = history.Step{Key: op.Value.Steps[0].Key} },
		func(op *history.Op) { op.Value.If.ModRevision++ },
		func(op *history.Op) { op.Value.Else = &op.Value.Steps[0] },
		func(op *history.Op) { op.Begin, op.End = time.Second, time.Second },
	}
	found := make([]int, len(corruptions))
	for seed := range 700 {
		rng := rand.New(rand.NewPCG(uint64(seed), 0))
		state, revision := steps{{Key: 0}, {Key: 1}, {Key: 2}}, int64(1)
		ops := randomHistory(rng, func(n int) history.Op {
			s := &state[rng.IntN(groupSize)]
			v := value{If: &history.Step{Key: s.Key, ModRevision: s.ModRevision}, Steps: steps{*s}}
			if n > 1 && rng.IntN(2) == 0 {
				revision++
				v.Steps, v.Wrote = steps{{Key: s.Key, Put: n}}, true
				*s = history.Step{Key: s.Key, Value: n, ModRevision: revision, Version: s.Version + 1}
			}
			v.Revision = revision
			return history.Op{F: "txn", Value: v}
		})
		reads := history.Filter(ops, func(op *history.Op) bool { return !op.Value.Wrote })
		corrupted := reads[rng.IntN(len(reads))]
		corruptions[seed%len(corruptions)](corrupted)

		var r Result
		checkTxn(t.Context(), ops, &r)
		for _, a := range r.Anomalies {
			found[seed%len(corruptions)]++
			checkExplained(t, a)
			if !slices.Contains(a.Ops, corrupted.Index) || len(a.Ops) > 3 {
				t.Errorf("seed %d: got %+v, want operation %d and at most two others", seed, a, corrupted.Index)
			}
		}
	}
	if slices.Contains(found, 0) {
		t.Errorf("the corruptions caused %v anomalies, want some for each", found)
	}
}
