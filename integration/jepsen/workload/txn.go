package workload

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/anishathalye/porcupine"
	"github.com/dustin/go-humanize/english"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/model"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// groupSize is the number of keys in a key group. Each transaction of the append and txn workloads
// accesses one group.
const groupSize = 3

// randomSteps returns steps on distinct keys of a group. Each step is a write with probability one
// half.
func randomSteps(l *Load) (steps []history.Step) {
	for _, key := range l.rng.Perm(groupSize)[:1+l.rng.IntN(groupSize)] {
		s := history.Step{Key: key}
		if l.rng.IntN(2) == 0 {
			s.Put = l.nextValue()
		}
		steps = append(steps, s)
	}
	return steps
}

// txn is the workload that runs etcd transactions on a key group and reads the group with range
// requests. Half of the transactions have a condition on a key's modification revision, like those
// of Kubernetes.
type txn struct {
	keys
	known [groupSize]atomic.Int64 // the last known modification revision of each key
}

func (w *txn) next(l *Load) history.Op {
	group := w.keys.next(l)
	if l.rng.IntN(4) == 0 {
		return read(group)
	}
	op := history.Op{F: "txn", Value: history.Value{Key: group, Steps: randomSteps(l)}}
	if key := l.rng.IntN(2 * groupSize); key < groupSize {
		op.Value.If = &history.Step{Key: key, ModRevision: w.known[key].Load()}
	}
	return op
}

func (w *txn) final(*Load) []history.Op { return w.each(read) }

func (w *txn) do(ctx context.Context, c *Client, op *history.Op) error {
	v := &op.Value
	key := func(s *history.Step) string { return keyPath(op.Workload, v.Key, s.Key) }
	if op.F == "read" {
		prefix := keyPath(op.Workload, v.Key) + "/"
		resp, err := c.request(ctx, op, c.get(prefix, clientv3.WithPrefix()))
		if err != nil {
			return err
		}
		for _, kv := range resp.Get().Kvs {
			s := history.Step{Key: garbage}
			if n, err := strconv.Atoi(strings.TrimPrefix(string(kv.Key), prefix)); err == nil {
				s.Key = n
			}
			v.Steps = append(v.Steps, *recordRead(&s, []*mvccpb.KeyValue{kv}))
		}
		return nil
	}
	var conditions []clientv3.Cmp
	var then, otherwise []clientv3.Op
	if v.If != nil {
		conditions, otherwise =
			[]clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key(v.If)), "=", v.If.ModRevision)},
			[]clientv3.Op{c.get(key(v.If))}
	}
	for _, s := range v.Steps {
		if then = append(then, c.get(key(&s))); s.Put != 0 {
			then[len(then)-1] = clientv3.OpPut(key(&s), strconv.Itoa(s.Put))
		}
	}
	resp, err := c.request(ctx, op, clientv3.OpTxn(conditions, then, otherwise))
	if err != nil {
		return err
	}
	for i, answer := range resp.Txn().Responses {
		switch kvs := answer.GetResponseRange().GetKvs(); {
		case !resp.Txn().Succeeded:
			v.Else = recordRead(&history.Step{Key: v.If.Key}, kvs)
			w.known[v.If.Key].Store(v.Else.ModRevision)
		case v.Steps[i].Put == 0:
			recordRead(&v.Steps[i], kvs)
		default:
			w.known[v.Steps[i].Key].Store(v.Revision)
		}
	}
	return nil
}

// recordRead stores the value, revision and version from a read response in s, and returns s.
func recordRead(s *history.Step, kvs []*mvccpb.KeyValue) *history.Step {
	if len(kvs) > 0 {
		s.Value, s.ModRevision, s.Version = parseValue(kvs[0].Value), kvs[0].ModRevision, kvs[0].Version
	}
	return s
}

// checkTxn verifies that the operations on each key group are linearizable under the model of
// etcd's robustness tests, including revisions and versions.
func checkTxn(ctx context.Context, ops []*history.Op, r *Result) {
	l, groups := linearizabilityChecker{Result: r}, byKey(ops)
	for _, ops := range groups {
		g := newGroup(ops)
		applied := history.Filter(ops, func(op *history.Op) bool { return op.Type == history.OK || g.revision(op) != 0 })
		l.check(ctx, applied, g.model(), func() ([]*history.Op, string) { return g.explain(ops, applied) })
	}
	r.Note = fmt.Sprintf("%s of %d keys", english.Plural(len(groups), "group", ""), groupSize)
}

// A group holds the facts that reads have revealed about the transactions on one key group.
type group struct {
	seen map[int]int64 // the revision of each value that was read
	// unseen is true if some write with an unknown outcome was never read. Such a write may have
	// incremented a key's version, so versions cannot be compared.
	unseen bool
}

