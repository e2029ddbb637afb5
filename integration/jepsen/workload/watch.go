package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize/english"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/chans"
)

const (
	watchName = "watch"
	// compactEvery is the average number of operations per compaction.
	compactEvery = 200
	// watchPause is the maximum time between two watches of a watcher.
	watchPause = 100 * time.Millisecond
)

// watch is the workload that writes a single key and compacts its history. In addition to the
// regular clients, it runs one watcher for each member. A watcher watches for the duration of
// Timeout, and then resumes through a random member after the last event that it received.
type watch struct {
	last atomic.Int64 // the revision of the latest known write
}

func (w *watch) next(l *Load) history.Op {
	if last := w.last.Load(); last > 0 && !l.OthersCompact && l.rng.IntN(compactEvery) == 0 {
		return history.Op{F: "compact", Value: history.Value{From: last}}
	}
	return history.Op{F: "write", Value: history.Value{Value: l.nextValue()}}
}

// final returns the operations that run through every member at the end of a test, including a
// watch that must deliver an event. The background watchers alone would not reveal a member that
// delivers no events, because they resume through other members.
func (w *watch) final(*Load) []history.Op {
	ops := []history.Op{read(0)}
	if last := w.last.Load(); last > 0 {
		ops = append(ops, history.Op{F: "watch", Value: history.Value{From: last}})
	}
	return ops
}

// runBackground runs a watcher. After stop is closed, the watcher continues until it has seen the
// last write or has made finalTries attempts.
func (w *watch) runBackground(ctx context.Context, p *process, i int, stop <-chan struct{}) {
	rng := rand.New(rand.NewPCG(p.Seed, uint64(i+1)))
	for from, tries := max(p.FirstRevision, 1), 0; tries < finalTries && task.Sleep(ctx, time.Duration(rng.Int64N(int64(watchPause)))); {
		if chans.IsClosed(stop) {
			if tries++; from > w.last.Load() {
				return
			}
		}
		op := history.Op{Workload: watchName, F: "watch", Value: history.Value{Key: i + 1, From: from}}
		p.work(ctx, rng.IntN(p.Members), &op)
		from = resumeRevision(&op)
	}
}

// resumeRevision returns the revision at which the watch that follows op must start.
func resumeRevision(op *history.Op) int64 {
	from := max(op.Value.From, op.Value.Compacted)
	for _, e := range op.Value.Events {
		from = max(from, e.Revision+1)
	}
	return from
}

func (w *watch) do(ctx context.Context, c *Client, op *history.Op) error {
	v := &op.Value
	switch op.F {
	case "watch":
		return watchEvents(ctx, c, op)
	case "compact":
		_, err := c.Compact(ctx, v.From)
		return err
	case "write":
		_, err := c.request(ctx, op, clientv3.OpPut(watchName, strconv.Itoa(v.Value)))
		if err == nil {
			w.observeRevision(v.Revision)
		}
		return err
	}
	resp, err := c.request(ctx, op, c.get(watchName))
	if err == nil && len(resp.Get().Kvs) > 0 {
		kv := resp.Get().Kvs[0]
		v.Events = []history.Event{{Revision: kv.ModRevision, Value: parseValue(kv.Value)}}
		w.observeRevision(kv.ModRevision)
	}
	return err
}

func (w *watch) observeRevision(revision int64) {
	for last := w.last.Load(); last < revision && !w.last.CompareAndSwap(last, revision); {
		last = w.last.Load()
	}
}

// watchEvents records events in op until ctx is done, or until the first event if op is final. If
// the watch is canceled for another reason, the events received so far remain valid.
func watchEvents(ctx context.Context, c *Client, op *history.Op) error {
	v := &op.Value
	for resp := range c.Watch(ctx, watchName, clientv3.WithRev(v.From)) {
		for _, e := range resp.Events {
			v.Events = append(v.Events, history.Event{Revision: e.Kv.ModRevision, Value: parseValue(e.Kv.Value)})
		}
		if v.Compacted = max(v.Compacted, resp.CompactRevision); op.Final && v.Events != nil {
			break
		}
	}
	if (op.Final || ctx.Err() == nil) && v.Events == nil && v.Compacted == 0 {
		return definiteError{errors.New("the watch delivered no events")}
	}
	return nil
}

