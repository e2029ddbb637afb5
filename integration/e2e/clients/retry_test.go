//go:build e2e

package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
)

// requestDeadline is below etcd's request timeout of 7 s, after which a lost request fails.
const requestDeadline = 6 * time.Second

// requests runs requests concurrently.
type requests struct {
	c  *testCluster
	wg sync.WaitGroup
}

// expect starts a request that must return the error want, which may be nil.
func (r *requests) expect(name string, want error, request func(ctx context.Context) error) {
	r.wg.Go(func() {
		ctx, cancel := context.WithTimeout(r.c.ctx, requestDeadline)
		defer cancel()
		if err := request(ctx); !errors.Is(err, want) {
			r.c.t.Errorf("%s: got error %v, want %v", name, err, want)
		}
	})
}

func (r *requests) put(cli *clientv3.Client, key string) {
	r.expect("put "+key, nil, func(ctx context.Context) error { return errorOf(cli.Put(ctx, key, "v")) })
}

func errorOf[T any](_ T, err error) error { return err }

// connected returns a client of m whose connection is established.
func (c *testCluster) connected(m *cluster.Member) *clientv3.Client {
	c.t.Helper()
	cli := c.client(m)
	c.check(errorOf(cli.Get(c.ctx, "any")))
	return cli
}

// expectWrittenOnce checks that there are n keys with the prefix, each written once. It first
// writes through cli, so that any proposals still pending at that member have reached the log.
func (c *testCluster) expectWrittenOnce(cli *clientv3.Client, prefix string, n int) {
	c.t.Helper()
	c.check(errorOf(cli.Put(c.ctx, "last", "v")))
	resp, err := cli.Get(c.ctx, prefix, clientv3.WithPrefix())
	c.check(err)
	if len(resp.Kvs) != n {
		c.t.Errorf("%d keys were written, want %d", len(resp.Kvs), n)
	}
	for _, kv := range resp.Kvs {
		if kv.Version != 1 {
			c.t.Errorf("key %s was written %d times, want once", kv.Key, kv.Version)
		}
	}
}

// retried reports whether m has retried a proposal for the given reason.
func (c *testCluster) retried(m *cluster.Member, reason string) bool {
	for line := range strings.Lines(c.metrics(c.ctx, m)) {
		counter := strings.HasPrefix(line, "raftdv_proposal_retries_total") && strings.Contains(line, reason)
		if counter && !strings.HasSuffix(line, " 0\n") {
			return true
		}
	}
	return false
}

// TestRequestsInFlightSucceedWhenLeaderHangs sends one request of each type while the leader is paused.
// All must succeed, and none may be applied a second time when the old leader resumes and processes
// the proposals that had been forwarded to it.
func TestRequestsInFlightSucceedWhenLeaderHangs(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: []string{"--dv-disable=quorum-reads", "--dv-suspect-after=300ms"}})
	leader, followers := c.roles()
	old := c.connected(leader)
	lease, err := old.Grant(c.ctx, 60)
	c.check(err)
	put, err := old.Put(c.ctx, "first", "v")
	c.check(err)
	clients := []*clientv3.Client{c.connected(followers[0]), c.connected(followers[1])}
	// This raw connection represents clients whose library does not retry.
	conn, err := grpc.NewClient(strings.TrimPrefix(clients[0].Endpoints()[0], "http://"),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	c.check(err)
	defer conn.Close()

	c.check(leader.Pause())
	atLeader, r := &requests{c: c}, &requests{c: c}
	atLeader.put(old, "k/leader")
	for i, cli := range clients {
		r.put(cli, fmt.Sprint("k/put", i))
		r.expect("transaction", nil, func(ctx context.Context) error {
			return errorOf(cli.Txn(ctx).Then(clientv3.OpPut(fmt.Sprint("k/txn", i), "v")).Commit())
		})
		r.expect("role", nil, func(ctx context.Context) error { return errorOf(cli.RoleAdd(ctx, fmt.Sprint("role", i))) })
	}
	r.expect("grant", nil, func(ctx context.Context) error {
		return errorOf(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60}))
	})
	r.expect("revocation", nil, func(ctx context.Context) error {
		return errorOf(pb.NewLeaseClient(conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: int64(lease.ID)}))
	})
	r.expect("read", nil, func(ctx context.Context) error {
		return errorOf(pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("first")}))
	})
	r.expect("compaction", nil, func(ctx context.Context) error { return errorOf(clients[0].Compact(ctx, put.Header.Revision)) })
	r.wg.Wait()
	c.check(leader.Resume())
	atLeader.wg.Wait()
	c.expectWrittenOnce(old, "k/", 5)
	if !c.retried(followers[0], "term_ended") {
		t.Errorf("%s reports no retry after the end of a term", followers[0].Name)
	}
}

