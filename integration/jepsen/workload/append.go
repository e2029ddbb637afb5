package workload

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// lists is the append workload, whose transactions read some lists and append to others. Because
// etcd has no append operation, a transaction first reads its keys, and then writes them on the
// condition that none has changed.
type lists struct{ keys }

func (w *lists) next(l *Load) history.Op {
	return history.Op{F: "txn", Value: history.Value{Key: w.keys.next(l), Steps: randomSteps(l)}}
}

func (w *lists) final(*Load) []history.Op {
	return w.each(func(group int) history.Op {
		op := history.Op{F: "txn", Value: history.Value{Key: group}}
		for key := range groupSize {
			op.Value.Steps = append(op.Value.Steps, history.Step{Key: key})
		}
		return op
	})
}

func (w *lists) do(ctx context.Context, c *Client, op *history.Op) error {
	steps := op.Value.Steps
	var gets, puts []clientv3.Op
	var unchanged []clientv3.Cmp
	for _, s := range steps {
		gets = append(gets, c.get(keyPath(op.Workload, op.Value.Key, s.Key)))
	}
	resp, err := c.request(ctx, op, clientv3.OpTxn(nil, gets, nil))
	if err != nil {
		return err
	}
	for i, answer := range resp.Txn().Responses {
		s, key := &steps[i], string(gets[i].KeyBytes())
		var text []byte
		if kvs := answer.GetResponseRange().GetKvs(); len(kvs) > 0 {
			text, s.ModRevision = kvs[0].Value, kvs[0].ModRevision
		}
		for word := range bytes.FieldsSeq(text) {
			s.List = append(s.List, parseValue(word))
		}
		unchanged = append(unchanged, clientv3.Compare(clientv3.ModRevision(key), "=", s.ModRevision))
		if s.Put != 0 {
			puts = append(puts, clientv3.OpPut(key, fmt.Sprintf("%s %d", text, s.Put)))
		}
	}
	if puts == nil {
		return nil
	}
	op.Value.Revision = 0
	if _, err = c.request(ctx, op, clientv3.OpTxn(unchanged, puts, nil)); err == nil && !op.Value.Wrote {
		return errConditionFailed
	}
	return err
}

// checkLists verifies that the transactions on each key group are serializable in the order of
// their revisions.
//
// A list reveals the order in which its elements were appended, and thus the dependencies between
// transactions. An append depends on the previous append (ww). A read depends on the last append
// that it saw (wr). The first append that a read did not see depends on that read (rw). If every
// dependency points to a later revision, the graph has no cycle.
func checkLists(ctx context.Context, ops []*history.Op, r *Result) {
	edges := 0
	for _, ops := range byKey(ops) {
		if ctx.Err() != nil {
			return
		}
		g := &graph{Result: r, order: map[*history.Op]int64{}, from: map[*history.Op][]edge{}}
		for key := range groupSize {
			g.addList(ops, key)
		}
		for _, op := range ops {
			for _, e := range g.from[op] {
				if edges++; g.order[e.to] <= g.order[op] {
					g.reportCycle(e)
				}
			}
		}
	}
	r.Note = english.Plural(edges, "dependency", "")
}

// A graph holds the dependencies between the transactions that are known to have taken effect.
type graph struct {
	*Result
	order map[*history.Op]int64
	from  map[*history.Op][]edge
}

type edge struct {
	kind     string
	key      int
	from, to *history.Op
}

// A version is the state of a list that a transaction read or wrote.
type version struct {
	op       *history.Op
	list     []int
	revision int64
	read     bool
}

// versions returns all known versions of one list, and the transaction that attempted to append
// each element.
func versions(ops []*history.Op, key int) (all []version, writers map[int]*history.Op) {
	writers = map[int]*history.Op{}
	for _, op := range ops {
		for _, s := range op.Value.Steps {
			if s.Key == key && s.Put != 0 {
				writers[s.Put] = op
			}
			if s.Key == key && op.Type == history.OK {
				all = append(all, version{op, s.List, s.ModRevision, true})
				if s.Put != 0 {
					all = append(all, version{op, append(slices.Clone(s.List), s.Put), op.Value.Revision, false})
				}
			}
		}
	}
	return all, writers
}

