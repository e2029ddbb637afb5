package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/chans"
)

const (
	renewalName = "renewals"
	// lateLeaseInterval is the time between the grants of two leases that are renewed late.
	lateLeaseInterval = 100 * time.Millisecond
	// A late renewal is sent from maxEarliness before its lease expires until maxLateness afterwards.
	// etcd looks for expired leases twice per second.
	maxEarliness = 300 * time.Millisecond
	maxLateness  = 600 * time.Millisecond
	// After a renewal, the key is read readsPerRenewal times, once every renewalReadInterval.
	readsPerRenewal     = 2
	renewalReadInterval = leaseTTL * 2 / 5
)

// RenewLate keeps granting leases and renews each at about the time at which it expires, so that some
// lease has just expired whenever a fault begins. It returns after stop is closed and the requests in
// flight have completed. [CheckRenewals] checks its operations.
func (l *Load) RenewLate(ctx context.Context, stop <-chan struct{}) {
	var holders sync.WaitGroup
	defer holders.Wait()

	rng := rand.New(rand.NewPCG(l.Seed, 0))
	for i := 0; task.Sleep(ctx, lateLeaseInterval) && !chans.IsClosed(stop); i++ {
		if l.grantsSuspended.Load() {
			continue
		}
		after := leaseTTL - maxEarliness + time.Duration(rng.Int64N(int64(maxEarliness+maxLateness)))
		holders.Go(func() { l.newProcess().renewLate(ctx, i%l.activeMembers(), after, stop) })
	}
}

// SuspendGrants keeps [Load.RenewLate] from granting further leases until resume is called.
func (l *Load) SuspendGrants() (resume func()) {
	l.grantsSuspended.Store(true)
	return func() { l.grantsSuspended.Store(false) }
}

// renewLate grants a lease through a member, and renews it at once and again after the given time.
func (p *process) renewLate(ctx context.Context, member int, after time.Duration, stop <-chan struct{}) {
	lease := history.Value{Key: p.nextValue()}
	send := func(f string) bool {
		op := history.Op{Workload: renewalName, F: f, Value: lease}
		p.do(ctx, member, &op, func(_ context.Context, c *Client, op *history.Op) error {
			// The usual Timeout would discard the responses that a fault has delayed.
			ctx, cancel := context.WithTimeout(ctx, PatientDeadline)
			defer cancel()
			return new(leases).do(ctx, c, op)
		})
		lease.Lease = op.Value.Lease
		return op.Type == history.OK
	}
	wait := func(d time.Duration) { chans.AwaitUnless(stop, time.After(d)) }

	if !send("grant") {
		return
	}
	send("renew")
	wait(after)
	if !send("renew") {
		send("read")
		return
	}

	for range readsPerRenewal {
		wait(renewalReadInterval)
		send("read")
	}
}

// CheckRenewals verifies that every renewal that [Load.RenewLate] saw acknowledged kept its key for the
// whole TTL. A renewal may fail.
func CheckRenewals(ops []*history.Op) Result {
	r := Result{Checker: renewalName}
	own := history.Filter(ops, func(op *history.Op) bool { return op.Workload == renewalName })

	checked := 0
	for _, ops := range byKey(own) {
		if ops[0].F != "grant" || ops[0].Type != history.OK {
			continue
		}
		checkLease(ops[0], ops[1:], &r)
		if readWhileRenewed(ops) {
			checked++
		}
	}

	r.Note = fmt.Sprintf("%d keys were read within the TTL of a renewal", checked)
	if checked == 0 {
		r.MarkUnknown("no key was read within the TTL of an acknowledged renewal")
	}
	return r
}

// readWhileRenewed reports whether the operations on a lease include a read that had to find the key
// because of a renewal.
func readWhileRenewed(ops []*history.Op) bool {
	var promised time.Duration
	for _, op := range ops {
		switch {
		case op.Type != history.OK:
		case op.F == "renew":
			promised = op.Begin + time.Duration(op.Value.TTL)*time.Second
		case op.F == "read" && op.End < promised:
			return true
		}
	}
	return false
}
