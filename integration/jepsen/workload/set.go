package workload

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/dustin/go-humanize/english"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// set is the workload that adds elements to sets and reads whole sets. Each element is a separate
// key, and a read is a range request.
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

// checkSet verifies that once an element has been acknowledged or read, every later read contains
// it. An element that is missing from a final read is reported as lost. If it is missing from any
// other read, that read is reported as stale. checkSet also verifies that no add is applied twice.
func checkSet(ctx context.Context, ops []*history.Op, r *Result) {
	added, recovered := 0, 0
	for _, ops := range byKey(ops) {
		if ctx.Err() != nil {
			return
		}
		// known maps each element to the first completed operation that proves its presence.
		adds, known := map[int]*history.Op{}, map[int]*history.Op{}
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
					r.AddAnomaly("applied-twice", of(adds[element], op),
						"element %d was added once, but operation %d found through %s that its key was written more than once",
						element, op.Index, op.Member)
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
				checkElement(add, first, ops, r)
			}
		}
	}
	r.Note = fmt.Sprintf("%s, %d of them from an add with an unknown outcome", english.Plural(added, "element", ""), recovered)
}

func checkElement(add, first *history.Op, ops []*history.Op, r *Result) {
	element := add.Value.Value
	for _, op := range slices.Backward(ops) {
		if op.Begin <= first.End {
			return
		}
		if op.F != "read" || op.Type != history.OK || slices.Contains(op.Value.List, element) {
			continue
		}

		kind := "stale"
		if op.Final {
			kind = "lost"
		}
		r.AddAnomaly(kind, of(add, first, op), "%s", explainLate(op, first, func(o *history.Op) string {
			if o == op {
				return fmt.Sprintf("read the set without the element %d", element)
			}
			return map[string]string{"add": "added it", "read": "read it"}[o.F]
		}))
		return
	}
}
