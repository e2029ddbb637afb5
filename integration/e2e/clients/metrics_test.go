//go:build e2e

package clients

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// countRequests returns how many requests of a type m has counted as successes, and how many as failures.
func (c *testCluster) countRequests(m *cluster.Member, typ string) (succeeded, failed int) {
	c.t.Helper()
	metrics := c.metrics(c.ctx, m)

	count := func(success bool) int {
		series := fmt.Sprintf(`etcd_server_request_duration_seconds_count{success="%t",type=%q} `, success, typ)
		_, rest, found := strings.Cut(metrics, series)
		if !found {
			return 0
		}

		value, _, _ := strings.Cut(rest, "\n")
		n, err := strconv.Atoi(value)
		c.check(err)
		return n
	}
	return count(true), count(false)
}

// Stock etcd counts a failure because raft's Propose blocks while there is no leader. The transport's
// Propose returns at once, and waits for a leader in the background.
func TestWritesWithoutQuorumCountAsFailures(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 2})
	leader, followers := c.roles()
	survivor := followers[0]
	cli := c.connected(survivor)

	writes := map[string]func(context.Context) error{
		"Put":         func(ctx context.Context) error { return errorOf(cli.Put(ctx, "k", "v")) },
		"DeleteRange": func(ctx context.Context) error { return errorOf(cli.Delete(ctx, "k")) },
		"LeaseGrant":  func(ctx context.Context) error { return errorOf(cli.Grant(ctx, longTTL)) },
	}
	for _, write := range writes {
		c.check(write(c.ctx))
	}
	leader.Kill()

	for typ, write := range writes {
		// A write is repeated, because it may expire before it reaches the member.
		var succeeded, failed int
		c.await("a second "+typ+" to be counted", func(ctx context.Context) bool {
			ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			defer cancel()
			if write(ctx) == nil {
				t.Fatalf("%s succeeded without a quorum", typ)
			}

			succeeded, failed = c.countRequests(survivor, typ)
			return succeeded+failed > 1
		})

		if succeeded != 1 {
			t.Errorf("%s: the metric has %d successes and %d failures, want 1 success", typ, succeeded, failed)
		}
	}
}
