package workload

import (
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// ChangeLog is the workload name of the operations that read a member's change log, which lists every change that the
// member has applied since revision 1. It is also the name of their checker.
const ChangeLog = "changelog"

// changeLogTimeout bounds the time to read the change logs of all members.
const changeLogTimeout = time.Minute

// ChangeLogWorkloads returns the workloads that may be combined with Config.ChangeLogs. They neither delete keys nor
// compact, and their operations record every key that they write.
func ChangeLogWorkloads() []string { return []string{"register", "set", "txn"} }

// readChangeLogs records the change log of each member, up to the highest revision of any member.
func (l *Load) readChangeLogs(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, changeLogTimeout)
	defer cancel()
	var last int64
	for i := range l.Members {
		// A member that fails here is reported below, when its watch fails.
		if c := l.client(i); c.Client != nil {
			if resp, err := c.Get(ctx, Probe); err == nil {
				last = max(last, resp.Header.Revision)
			}
		}
	}
	for i := range l.Members {
		p, c := l.newProcess(), l.client(i)
		op := history.Op{Process: p.number, Workload: ChangeLog, F: "read", Member: c.Member, Final: true}
		l.history.Do(&op, func() history.Type {
			var err error = errNotConnected
			if c.Client != nil {
				op.Value.Events, err = c.readChangeLog(ctx, last)
			}
			return p.outcome(&op, err)
		})
	}
}

// readChangeLog returns all changes up to and including revision last.
func (c *Client) readChangeLog(ctx context.Context, last int64) (events []history.Event, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for resp := range c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		if err := resp.Err(); err != nil {
			return nil, err
		}
		complete := false
		for _, e := range resp.Events {
			if e.Kv.ModRevision <= last {
				events = append(events, history.Event{Revision: e.Kv.ModRevision, Key: string(e.Kv.Key), Value: parseValue(e.Kv.Value)})
			}
			complete = e.Kv.ModRevision >= last
		}
		if complete {
			return events, nil
		}
	}
	return nil, fmt.Errorf("the watch ended after %d events, before revision %d: %w", len(events), last, context.Cause(ctx))
}

// changesOf returns the changes that op makes if it takes effect. Their revision is zero.
func changesOf(op *history.Op) (changes []history.Event) {
	switch v := &op.Value; {
	case op.F == "read":
	case op.Workload == Probe:
		return []history.Event{{Key: Probe, Value: garbage}} // a probe writes an empty value
	case op.Workload == "register":
		return []history.Event{{Key: keyPath(op.Workload, v.Key), Value: v.Value}}
	case op.Workload == "set":
		return []history.Event{{Key: keyPath(op.Workload, v.Key, v.Value), Value: v.Value}}
	case op.Workload == "txn":
		for _, s := range v.Steps {
			if s.Put != 0 {
				changes = append(changes, history.Event{Key: keyPath(op.Workload, v.Key, s.Key), Value: s.Put})
			}
		}
	}
	return changes
}

// checkChangeLogs verifies that every member's change log contains every acknowledged write at the acknowledged
// revision, that it contains no change that no client requested, and that all change logs are equal.
func checkChangeLogs(_ context.Context, ops []*history.Op, r *Result) {
	logs := history.Filter(ops, func(op *history.Op) bool { return op.Workload == ChangeLog && op.Type == history.OK })
	for _, log := range logs {
		checkChangeLog(log, ops, r)
		if first := logs[0]; !slices.Equal(first.Value.Events, log.Value.Events) {
			r.AddAnomaly("diverged", of(first, log), "operations %d and %d read different change logs from %s and %s",
				first.Index, log.Index, first.Member, log.Member)
		}
		r.Note = fmt.Sprintf("%d changes on %d members", len(log.Value.Events), len(logs))
	}
}

func checkChangeLog(log *history.Op, ops []*history.Op, r *Result) {
	applied := map[history.Event]bool{}
	for _, e := range log.Value.Events {
		applied[e] = true
	}
	requested := map[history.Event]int{} // how often each change may have been applied
	for _, op := range ops {
		acknowledged := op.Type == history.OK && op.Value.Wrote
		if !acknowledged && op.Type != history.Info {
			continue
		}
		for _, e := range changesOf(op) {
			requested[e]++
			if e.Revision = op.Value.Revision; acknowledged && !applied[e] {
				r.AddAnomaly("lost", of(op, log),
					"operation %d wrote %s at revision %d, which operation %d did not find on %s",
					op.Index, e.Key, e.Revision, log.Index, log.Member)
			}
		}
	}
	for _, e := range log.Value.Events {
		change := history.Event{Key: e.Key, Value: e.Value}
		if requested[change]--; requested[change] < 0 {
			r.AddAnomaly("phantom", of(log),
				"operation %d found %s=%d at revision %d on %s, which was never requested, was rejected, or was applied before",
				log.Index, e.Key, e.Value, e.Revision, log.Member)
		}
	}
}
