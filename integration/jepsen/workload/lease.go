package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/chans"
)

const (
	leaseName = "lease"
	// leaseTTL is the minimum TTL that etcd grants with its default election timeout.
	leaseTTL = 2 * time.Second
	// A lease holder renews its lease every renewInterval, for at most maxHoldTime.
	renewInterval = 100 * time.Millisecond
	maxHoldTime   = 4 * leaseTTL
	// leasesPerMember bounds the number of leases per member that have not yet been observed to
	// expire.
	leasesPerMember = 4
	// renewOneIn is the average number of client operations per renewal.
	renewOneIn = 50
	// revokeOneIn is the average number of leases per revocation.
	revokeOneIn = 3
	// timeToLiveOneIn is the average number of client operations per request for a time to live.
	timeToLiveOneIn = 4
	// lateThreshold is how long a key may outlive its lease before the expiry counts as late. etcd
	// checks for expired leases twice per second.
	lateThreshold = time.Second
)

// leases is the lease workload. In addition to the regular clients, it runs one lease holder for
// each member. A holder grants a lease, attaches a key, and renews the lease through its member
// until a renewal fails or a random hold time has elapsed. It then starts over with a new lease. A
// partitioned leader therefore receives renewals for as long as it answers them. Sometimes the holder
// finally revokes its lease through the next member, and tries to renew it once more. The regular
// clients read the keys to observe when they expire, and ask for the times to live.
type leases struct {
	mu   sync.Mutex
	live []*lease
}

type lease struct {
	history.Value // Only Key and Lease are set.
	held          bool
}

func (w *leases) runBackground(ctx context.Context, p *process, i int, stop <-chan struct{}) {
	rng := rand.New(rand.NewPCG(p.Seed, uint64(i+1)))
	var held *lease
	var until time.Time
	for task.Sleep(ctx, renewInterval) && !chans.IsClosed(stop) {
		w.mu.Lock()
		belowLimit := len(w.live) < leasesPerMember*p.Members
		w.mu.Unlock()
		switch op := (history.Op{Workload: leaseName, F: "renew"}); {
		case held != nil:
			op.Value = held.Value
			if p.work(ctx, i, &op); op.Type != history.OK || time.Now().After(until) {
				if rng.IntN(revokeOneIn) == 0 {
					p.work(ctx, (i+1)%p.Members, &history.Op{Workload: leaseName, F: "revoke", Value: held.Value})
					p.work(ctx, i, &history.Op{Workload: leaseName, F: "renew", Value: held.Value})
				}
				w.mu.Lock()
				held.held, held = false, nil
				w.mu.Unlock()
			}
		case belowLimit:
			op.F, op.Value.Key = "grant", p.nextValue()
			if p.work(ctx, i, &op); op.Type == history.OK {
				held, until =
					&lease{history.Value{Key: op.Value.Key, Lease: op.Value.Lease}, true},
					time.Now().Add(time.Duration(rng.Int64N(int64(maxHoldTime))))
				w.mu.Lock()
				w.live = append(w.live, held)
				w.mu.Unlock()
			}
		}
	}
}

// next usually returns a read of a key whose lease is no longer renewed.
func (w *leases) next(l *Load) history.Op {
	w.mu.Lock()
	defer w.mu.Unlock()
	among := slices.DeleteFunc(slices.Clone(w.live), func(s *lease) bool { return s.held })
	if len(among) == 0 || l.rng.IntN(4) == 0 {
		among = w.live
	}
	if len(among) == 0 {
		return read(0)
	}
	op := history.Op{F: "read", Value: among[l.rng.IntN(len(among))].Value}
	switch {
	case l.rng.IntN(renewOneIn) == 0:
		op.F = "renew"
	case l.rng.IntN(timeToLiveOneIn) == 0:
		op.F = "time-to-live"
	}
	return op
}

func (w *leases) final(*Load) []history.Op {
	w.mu.Lock()
	defer w.mu.Unlock()
	ops := []history.Op{read(0)}
	for _, s := range w.live {
		ops = append(ops, read(s.Key))
	}
	return ops
}

func (w *leases) do(ctx context.Context, c *Client, op *history.Op) error {
	v := &op.Value
	key := keyPath(op.Workload, v.Key)
	switch op.F {
	case "grant":
		granted, err := c.Grant(ctx, int64(leaseTTL.Seconds()))
		if err != nil {
			return definiteError{err} // The key has not been written.
		}
		v.Lease, v.TTL = int64(granted.ID), granted.TTL
		_, err = c.request(ctx, op, clientv3.OpPut(key, strconv.Itoa(v.Key), clientv3.WithLease(granted.ID)))
		return err
	case "renew":
		renewed, err := c.KeepAliveOnce(ctx, clientv3.LeaseID(v.Lease))
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return definiteError{err}
		}
		if err == nil {
			v.TTL = renewed.TTL
		}
		return err
	case "revoke":
		_, err := c.Revoke(ctx, clientv3.LeaseID(v.Lease))
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return definiteError{err}
		}
		return err
	case "time-to-live":
		reported, err := c.TimeToLive(ctx, clientv3.LeaseID(v.Lease))
		if err != nil {
			return definiteError{err} // The request changes nothing.
		}
		v.TTL = reported.TTL
		return nil
	}
	resp, err := c.request(ctx, op, c.get(key))
	if err != nil {
		return err
	}
	if kvs := resp.Get().Kvs; len(kvs) > 0 {
		v.Value = parseValue(kvs[0].Value)
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.live = slices.DeleteFunc(w.live, func(s *lease) bool { return s.Key == v.Key })
	return nil
}

