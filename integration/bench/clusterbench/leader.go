package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
)

// maxRecovery is how long KillLeader waits for the first acknowledged write after the kill.
const maxRecovery = time.Minute

// Write runs n clients that write to the cluster continuously until ctx is done.
func Write(ctx context.Context, c *cluster.Cluster, n int, l *ledger.Ledger) error {
	cli, err := c.Client()
	if err != nil {
		return err
	}
	defer cli.Close()
	w := startWriters(ctx, n, []clientv3.KV{cli}, quietTimeout, l, func(ack) {})
	<-ctx.Done()
	w.stop()
	return nil
}

// A Recovery describes how clients of the surviving members experienced the death of the leader.
type Recovery struct {
	Killed *cluster.Member
	// FirstWrite is the time from the kill until a write that began after it was acknowledged.
	FirstWrite time.Duration
	// Requests summarizes the failures and latencies of the clients that sent one request at a time
	// during the failover.
	Requests Requests
}

// KillLeader kills the cluster's leader and measures the recovery. Just before the kill, it calls
// the function before with the leader. deadline is the request timeout of the clients that are
// reported in Recovery.Requests.
func KillLeader(ctx context.Context, c *cluster.Cluster, l *ledger.Ledger, deadline time.Duration, before func(*cluster.Member)) (r Recovery, err error) {
	leader, err := c.Leader(ctx)
	if err != nil {
		return r, err
	}
	st, err := leader.Status(ctx)
	if err != nil {
		return r, err
	}
	var rest []clientv3.KV
	for _, m := range c.Members() {
		if m == leader {
			continue
		}
		cli, err := m.Client()
		if err != nil {
			return r, err
		}
		defer cli.Close()
		rest = append(rest, cli)
	}
	clients := startSequential(ctx, rest, deadline, l)
	before(leader)
	probing, done := context.WithCancel(ctx)
	defer done()
	f := newFirstWrite(time.Now(), st.RaftTerm)
	leader.Kill()
	probes := make(chan struct{})
	go func() {
		defer close(probes)
		probe(probing, rest, probeTimeout, l, f.add)
	}()
	await(ctx, f.found, maxRecovery)
	done()
	<-probes
	pause(ctx, afterwards)
	took, ok := f.took()
	r = Recovery{Killed: leader, FirstWrite: took, Requests: clients.finish()}
	if !ok {
		return r, errors.Join(fmt.Errorf("no write was acknowledged within %v of killing the leader", maxRecovery), context.Cause(ctx))
	}
	return r, context.Cause(ctx)
}