// checkWatch verifies the guarantees in etcd's documentation: events are ordered and unique, no
// event is omitted unless it was compacted, and a watch can be resumed.
func checkWatch(ctx context.Context, ops []*history.Op, r *Result) {
	writes := revisionsOf(ops, r)
	revisions := slices.Sorted(maps.Keys(writes))
	watches := history.Filter(ops, func(op *history.Op) bool { return op.F == "watch" })
	events, compacted := 0, 0
	for _, op := range watches {
		if ctx.Err() != nil {
			return
		}
		v := &op.Value
		next := v.From
		for i, e := range v.Events {
			due, _ := slices.BinarySearch(revisions, next)
			switch {
			case e.Revision < v.From:
				r.AddAnomaly("duplicate", of(writes[e.Revision], op),
					"operation %d watched from revision %d, but received revision %d", op.Index, v.From, e.Revision)
			case slices.Contains(v.Events[:i], e):
				r.AddAnomaly("duplicate", of(writes[e.Revision], op), "operation %d received revision %d twice", op.Index, e.Revision)
			case e.Revision < next:
				r.AddAnomaly("disorder", of(writes[e.Revision], writes[next-1], op),
					"operation %d received revision %d after revision %d", op.Index, e.Revision, next-1)
			case due == len(revisions) || revisions[due] >= e.Revision:
			case !slices.ContainsFunc(v.Events, func(e history.Event) bool { return e.Revision == revisions[due] }):
				r.AddAnomaly("missed", of(writes[revisions[due]], op),
					"operation %d watched from revision %d and received revision %d, but not revision %d, which operation %d created",
					op.Index, v.From, e.Revision, revisions[due], writes[revisions[due]].Index)
			}
			next = max(next, e.Revision+1)
		}
		if events += len(v.Events); v.Compacted == 0 {
			continue
		}
		compacted++
		if v.Compacted <= v.From {
			r.AddAnomaly("false-compaction", of(op),
				"operation %d, a watch from revision %d, was canceled by a compaction at revision %d, which does not affect it",
				op.Index, v.From, v.Compacted)
		}
	}
	for _, watches := range byKey(watches) {
		if last := watches[len(watches)-1]; !last.Final && len(revisions) > 0 && resumeRevision(last) <= slices.Max(revisions) {
			r.MarkUnknown("watcher %d reached only revision %d of %d", last.Value.Key, resumeRevision(last)-1, slices.Max(revisions))
		}
	}
	if events == 0 {
		r.MarkUnknown("no watch delivered any event")
	}
	r.Note = fmt.Sprintf("%s in %s, %d of them canceled by a compaction",
		english.Plural(events, "event", ""), english.Plural(len(watches), "watch", ""), compacted)
}

// checkCompactions verifies that a client has requested each compaction that canceled a watch.
func checkCompactions(ops []*history.Op, r *Result) {
	for _, op := range ops {
		v := &op.Value
		if v.Compacted <= v.From {
			continue // There was no compaction, or checkWatch reports it.
		}

		requests := func(c *history.Op) bool {
			return c.F == "compact" && c.Type != history.Fail && c.Value.From == v.Compacted && c.Begin < op.End
		}
		if !slices.ContainsFunc(ops, requests) {
			r.AddAnomaly("false-compaction", of(op),
				"operation %d, a watch from revision %d, was canceled by a compaction at revision %d, which was never requested",
				op.Index, v.From, v.Compacted)
		}
	}
}

// revisionsOf maps each revision to the write that created it, according to write responses and
// watch events. It records an anomaly if these sources disagree.
func revisionsOf(ops []*history.Op, r *Result) map[int64]*history.Op {
	writers, writes, revisions := map[int]*history.Op{}, map[int64]*history.Op{}, map[*history.Op]int64{}
	witnesses := map[*history.Op]*history.Op{} // the operation that revealed the revision of an Info write
	for _, op := range ops {
		if op.F == "write" {
			if writers[op.Value.Value] = op; op.Type == history.OK {
				writes[op.Value.Revision], revisions[op] = op, op.Value.Revision
			}
		}
	}
	for _, op := range ops {
		for _, e := range op.Value.Events {
			w := writers[e.Value]
			switch {
			case !r.checkWritten(e.Value, w, op):
			case writes[e.Revision] == nil && revisions[w] == 0:
				writes[e.Revision], revisions[w] = w, e.Revision
				witnesses[w] = op
			case writes[e.Revision] != w:
				other := cmp.Or(writes[e.Revision], w)
				r.AddAnomaly("diverged", of(w, other, witnesses[other], op),
					"operation %d saw the value %d at revision %d, but operation %d has the value %d at revision %d",
					op.Index, e.Value, e.Revision, cmp.Or(witnesses[other], other).Index, other.Value.Value, revisions[other])
			}
		}
	}
	return writes
}
