package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

const (
	watchName = "watch"
	// compactEvery is about how many operations there are to one compaction.
	compactEvery = 200
	// watchPause is the longest time between two watches of a watcher.
	watchPause = 100 * time.Millisecond
)

// watch writes one key and compacts its history. Beside the clients there is a watcher for each member. It
// watches for as long as a client would wait, and then goes on, through any member, behind the last event that it got.
type watch struct {
	last atomic.Int64 // the revision of the latest write that is known
}

func (w *watch) next(l *Load) history.Op {
	if last := w.last.Load(); last > 0 && l.rng.IntN(compactEvery) == 0 {
		return history.Op{F: "compact", Value: history.Value{From: last}}
	}
	return history.Op{F: "write", Value: history.Value{Value: l.nextValue()}}
}

// final has each member deliver an event: watchers would get theirs from others.
func (w *watch) final(*Load) []history.Op {
	ops := []history.Op{read(0)}
	if last := w.last.Load(); last > 0 {
		ops = append(ops, history.Op{F: "watch", Value: history.Value{From: last}})
	}
	return ops
}

// runBackground goes on until it has seen the last write, or gives up.
func (w *watch) runBackground(ctx context.Context, p *process, i int, stop <-chan struct{}) {
	rng := rand.New(rand.NewPCG(p.Seed, uint64(i+1)))
	for from, tries := int64(1), 0; tries < finalTries && pause(ctx, time.Duration(rng.Int64N(int64(watchPause)))); {
		if closed(stop) {
			if tries++; from > w.last.Load() {
				return
			}
		}
		op := history.Op{Workload: watchName, F: "watch", Value: history.Value{Key: i + 1, From: from}}
		p.work(ctx, rng.IntN(p.Members), &op)
		from = resumeRevision(&op)
	}
}

// resumeRevision is where the next watch begins.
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

// watchEvents watches until ctx ends, a final watch until its first event. Whatever else ends it, what came before counts.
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
		return definiteError{errors.New("the watch has delivered nothing")}
	}
	return nil
}

// checkWatch holds the guarantees of etcd's documentation: events are ordered and unique, none is left out
// unless it was compacted, and a watch can be resumed.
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
			case e.Revision < v.From || slices.Contains(v.Events[:i], e):
				r.AddAnomaly("duplicate", of(op), "revision %d came twice, or is before %d where the watch began", e.Revision, v.From)
			case e.Revision < next:
				r.AddAnomaly("disorder", of(op), "revision %d came after %d", e.Revision, next-1)
			case due == len(revisions) || revisions[due] >= e.Revision:
			case !slices.ContainsFunc(v.Events, func(e history.Event) bool { return e.Revision == revisions[due] }):
				r.AddAnomaly("missed", of(writes[revisions[due]], op), "a watch from %d through %s left out revision %d", v.From, op.Member, revisions[due])
			}
			next = max(next, e.Revision+1)
		}
		if events += len(v.Events); v.Compacted == 0 {
			continue
		}
		compacted++
		asked := func(c *history.Op) bool {
			return c.F == "compact" && c.Type != history.Fail && c.Value.From == v.Compacted && c.Begin < op.End
		}
		if v.Compacted <= v.From || !slices.ContainsFunc(ops, asked) {
			r.AddAnomaly("false-compaction", of(op), "a watch from %d ended as compacted at %d, which nobody has asked for or which does not concern it", v.From, v.Compacted)
		}
	}
	for _, watches := range byKey(watches) {
		if last := watches[len(watches)-1]; !last.Final && len(revisions) > 0 && resumeRevision(last) <= slices.Max(revisions) {
			r.MarkUnknown("watcher %d came no further than revision %d of %d", last.Value.Key, resumeRevision(last)-1, slices.Max(revisions))
		}
	}
	if events == 0 {
		r.MarkUnknown("no watch has delivered anything")
	}
	r.Note = fmt.Sprintf("%d events in %d watches, %d of which met a compaction", events, len(watches), compacted)
}

// revisionsOf returns the write that made each revision, as far as its answer or an event says so. They all have to agree.
func revisionsOf(ops []*history.Op, r *Result) map[int64]*history.Op {
	writers, writes, revisions := map[int]*history.Op{}, map[int64]*history.Op{}, map[*history.Op]int64{}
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
			case writes[e.Revision] != w:
				r.AddAnomaly("diverged", of(w, op), "%s has %d at revision %d, which other answers contradict", op.Member, e.Value, e.Revision)
			}
		}
	}
	return writes
}