// The test transfers leadership to a paused member. Writes wait until raft aborts the transfer, and the
// term does not change. A write whose client has given up by then must not be applied.
func TestWritesSucceedDespiteAbortedLeadershipTransfer(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: []string{"--dv-elections=off", "--election-timeout=3000"}})
	leader, followers := c.roles()
	atLeader, atFollower := c.connected(leader), c.connected(followers[0])
	hung, err := followers[1].Status(c.ctx)
	c.check(err)
	c.check(followers[1].Pause())

	moving, cancel := context.WithCancel(c.ctx)
	var move sync.WaitGroup
	defer move.Wait()
	defer cancel()

	// MoveLeader blocks until it is canceled, because the transfer cannot complete.
	move.Go(func() { _, _ = atLeader.MoveLeader(moving, hung.Header.MemberId) })
	c.await("the transfer", func(context.Context) bool { return c.countInLog(leader, "transfer leadership to") > 0 })

	impatient, giveUp := context.WithTimeout(c.ctx, 200*time.Millisecond)
	defer giveUp()
	if _, err := atFollower.Put(impatient, "abandoned", "v"); err == nil {
		t.Fatal("a write succeeded during the transfer")
	}

	c.writeDuringTransfer(leader, atLeader, atFollower)
	c.expectWrittenOnce(atFollower, "abandoned", 0)
}

// writeDuringTransfer waits until the leader has begun a transfer, and expects a put of each client to be
// applied once.
func (c *testCluster) writeDuringTransfer(leader *cluster.Member, clients ...*clientv3.Client) {
	c.t.Helper()
	c.await("the transfer", func(context.Context) bool { return c.countInLog(leader, "transfer leadership to") > 0 })

	r := &requests{c: c}
	for i, cli := range clients {
		r.put(cli, fmt.Sprint("k/", i))
	}
	r.wg.Wait()
	c.expectWrittenOnce(clients[0], "k/", len(clients))
}

// The links need more than two election timeouts for the burst. Raft alone gives up after one.
//
// The test does not run in parallel with others, because the burst leaves little of etcd's request timeout.
func TestLeadershipTransferSucceedsDuringBurst(t *testing.T) {
	const (
		puts      = 40
		valueSize = 256 << 10
		linkRate  = 32e6
	)
	c := startEmulated(t, 0, "--dv-elections=off")
	leader, followers := c.roles()
	atLeader := c.connected(leader)
	atFollower := c.connected(followers[0])
	successor, err := followers[1].Status(c.ctx)
	c.check(err)
	c.net.Set(netns.Shape{Rate: linkRate})

	r := &requests{c: c}
	defer r.wg.Wait()
	value := strings.Repeat("v", valueSize)
	returned := make(chan struct{}, puts)
	for i := range puts {
		r.expect("large put", nil, func(ctx context.Context) error {
			defer func() { returned <- struct{}{} }()
			return errorOf(atLeader.Put(ctx, fmt.Sprint("large/", i), value))
		})
	}
	<-returned

	r.expect("transfer", nil, func(ctx context.Context) error {
		return errorOf(atLeader.MoveLeader(ctx, successor.Header.MemberId))
	})
	c.writeDuringTransfer(leader, atLeader, atFollower)
}

// TestWritesSucceedWhileLeaderIsRemoved shrinks a cluster to one member by removing the leader.
func TestWritesSucceedWhileLeaderIsRemoved(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 2, Args: []string{"--strict-reconfig-check=false"}})
	leader, followers := c.roles()
	cli := c.connected(followers[0])
	removal := &requests{c: c}
	removal.expect("removal", nil, func(ctx context.Context) error { return c.Leave(ctx, leader) })
	n := 0
	c.await("the follower to lead", func(ctx context.Context) bool {
		s, err := cli.Status(ctx, cli.Endpoints()[0])
		r := &requests{c: c}
		r.put(cli, fmt.Sprint("k/", n))
		r.wg.Wait()
		n++
		return t.Failed() || err == nil && s.Leader == s.Header.MemberId
	})
	removal.wg.Wait()
	c.expectWrittenOnce(cli, "k/", n)
}