func (g *graph) addList(ops []*history.Op, key int) {
	all, writers := versions(ops, key)
	if len(all) == 0 {
		return
	}
	longest := slices.MaxFunc(all, func(a, b version) int { return len(a.list) - len(b.list) })
	for i, element := range longest.list {
		if slices.Contains(longest.list[:i], element) {
			g.AddAnomaly("duplicate", of(writers[element], longest.op),
				"operation %d found the element %d twice in k%d, although no element is appended twice", longest.op.Index, element, key)
			return
		}
		if !g.checkWritten(element, writers[element], longest.op) {
			return
		}
	}
	for _, v := range all {
		for i, element := range v.list {
			if other := longest.list[i]; element != other {
				g.AddAnomaly("incompatible-order", of(writers[element], writers[other], v.op, longest.op),
					"position %d of k%d holds %d for operation %d, but %d for operation %d, so an append was lost or reordered",
					i+1, key, element, v.op.Index, other, longest.op.Index)
				return
			}
		}
		g.order[v.op] = serialOrder(v.op)
		if n := len(v.list); n > 0 && writers[v.list[n-1]].Type == history.Info {
			g.order[writers[v.list[n-1]]] = 2 * v.revision
		}
	}
	// For each position in the list, find the last known append before it and the first known
	// append at or after it. An append with an unknown outcome has no known order unless some
	// transaction read exactly the list that it wrote.
	n := len(longest.list)
	before, after := make([]*history.Op, n+1), make([]*history.Op, n+1)
	for i, element := range longest.list {
		if before[i+1] = before[i]; g.order[writers[element]] != 0 {
			before[i+1] = writers[element]
			g.add("ww", key, before[i], before[i+1])
		}
	}
	for i, element := range slices.Backward(longest.list) {
		if after[i] = after[i+1]; g.order[writers[element]] != 0 {
			after[i] = writers[element]
		}
	}
	for _, v := range all {
		if v.read {
			g.add("wr", key, before[len(v.list)], v.op)
			g.add("rw", key, v.op, after[len(v.list)])
		}
	}
}

func (g *graph) add(kind string, key int, from, to *history.Op) {
	if from != nil && to != nil && from != to {
		g.from[from] = append(g.from[from], edge{kind, key, from, to})
	}
}

// reportCycle reports the shortest cycle through a dependency that does not point to a later
// revision. If the dependencies alone form no cycle, the order of revisions closes it.
func (g *graph) reportCycle(back edge) {
	cycle, name := append([]edge{back}, g.path(back.to, back.from)...), ""
	if len(cycle) == 1 {
		cycle, name = append(cycle, edge{"revision", back.key, back.to, back.from}), "-revision"
	}
	kinds, ops := map[string]int{}, []*history.Op{}
	var reasons []string
	for _, e := range cycle {
		kinds[e.kind]++
		ops = append(ops, e.from)
		reasons = append(reasons, fmt.Sprintf("%d precedes %d, because %s", e.from.Index, e.to.Index, g.reason(e)))
	}
	switch {
	case kinds["rw"] > 1:
		name = "G2" + name
	case kinds["rw"] == 1:
		name = "G-single" + name
	case kinds["wr"] > 0:
		name = "G1c" + name
	default:
		name = "G0" + name
	}
	g.AddAnomaly(name, ops, "no order of these operations is possible: %s", strings.Join(reasons, "; "))
}

// reason says why e.from must precede e.to.
func (g *graph) reason(e edge) string {
	element := func(op *history.Op) int {
		i := slices.IndexFunc(op.Value.Steps, func(s history.Step) bool { return s.Key == e.key && s.Put != 0 })
		return op.Value.Steps[i].Put
	}
	switch e.kind {
	case "ww":
		return fmt.Sprintf("its element %d comes before the other's element %d in k%d", element(e.from), element(e.to), e.key)
	case "wr":
		return fmt.Sprintf("it appended %d to k%d, which the other read", element(e.from), e.key)
	case "rw":
		return fmt.Sprintf("it read k%d without the element %d, which the other appended", e.key, element(e.to))
	}
	return fmt.Sprintf("it took effect at revision %d, and the other at revision %d", g.order[e.from]/2, g.order[e.to]/2)
}

// path returns a shortest path between two transactions, or nil if there is none.
func (g *graph) path(from, to *history.Op) (path []edge) {
	reached := map[*history.Op]edge{from: {}}
	for queue := of(from); len(queue) > 0; queue = queue[1:] {
		for _, e := range g.from[queue[0]] {
			if _, was := reached[e.to]; !was {
				reached[e.to], queue = e, append(queue, e.to)
			}
		}
	}
	for e := reached[to]; e.from != nil; e = reached[e.from] {
		path = slices.Insert(path, 0, e)
	}
	return path
}
