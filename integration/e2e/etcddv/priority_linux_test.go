//go:build e2e

package etcddv

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/raftdv/status"
)

// The sockets lie below etcd's own wrappers, which can change with every release. A member logs a
// warning if it cannot reach one.
func TestPriorityReachesEveryPeerConnection(t *testing.T) {
	t.Parallel()

	for name, tls := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Args: []string{"--dv-priority=3"}, TLS: tls})
			c.awaitUDP()

			for _, m := range c.Members() {
				c.awaitBulkLinks(m)

				log, err := os.ReadFile(m.LogPath())
				c.check(err)
				if strings.Contains(string(log), "failed to set the priority") {
					t.Errorf("%s has connections without the priority:\n%s", m.Name, m.LogTail())
				}
			}
		})
	}
}

// awaitBulkLinks waits until m has a connection for snapshots to each peer.
func (c *testCluster) awaitBulkLinks(m *cluster.Member) {
	c.t.Helper()
	isBulkUp := func(l status.Link) bool { return l.Fabric == mesh.FabricBulk && l.Up }

	c.repeat(m.Name+" has bulk connections", func(ctx context.Context) error {
		states, err := m.States(ctx)
		if err != nil {
			return err
		}
		for _, p := range states[0].Peers {
			if !slices.ContainsFunc(p.Links, isBulkUp) {
				return fmt.Errorf("its links to %s are %+v", p.Member, p.Links)
			}
		}
		return nil
	})
}