// checkLeases verifies that a key never reappears, and never expires earlier than a grant, a renewal or
// a time to live has promised (invariant L2), and that no lease is renewed after its end (L1). Each promise counts from
// when its request was sent. A late expiry is reported but is not an anomaly, because a leader change can renew all
// leases.
func checkLeases(_ context.Context, ops []*history.Op, r *Result) {
	expired, late, latest := 0, 0, time.Duration(0)
	for _, ops := range byKey(ops) {
		if ops[0].F != "grant" || ops[0].Type != history.OK {
			continue
		}
		checkEnd(ops[1:], r)
		gone, overdue := checkLease(ops[0], ops[1:], r)
		if gone {
			expired++
		}
		if latest = max(latest, overdue); overdue > lateThreshold {
			late++
		}
	}

	// A lease that never expired can be overdue too.
	r.Note = fmt.Sprintf("%s expired; %d overdue by more than %v, and the latest by %v",
		english.Plural(expired, "lease", ""), late, lateThreshold, latest.Round(time.Millisecond))
	if expired == 0 {
		r.MarkUnknown("no lease expiry was observed: increase --time-limit, or the scenario's duration")
	}
}

// checkEnd verifies that one lease is not renewed after it was revoked, or its key was found gone. ops must follow the
// completion of its grant.
func checkEnd(ops []*history.Op, r *Result) {
	var end *history.Op
	for _, op := range ops {
		ends := op.F == "revoke" || (op.F == "read" && op.Value.Value == 0)
		switch {
		case op.Type != history.OK:
		case ends && (end == nil || op.End < end.End):
			end = op
		case op.F == "renew" && end != nil && op.Begin > end.End:
			r.AddAnomaly("renewed", of(end, op),
				"operation %d renewed lease #%d, although it began %v after operation %d had shown its end (invariant L1)",
				op.Index, op.Value.Key, (op.Begin - end.End).Round(time.Microsecond), end.Index)
			return
		}
	}
}

// checkLease checks the operations on one lease. It returns whether the key was observed to expire,
// and for how long the key outlived its TTL.
func checkLease(grant *history.Op, ops []*history.Op, r *Result) (expired bool, overdue time.Duration) {
	// Of the reads that did not find the key, gone is the one that completed first. Of the reads
	// that found it, "there" is the one that started last.
	var gone, there *history.Op
	var revoke *history.Op // the first revocation that may have taken effect
	promises := []*history.Op{grant}
	tried := grant.End
	for _, op := range ops {
		switch ok := op.Type == history.OK; {
		case op.F == "renew" && op.Type != history.Fail:
			tried = max(tried, op.End)
			if ok {
				promises = append(promises, op)
			}
		case op.F == "revoke":
			if op.Type != history.Fail {
				revoke = cmp.Or(revoke, op)
			}
		case op.F == "time-to-live":
			// etcd also reports 0 or less for a lease that has expired, which promises nothing.
			if ok && op.Value.TTL > 0 {
				promises = append(promises, op)
			}
		case !ok || op.Begin <= grant.End:
		case op.Value.Value != 0:
			there = op
		case gone == nil || op.End < gone.End:
			gone = op
		}
	}

	revoked := gone != nil && revoke != nil && revoke.Begin < gone.End
	if gone != nil && !revoked {
		checkPromises(promises, gone, r)
	}
	if gone != nil && there != nil && there.Begin > gone.End {
		r.AddAnomaly("revived", of(gone, there),
			"operation %d found the key of lease #%d, although it began after operation %d had found it gone",
			there.Index, grant.Value.Key, gone.Index)
	}
	if there != nil {
		overdue = there.Begin - tried - time.Duration(grant.Value.TTL)*time.Second
	}
	return gone != nil, overdue
}

// checkPromises verifies that the key of a lease was not gone before the end of a promise. The promises begin with the
// grant, and are in the order in which they were sent.
func checkPromises(promises []*history.Op, gone *history.Op, r *Result) {
	grant := promises[0]
	end := func(op *history.Op) time.Duration {
		ttl := op.Value.TTL
		if op.F == "time-to-live" {
			// A new leader can report more than the granted TTL, but the next renewal removes the excess.
			ttl = min(ttl, grant.Value.TTL)
		}
		return op.Begin + time.Duration(ttl)*time.Second
	}

	// The anomaly names the longest promise from before the read, or else the first one that came later.
	broken := grant
	for _, op := range promises {
		if (op.Begin <= gone.Begin || end(broken) <= gone.End) && end(op) > end(broken) {
			broken = op
		}
	}

	switch {
	case end(broken) <= gone.End:
	case broken.Begin <= gone.End:
		r.AddAnomaly("early", of(broken, gone),
			"operation %d found the key of lease #%d gone %v before the end of the %v that operation %d had promised (invariant L2)",
			gone.Index, grant.Value.Key, (end(broken) - gone.End).Round(time.Microsecond),
			end(broken)-broken.Begin, broken.Index)
	case broken.F != "renew": // checkEnd reports a renewal.
		r.AddAnomaly("early", of(gone, broken),
			"operation %d promised that lease #%d would last %v, although it began %v after operation %d had found its key gone (invariant L2)",
			broken.Index, grant.Value.Key, end(broken)-broken.Begin,
			(broken.Begin - gone.End).Round(time.Microsecond), gone.Index)
	}
}
