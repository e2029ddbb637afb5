package replica

import (
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/anishathalye/porcupine"
)

// An operation reads a register, and also writes it unless value is 0. All written values differ.
type operation struct {
	key, value int
	term       uint64 // to which the write is confined, or 0
	seen       int
	unknown    bool // the write has returned no result
}

var model = porcupine.Model{
	Partition: func(ops []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[int][]porcupine.Operation{}
		for _, op := range ops {
			key := op.Input.(operation).key
			byKey[key] = append(byKey[key], op)
		}
		return slices.Collect(maps.Values(byKey))
	},
	Init: func() any { return 0 },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		ok := state == op.seen
		if op.value == 0 {
			return ok, state
		}
		return ok, op.value
	},
}

// A history records the operations of all clients. Virtual time does not advance while they run, so a counter is its
// clock.
type history struct {
	mu      sync.Mutex
	clock   int64
	ops     []porcupine.Operation
	unknown int
}

func (h *history) now() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	return h.clock
}

// add records an operation that has just returned. A write with an unknown outcome never returns, so that the checker
// can place it after all others. A refused write is not added, so the history is not linearizable if anyone sees it.
func (h *history) add(call int64, op operation) {
	end := h.now()
	h.mu.Lock()
	defer h.mu.Unlock()
	if op.unknown {
		end = math.MaxInt64
		h.unknown++
	}
	h.ops = append(h.ops, porcupine.Operation{Input: op, Call: call, Return: end})
}

// isLinearizable checks the history. results has the result of each write that a state machine has applied, by its
// value. It decides the unknown outcomes, each of which would otherwise double the time of the search.
func (h *history) isLinearizable(results map[int]int) bool {
	var ops []porcupine.Operation
	for _, recorded := range h.ops {
		if op := recorded.Input.(operation); op.unknown {
			result, isApplied := results[op.value]
			if !isApplied {
				continue
			}
			op.seen = result
			recorded.Input = op
		}
		ops = append(ops, recorded)
	}
	return porcupine.CheckOperations(model, ops)
}
