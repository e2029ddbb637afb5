package workload

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"

	"github.com/anishathalye/porcupine"
	"github.com/dustin/go-humanize/english"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// register is the workload that reads, writes and compare-and-sets single keys.
type register struct {
	keys
	known atomic.Int64 // the last value that a client has read or written
}

var errConditionFailed = definiteError{errors.New("the transaction's condition failed")}

func (w *register) next(l *Load) history.Op {
	key, known := w.keys.next(l), int(w.known.Load())
	switch n := l.rng.IntN(4); {
	case n < 2:
		return read(key)
	case n == 2 && known > 0:
		return history.Op{F: "cas", Value: history.Value{Key: key, Old: known, Value: l.nextValue()}}
	}
	return history.Op{F: "write", Value: history.Value{Key: key, Value: l.nextValue()}}
}

func (w *register) final(*Load) []history.Op { return w.each(read) }

func (w *register) do(ctx context.Context, c *Client, op *history.Op) error {
	v := &op.Value
	key := keyPath(op.Workload, v.Key)
	req := clientv3.OpPut(key, strconv.Itoa(v.Value))
	switch op.F {
	case "read":
		req = c.get(key)
	case "cas":
		req = clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Value(key), "=", strconv.Itoa(v.Old))}, []clientv3.Op{req}, nil)
	}
	resp, err := c.request(ctx, op, req)
	switch {
	case err != nil:
		return err
	case op.F == "cas" && !v.Wrote:
		return errConditionFailed
	case op.F == "read" && len(resp.Get().Kvs) > 0:
		v.Value = parseValue(resp.Get().Kvs[0].Value)
	}
	w.known.Store(int64(v.Value))
	return nil
}

// checkRegister verifies that each register is linearizable.
func checkRegister(ctx context.Context, ops []*history.Op, r *Result) {
	l, registers := linearizabilityChecker{Result: r}, byKey(ops)
	for _, ops := range registers {
		seen := map[int]bool{}
		for _, op := range ops {
			if op.Type == history.OK && op.F == "read" {
				seen[op.Value.Value] = true
			}
			seen[op.Value.Old] = true // The expected value of a compare-and-set comes from an earlier response.
		}
		applied := history.Filter(ops, func(op *history.Op) bool {
			return op.Type == history.OK || op.Type == history.Info && op.F != "read" && seen[op.Value.Value]
		})
		l.check(ctx, applied, registerModel, func() ([]*history.Op, string) { return explainRegister(ops, applied) })
	}
	r.Note = english.Plural(len(registers), "register", "")
}

var registerModel = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, in, _ any) (bool, any) {
		op := in.(*history.Op)
		switch op.F {
		case "read":
			return state == op.Value.Value, state
		case "cas":
			return state == op.Value.Old, op.Value.Value
		}
		return true, op.Value.Value
	},
}