func newGroup(ops []*history.Op) *group {
	g := &group{seen: map[int]int64{}}
	for _, op := range ops {
		for _, s := range op.Value.Steps {
			g.seen[s.Value] = s.ModRevision
		}
		if s := op.Value.Else; s != nil {
			g.seen[s.Value] = s.ModRevision
		}
	}
	delete(g.seen, 0)
	g.unseen = slices.ContainsFunc(ops, func(op *history.Op) bool { return op.Type == history.Info && g.revision(op) == 0 })
	return g
}

// revision returns the revision that a transaction with an unknown outcome (Info) created. It
// returns zero if the outcome of op is known or if no read has revealed the revision.
func (g *group) revision(op *history.Op) int64 {
	for _, s := range op.Value.Steps {
		if revision := g.seen[s.Put]; op.Type == history.Info && revision != 0 {
			return revision
		}
	}
	return 0
}

// model returns etcd's model, adapted to allow gaps between revisions. The original assumes that it
// sees every write, but here other groups and workloads create revisions too.
func (g *group) model() porcupine.Model {
	var keys []string
	for key := range groupSize {
		keys = append(keys, strconv.Itoa(key))
	}
	m := model.DeterministicModel(keys)
	m.Step = func(state, in, _ any) (bool, any) {
		s, op := state.(model.EtcdState), in.(*history.Op)
		request, response := toEtcdModel(op)
		before := op.Value.Revision
		if op.Type == history.Info {
			before, response = g.revision(op), model.MaybeEtcdResponse{Persisted: true, PersistedRevision: g.revision(op)}
		}
		if op.Value.Wrote || op.Type == history.Info {
			before--
		}
		if before < s.Revision {
			return false, s
		}
		s.Revision = before
		s, want := s.Step(request)
		if g.unseen {
			forgetVersions(&want.EtcdResponse)
			forgetVersions(&response.EtcdResponse)
		}
		return model.Match(response, want), s
	}
	return m
}

// toEtcdModel converts an operation to the request and response types of etcd's model.
func toEtcdModel(op *history.Op) (request model.EtcdRequest, response model.MaybeEtcdResponse) {
	v := &op.Value
	response.Revision = v.Revision
	if op.F == "read" {
		all := model.RangeOptions{Start: "0", End: strconv.Itoa(groupSize)}
		response.Range = new(rangeOf(v.Steps...))
		return model.EtcdRequest{Type: model.Range, Range: &model.RangeRequest{RangeOptions: all}}, response
	}
	get := func(s *history.Step) (model.EtcdOperation, model.EtcdOperationResult) {
		return model.EtcdOperation{
			Type:  model.RangeOperation,
			Range: model.RangeOptions{Start: strconv.Itoa(s.Key)},
		}, model.EtcdOperationResult{RangeResponse: rangeOf(*s)}
	}
	request = model.EtcdRequest{Type: model.Txn, Txn: new(model.TxnRequest)}
	response.Txn = new(model.TxnResponse)
	for _, s := range v.Steps {
		step, result := get(&s)
		if s.Put != 0 {
			put := model.PutOptions{Key: strconv.Itoa(s.Key), Value: model.ToValueOrHash(strconv.Itoa(s.Put))}
			step, result = model.EtcdOperation{Type: model.PutOperation, Put: put}, model.EtcdOperationResult{}
		}
		request.Txn.OperationsOnSuccess, response.Txn.Results =
			append(request.Txn.OperationsOnSuccess, step), append(response.Txn.Results, result)
	}
	if v.If != nil {
		step, _ := get(v.If)
		request.Txn.Conditions = []model.EtcdCondition{{Key: strconv.Itoa(v.If.Key), ExpectedRevision: v.If.ModRevision}}
		request.Txn.OperationsOnFailure = []model.EtcdOperation{step}
	}
	if v.Else != nil {
		_, result := get(v.Else)
		response.Txn = &model.TxnResponse{Failure: true, Results: []model.EtcdOperationResult{result}}
	}
	return request, response
}

func rangeOf(steps ...history.Step) model.RangeResponse {
	r := model.RangeResponse{KVs: []model.KeyValue{}}
	for _, s := range steps {
		if s.Value != 0 {
			value := model.ValueRevision{Value: model.ToValueOrHash(strconv.Itoa(s.Value)), ModRevision: s.ModRevision, Version: s.Version}
			r.KVs, r.Count = append(r.KVs, model.KeyValue{Key: strconv.Itoa(s.Key), ValueRevision: value}), r.Count+1
		}
	}
	return r
}

func forgetVersions(r *model.EtcdResponse) {
	forget := func(kvs []model.KeyValue) {
		for i := range kvs {
			kvs[i].Version = 0
		}
	}
	if r.Range != nil {
		forget(r.Range.KVs)
	}
	if r.Txn != nil {
		for _, result := range r.Txn.Results {
			forget(result.KVs)
		}
	}
}
