//go:build e2e

package raftdv

import (
	"net"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
)

// The members use the default dialer and fabrics. Their election timeout is long, so that a busy
// machine causes no election.
func TestClusterFailsOverAndSendsSnapshotOnSockets(t *testing.T) {
	const tick = 100 * time.Millisecond
	secure := overTLS(mutualTLS())

	c := newCluster(t, Config{Audit: true, TickInterval: tick})
	c.electionTick = int(20 * time.Second / tick)
	c.listen = func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	c.connect = func(m *testMember, n *mesh.Config) {
		secure(m, n)
		n.Dial = nil

		// After a restart, the node listens by itself.
		if m.Node != nil {
			must(t, n.Listener.Close())
			n.Listener = nil
		}
	}
	c.start(3)

	c.members[1].stop()
	c.write(2, "after")
	checkRecoveryFromSnapshot(t, c)
}
