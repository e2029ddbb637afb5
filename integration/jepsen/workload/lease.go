package workload

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

const (
	// leaseTTL is the least that etcd grants with its default timers.
	leaseTTL = 2 * time.Second
	// liveLeases are in use at a time. Each is renewed maxRenewals times at most, and then read until its key has gone.
	liveLeases  = 4
	maxRenewals = 5
	// lateAfter its time a key counts as late. etcd looks for leases that have run out twice a second.
	lateAfter = time.Second
)

// leases grants leases with a key each, renews them for a while, and looks when the keys go.
type leases struct {
	mu   sync.Mutex
	live [liveLeases]lease
}

type lease struct {
	key      int   // 0: the place is free
	id       int64 // 0: not granted yet
	renewals int   // that are left
	renewAt  time.Time
}

func (w *leases) next(l *Load) history.Op {
	w.mu.Lock()
	defer w.mu.Unlock()
	s, now := &w.live[l.rng.IntN(liveLeases)], time.Now()
	later := now.Add(time.Duration(l.rng.Int64N(int64(leaseTTL))))
	switch {
	case s.key == 0:
		*s = lease{key: l.value(), renewals: l.rng.IntN(maxRenewals + 1), renewAt: later}
		return history.Op{F: "grant", Value: history.Value{Key: s.key}}
	case s.id != 0 && s.renewals > 0 && now.After(s.renewAt):
		s.renewals, s.renewAt = s.renewals-1, later
		return history.Op{F: "renew", Value: history.Value{Key: s.key, Lease: s.id}}
	}
	return history.Op{F: "read", Value: history.Value{Key: s.key, Lease: s.id}}
}

func (w *leases) final(*Load) (ops []history.Op) {
	for _, s := range w.live {
		ops = append(ops, read(s.key))
	}
	return ops
}

// ended is told of every operation, also of one that never went out. A lease gives up its place when its grant
// has not worked, or its key has gone.
func (w *leases) ended(op *history.Op) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.live {
		switch s, ok := &w.live[i], op.Type == history.OK; {
		case s.key != op.Value.Key:
		case op.F == "grant" && ok:
			s.id = op.Value.Lease
		case op.F == "grant", op.F == "read" && ok && op.Value.Lease != 0 && op.Value.Value == 0:
			*s = lease{}
		}
	}
}

func (w *leases) do(ctx context.Context, c *Client, op *history.Op) error {
	v := &op.Value
	key := path(op.Workload, v.Key)
	switch op.F {
	case "grant":
		granted, err := c.Grant(ctx, int64(leaseTTL.Seconds()))
		if err != nil {
			return certain{err} // no key is written
		}
		v.Lease, v.TTL = int64(granted.ID), granted.TTL
		_, err = c.request(ctx, op, clientv3.OpPut(key, strconv.Itoa(v.Key), clientv3.WithLease(granted.ID)))
		return err
	case "renew":
		renewed, err := c.KeepAliveOnce(ctx, clientv3.LeaseID(v.Lease))
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return certain{err}
		}
		if err == nil {
			v.TTL = renewed.TTL
		}
		return err
	}
	resp, err := c.request(ctx, op, c.get(key))
	if err == nil && len(resp.Get().Kvs) > 0 {
		v.Value = number(resp.Get().Kvs[0].Value)
	}
	return err
}

// checkLeases: a key never goes before its time, counted from when the last renewal that was acknowledged was sent, and
// never comes back. One that stays longer is reported and no anomaly: each change of leader renews all leases.
func checkLeases(_ context.Context, ops []*history.Op, r *Result) {
	expired, late, latest := 0, 0, time.Duration(0)
	for _, ops := range byKey(ops) {
		if ops[0].F != "grant" || ops[0].Type != history.OK {
			continue
		}
		gone, overdue := checkLease(ops[0], ops[1:], r)
		if gone {
			expired++
		}
		if latest = max(latest, overdue); overdue > lateAfter {
			late++
		}
	}
	r.Note = fmt.Sprintf("%d leases ran out, %d of them more than %v late; the latest by %v", expired, late, lateAfter, latest.Round(time.Millisecond))
	if expired == 0 {
		r.Doubts("no lease was seen to run out: raise --time-limit")
	}
}

// checkLease returns whether the key was seen to go, and how long after its time it was still there.
func checkLease(grant *history.Op, ops []*history.Op, r *Result) (expired bool, overdue time.Duration) {
	promised := func(op *history.Op) time.Duration { return op.Begin + time.Duration(op.Value.TTL)*time.Second }
	var gone, there *history.Op // the first read to end without the key, the last one to begin with it
	renewed, tried := grant, grant.End
	for _, op := range ops {
		switch ok := op.Type == history.OK; {
		case op.F == "renew" && op.Type != history.Fail:
			if tried = max(tried, op.End); ok && promised(op) > promised(renewed) {
				renewed = op
			}
		case !ok || op.Begin <= grant.End:
		case op.Value.Value != 0:
			there = op
		case gone == nil || op.End < gone.End:
			gone = op
		}
	}
	if gone != nil && gone.End < promised(renewed) {
		r.Found("early", of(renewed, gone), "the key of lease #%d was gone %v before its time", grant.Value.Key, (promised(renewed) - gone.End).Round(time.Millisecond))
	}
	if gone != nil && there != nil && there.Begin > gone.End {
		r.Found("revived", of(gone, there), "the key of lease #%d was gone, and then there again", grant.Value.Key)
	}
	if there != nil {
		overdue = there.Begin - tried - time.Duration(grant.Value.TTL)*time.Second
	}
	return gone != nil, overdue
}
