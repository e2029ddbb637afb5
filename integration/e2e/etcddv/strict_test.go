//go:build e2e

package etcddv

import (
	"context"
	"os"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// This follows the procedures in docs/design/integrity.md. In the end, stock etcd replays logs that contain
// receipts.
func TestClusterEntersAndLeavesStrictModeOneMemberAtATime(t *testing.T) {
	t.Parallel()
	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 3, PeerTLS: true})

	restart := func(m *cluster.Member) {
		m.Stop()
		c.check(m.Restart(t.Context()))
		c.write(3, c.Members()...)
	}

	c.SetArgs([]string{"--dv-audit=strict"})
	for _, m := range c.Members() {
		restart(m)
	}
	for _, m := range c.Members() {
		c.repeat(m.Name+" leads", func(ctx context.Context) error { return c.MoveLeader(ctx, m) })
		c.write(3, m)

		states, err := m.States(t.Context())
		c.check(err)
		if !states[0].Audit.Strict {
			t.Errorf("%s is not in strict mode", m.Name)
		}
	}

	c.SetArgs(nil)
	for _, m := range c.Members() {
		restart(m)
	}
	for _, m := range c.Members() {
		log, err := os.ReadFile(m.LogPath())
		c.check(err)
		if findings := cluster.Findings(log); len(findings) > 0 {
			t.Errorf("%s has reported an honest member: %q", m.Name, findings)
		}
	}

	stock := c.Members()[0]
	stock.SetBinary(binary(t, cluster.Etcd))
	restart(stock)
	c.verify()
}
