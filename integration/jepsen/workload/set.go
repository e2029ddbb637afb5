package workload

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// set adds elements, each a key of its own, and reads them all as a range.
type set struct{ keys }

func (w *set) next(l *Load) history.Op {
	key := w.keys.next(l)
	if l.rng.IntN(3) == 0 {
		return read(key)
	}
	return history.Op{F: "add", Value: history.Value{Key: key, Value: l.nextValue()}}
}

func (w *set) final(*Load) []history.Op { return w.each(read) }

func (w *set) do(ctx context.Context, c *Client, op *history.Op) error {
	v := &op.Value
	if op.F == "add" {
		_, err := c.request(ctx, op, clientv3.OpPut(keyPath(op.Workload, v.Key, v.Value), strconv.Itoa(v.Value)))
		return err
	}
	resp, err := c.request(ctx, op, c.get(keyPath(op.Workload, v.Key)+"/", clientv3.WithPrefix()))
	if err != nil {
		return err
	}
	for _, kv := range resp.Get().Kvs {
		v.List = append(v.List, parseValue(kv.Value))
		if kv.Version > 1 {
			v.Twice = append(v.Twice, parseValue(kv.Value))
		}
	}
	slices.Sort(v.List)
	return nil
}

// checkSet: once an element's add is acknowledged, or a read has shown it, every later read has it. It is lost if a final read
// lacks it, and else that read was stale. No add is applied twice.
func checkSet(ctx context.Context, ops []*history.Op, r *Result) {
	added, recovered := 0, 0
	for _, ops := range byKey(ops) {
		if ctx.Err() != nil {
			return
		}
		adds, known := map[int]*history.Op{}, map[int]*history.Op{} // known: the first to end that shows it
		for _, op := range ops {
			if op.F == "add" {
				adds[op.Value.Value] = op
			}
		}
		twice := map[int]bool{}
		for _, op := range byEnd(ops) {
			for _, element := range op.Value.Twice {
				if !twice[element] {
					twice[element] = true
					r.AddAnomaly("applied-twice", of(op), "%d was added once, and %s shows that its key was written again", element, op.Member)
				}
			}
			if op.Type == history.OK && op.F == "add" && known[op.Value.Value] == nil {
				known[op.Value.Value] = op
			}
			for _, element := range op.Value.List {
				if known[element] == nil && r.checkWritten(element, adds[element], op) {
					known[element] = op
				}
			}
		}
		for _, add := range ops {
			if first := known[add.Value.Value]; first != nil {
				if added++; add.Type == history.Info {
					recovered++
				}
				checkElement(add.Value.Value, first, ops, r)
			}
		}
	}
	r.Note = fmt.Sprintf("%d elements, %d of them from an add that is info", added, recovered)
}

func checkElement(element int, first *history.Op, ops []*history.Op, r *Result) {
	for _, op := range slices.Backward(ops) {
		if op.Begin <= first.End {
			return
		}
		if op.F != "read" || op.Type != history.OK || slices.Contains(op.Value.List, element) {
			continue
		}
		if op.Final {
			r.AddAnomaly("lost", of(first, op), "%d was in the set, and %s does not have it in the end", element, op.Member)
		} else {
			r.AddAnomaly("stale", of(first, op), "%d was in the set, and a later read through %s lacks it", element, op.Member)
		}
		return
	}
}
