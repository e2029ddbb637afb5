//go:build e2e

package multiraft

import (
	"net"
	"testing"

	"github.com/raftdv/dv/fabric/mesh"
)

func TestExitOfLeaderIsDetectedWithoutTimeoutOverUDP(t *testing.T) {
	listen := func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	checkFailoverAfterExit(t, newClusterOn(t, 3, listen, slowHeartbeats), mesh.FabricUDP)
}
