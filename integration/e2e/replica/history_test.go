package replica

import (
	"encoding/json"
	"io"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/anishathalye/porcupine"
)

// registers is the state machine. A command sets a register, and its result is the previous value.
type registers struct {
	values   map[int]int
	restored func()
}

type swap struct{ Key, Value int }

func (r *registers) Apply(command []byte) (previous int) {
	var s swap
	json.Unmarshal(command, &s)
	previous = r.values[s.Key]
	r.values[s.Key] = s.Value
	return previous
}

func (r *registers) Save() func(io.Writer) error {
	values := maps.Clone(r.values)
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(values) }
}

func (r *registers) Restore(from io.Reader) error {
	r.restored()
	clear(r.values)
	return json.NewDecoder(from).Decode(&r.values)
}

// An operation reads a register, and also writes it unless value is 0. All written values differ.
type operation struct {
	key, value int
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
		ok := op.unknown || state == op.seen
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

func (h *history) isLinearizable() bool { return porcupine.CheckOperations(model, h.ops) }
