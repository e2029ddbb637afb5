package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

// Values of FailoverConfig.Request.
const (
	RequestWrite = "write"
	RequestRead  = "read"
	RequestRenew = "renew"
	RequestNone  = "none" // poll the follower's status, which needs no leader, until it names a new one
)

var failoverRequests = []string{RequestWrite, RequestRead, RequestRenew, RequestNone}

// requestPause is the time between the requests of the only client.
const requestPause = 5 * time.Millisecond

// requestTrial is like trial, but each cluster has only one client. The probes and writers of trial
// would tell the members that their leader is needed, which that client must achieve by itself.
func (c failoverCase) requestTrial(ctx context.Context, systems []*system, trial int) ([]measure.Numbers, error) {
	var clients []load.Op
	for _, s := range systems {
		// The followers take turns, because one of them becomes the leader.
		followers := s.followers()
		client, err := c.client(ctx, s, followers[trial%len(followers)])
		if err != nil {
			return nil, err
		}
		clients = append(clients, client)
	}
	task.Sleep(ctx, c.Idle)

	var failovers []failover
	for i, s := range systems {
		f, err := c.failUnder(ctx, s, clients[i], c.warmUps[trial])
		if err != nil {
			return nil, err
		}
		failovers = append(failovers, f)
	}
	return c.finishAll(ctx, failovers)
}

// client returns a client that sends c.Request to m.
func (c failoverCase) client(ctx context.Context, s *system, m *cluster.Member) (load.Op, error) {
	if err := writeExisting(ctx, s); err != nil {
		return nil, err
	}

	cli := s.client(m)
	switch c.Request {
	case RequestWrite:
		return load.Insert(cli, s.ledger), nil

	case RequestRead:
		return load.Get(cli, existingKey), nil

	case RequestRenew:
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		lease, err := cli.Grant(ctx, leaseSeconds+int64(c.Idle.Seconds()))
		if err != nil {
			return nil, fmt.Errorf("grant the lease to renew: %w", err)
		}
		return func(ctx context.Context) (uint64, error) {
			_, err := cli.KeepAliveOnce(ctx, lease.ID)
			return 0, err
		}, nil
	}

	// The method Status of cli would open a connection for each call.
	maintenance := pb.NewMaintenanceClient(cli.ActiveConnection())
	oldTerm := s.term
	return func(ctx context.Context) (uint64, error) {
		st, err := maintenance.Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return 0, err
		}
		if st.Leader == 0 || st.RaftTerm == oldTerm {
			return 0, errors.New("the member has no new leader")
		}
		return st.RaftTerm, nil
	}, nil
}

// failUnder injects the fault, and waits for the success of a request that begins once the fault is in effect.
func (c failoverCase) failUnder(ctx context.Context, s *system, client load.Op, warm time.Duration) (failover, error) {
	var struck atomic.Pointer[outage]
	observed := func(ctx context.Context) (uint64, error) {
		o := struck.Load()
		r := client.Do(ctx, c.Deadline)
		if o != nil {
			// Any success counts as one of a later term, because a quorum read needs no leader.
			r.Term = o.before.term + 1
			o.first.Observe(r)
		}
		return r.Term, r.Err
	}
	loop := load.Closed{Clients: []load.Op{observed}, Timeout: c.Deadline, Think: requestPause, Backoff: requestPause}

	var running *load.Load
	if c.Idle == 0 {
		running = loop.Start(ctx, nil)
		defer running.Finish()
	}

	o, err := faultRun{leadIn: warm + tripsOfPut*c.RTT}.prepare(ctx, s)
	if err != nil {
		return failover{}, err
	}
	if err := o.inject(ctx, c.steps); err != nil {
		return failover{}, errors.Join(err, o.heal(ctx))
	}
	struck.Store(o)

	if c.Idle > 0 {
		running = loop.Start(ctx, nil)
		defer running.Finish()
	}
	o.first.Await(ctx, c.Bound)
	return failover{outage: o, sequential: running, allWrites: s.ledger.Writes() - o.writesBefore}, nil
}
