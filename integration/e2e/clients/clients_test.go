//go:build e2e

package clients

import (
	"context"
	"errors"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

var binary = flag.String("etcd", "", "the etcd or etcd-dv to test (default: etcd-dv, built from this module)")

const (
	size = 3
	// testTimeout bounds a test, not counting the build.
	testTimeout = 2 * time.Minute
)

// A testCluster is a cluster and the test that it belongs to.
type testCluster struct {
	*cluster.Cluster
	t   *testing.T
	ctx context.Context
	net *netns.Emulated // nil on loopback
}

// start starts a cluster. Its members run on loopback unless cfg specifies another network.
func start(t *testing.T, cfg cluster.Config) *testCluster {
	t.Helper()
	var err error
	if cfg.Binary = *binary; cfg.Binary == "" {
		if cfg.Binary, err = cluster.Build(t.Context(), cluster.EtcdDV); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	c, err := cluster.New(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return &testCluster{Cluster: c, t: t, ctx: ctx}
}

// startEmulated starts a cluster with the given round-trip time between members. Clients reach
// every member without delay, even if it is cut off from the others.
func startEmulated(t *testing.T, roundTrip time.Duration, args ...string) *testCluster {
	t.Helper()
	return startEmulatedWith(t, roundTrip, cluster.Config{Size: size, Args: args})
}

// startEmulatedWith is like startEmulated, and takes a configuration whose Size is set.
func startEmulatedWith(t *testing.T, roundTrip time.Duration, cfg cluster.Config) *testCluster {
	t.Helper()
	testenv.Require(t, testenv.TUN()...)
	n, err := netns.NewEmulated(t.Context(), cfg.Size)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	n.Set(netns.Shape{Delay: roundTrip / 2})
	cfg.Placement = n.Placement
	c := start(t, cfg)
	c.net = n
	return c
}

// placeBehind returns a member setup function that routes each member's fsync calls through disk,
// so that the test can delay or block them.
func placeBehind(disk *fault.SyncGate) func(int, string) (cluster.Placement, error) {
	return func(int, string) (cluster.Placement, error) {
		return cluster.Placement{Prepare: func() error {
			return errors.Join(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), disk.Intercept())
		}}, nil
	}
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

// roles returns the leader and the followers.
func (c *testCluster) roles() (leader *cluster.Member, followers []*cluster.Member) {
	c.t.Helper()
	leader, err := c.Leader(c.ctx)
	c.check(err)
	return leader, slices.DeleteFunc(c.Members(), func(m *cluster.Member) bool { return m == leader })
}

// isolate cuts a member off from the other members, or reconnects it without delay.
func (c *testCluster) isolate(m *cluster.Member, cut bool) {
	var shape netns.Shape
	if cut {
		shape.Loss = 100
	}
	c.net.Set(shape, netns.Around(slices.Index(c.Members(), m), size)...)
}

// countInLog returns how often text occurs in the member's log.
func (c *testCluster) countInLog(m *cluster.Member, text string) int {
	c.t.Helper()
	log, err := os.ReadFile(m.LogPath())
	c.check(err)
	return strings.Count(string(log), text)
}

// await polls until done returns true. Each call has a short deadline of its own.
func (c *testCluster) await(what string, done func(ctx context.Context) bool) {
	c.t.Helper()
	succeeded := poll.Within(testTimeout, func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		return done(ctx)
	})
	if !succeeded {
		c.t.Fatalf("timed out waiting for %s", what)
	}
}

// awaitFastElections waits until all members have run long enough for etcd-dv's failure detector to
// be active, so that an unresponsive leader is replaced quickly.
func (c *testCluster) awaitFastElections() {
	c.t.Helper()
	const warmUp = 3500 * time.Millisecond
	for _, m := range c.Members() {
		c.await("the warm-up of "+m.Name, func(ctx context.Context) bool {
			states, err := m.States(ctx)
			return err == nil && (len(states) == 0 || time.Since(states[0].Started) > warmUp)
		})
	}
}

// awaitSuccessor waits until a follower reports a leader other than old.
func (c *testCluster) awaitSuccessor(follower *cluster.Member, old uint64) {
	c.t.Helper()
	cli := c.client(follower)
	c.await("a new leader", func(ctx context.Context) bool {
		s, err := cli.Status(ctx, cli.Endpoints()[0])
		return err == nil && s.Leader != 0 && s.Leader != old
	})
}

// The test writes through one follower and reads from the other. If the second follower lagged by a
// round trip, a client that switched to it could get an invalid-token or future-revision error.
func TestFollowersApplyAWriteAtTheSameTime(t *testing.T) {
	const roundTrip, writes = 200 * time.Millisecond, 7
	for name, args := range map[string][]string{
		"default":              nil,
		"early answers":        {earlyAnswersFlag},
		"without early commit": {"--dv-disable=early-commit"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startEmulated(t, roundTrip, args...)
			_, followers := c.roles()
			writer, reader := c.client(followers[0]), c.client(followers[1])
			var took, lag []time.Duration
			for range writes {
				begin := time.Now()
				put, err := writer.Put(c.ctx, "k", "v")
				c.check(err)
				acked := time.Now()
				c.await("the write at the other follower", func(ctx context.Context) bool {
					_, err := reader.Get(ctx, "k", clientv3.WithSerializable(), clientv3.WithRev(put.Header.Revision))
					return err == nil
				})
				took, lag = append(took, acked.Sub(begin)), append(lag, time.Since(acked))
			}
			if slices.Sort(lag); lag[writes/2] > roundTrip/2 {
				t.Errorf("the write became visible at the other follower only after %v, want a median under half a round trip", lag)
			}
			if early := slices.Min(took) < 2*roundTrip; early != slices.Contains(args, earlyAnswersFlag) {
				t.Errorf(
					"writes took %v with a round-trip time of %v; want less than two round trips if and only if early answers are on",
					took,
					roundTrip,
				)
			}
		})
	}
}

func TestMemberWithDVModeOffServesOnlyStockEndpoints(t *testing.T) {
	t.Parallel()
	m := start(t, cluster.Config{Size: 1, Args: []string{"--dv-mode=off"}}).Members()[0]
	if states, err := m.States(t.Context()); err != nil || states != nil {
		t.Errorf("States() = %v, %v, want nil because --dv-mode=off disables the status endpoint", states, err)
	}
}
