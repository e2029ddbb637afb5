package etcddv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/status"
)

func binary(t *testing.T, p cluster.Program) string {
	t.Helper()
	path, err := cluster.Build(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// requestTimeout bounds one attempt at a request that a test repeats until it succeeds.
const requestTimeout = 10 * time.Second

// A testCluster is a cluster whose acknowledged writes are recorded. Its methods wait for as long as
// the machine needs, and tolerate elections that the test did not cause.
type testCluster struct {
	*cluster.Cluster
	t      *testing.T
	ledger *ledger.Ledger
	keys   atomic.Uint64 // number of keys used so far
}

func startCluster(t *testing.T, cfg cluster.Config) *testCluster {
	t.Helper()
	cfg.StartTimeout = poll.Timeout
	c, err := cluster.New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return &testCluster{Cluster: c, t: t, ledger: ledger.New("ledger/")}
}

func (c *testCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) client(members ...*cluster.Member) *clientv3.Client {
	c.t.Helper()
	cli, err := c.Client(members...)
	c.check(err)
	c.t.Cleanup(func() { cli.Close() })
	return cli
}

// repeat sends a request until it succeeds.
func (c *testCluster) repeat(what string, request func(context.Context) error) {
	c.t.Helper()
	poll.NoError(c.t, what, func() error {
		ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
		defer cancel()
		return request(ctx)
	})
}

// roles returns the leader and the other members.
func (c *testCluster) roles() (leader *cluster.Member, followers []*cluster.Member) {
	c.t.Helper()
	c.repeat("a member leads", func(ctx context.Context) (err error) {
		leader, err = c.Leader(ctx)
		return err
	})
	return leader, slices.DeleteFunc(c.Members(), func(m *cluster.Member) bool { return m == leader })
}

// putNewKey tries once to write a key that has not been used before.
func (c *testCluster) putNewKey(ctx context.Context, cli *clientv3.Client) error {
	_, err := c.ledger.Put(ctx, cli, fmt.Sprint(c.ledger.Prefix(), c.keys.Add(1)), 1)
	return err
}

// write waits until each of the members has acknowledged n writes.
func (c *testCluster) write(n int, members ...*cluster.Member) {
	c.t.Helper()
	for _, m := range members {
		cli := c.client(m)
		for range n {
			c.repeat(m.Name+" acknowledges a write", func(ctx context.Context) error { return c.putNewKey(ctx, cli) })
		}
	}
}

// verify checks that every member has all acknowledged writes. No write may be in progress.
func (c *testCluster) verify() {
	c.t.Helper()
	for _, m := range c.Members() {
		cli := c.client(m)
		c.repeat(m.Name+" serves reads", func(ctx context.Context) error {
			err := c.ledger.Verify(ctx, cli)
			if errors.Is(err, ledger.ErrLost) {
				c.t.Fatalf("%s: %v", m.Name, err)
			}
			return err
		})
	}
}

// awaitUDP waits until every member reaches all others over udp, which stock etcd cannot do.
func (c *testCluster) awaitUDP() {
	c.t.Helper()
	for _, m := range c.Members() {
		c.repeat(m.Name+" reaches its peers over udp", func(ctx context.Context) error {
			states, err := m.States(ctx)
			if err != nil || len(states) != 1 {
				return fmt.Errorf("found %d transports: %v", len(states), err)
			}

			peers := states[0].Peers
			otherRoute := slices.ContainsFunc(peers, func(p status.Peer) bool { return p.Route != "udp" })
			if otherRoute || len(peers) != len(c.Members())-1 {
				return fmt.Errorf("its peers are %+v", peers)
			}
			return nil
		})
	}
}
