//go:build e2e

package transport

import (
	"bytes"
	"crypto/fips140"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/raftdv/status"
)

// This test reruns itself in a process with GODEBUG=fips140=only, where any unapproved algorithm
// fails or panics. It cannot use virtual time, because that mode draws entropy from the clock's jitter.
func TestFIPSOnlyModeUsesTCPInsteadOfUDP(t *testing.T) {
	const setting = "fips140=only"
	if !fips140.Enforced() {
		if os.Getenv("GODEBUG") == setting {
			t.Fatalf("GODEBUG=%s has no effect", setting)
		}
		t.Parallel()

		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
		cmd.Env = append(os.Environ(), "GODEBUG="+setting)
		if out, err := cmd.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name()+"/relay")) {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	for _, tls := range []transport.TLSInfo{{}, testTLS(t)} {
		t.Run(fmt.Sprintf("mixed cluster/tls=%v", !tls.Empty()), func(t *testing.T) { mixedFIPSCluster(t, tls) })
	}
	t.Run("shm", func(t *testing.T) {
		o := nodeOptions{config: withShm(t)}
		nodes := startNodes(t, o, o)
		onRoute(t, mesh.FabricShm, nodes...)
		exchange(t, nodes)
	})
	t.Run("claims", testAuditReportsLogMismatch)
	t.Run("relay", func(t *testing.T) { testRelayBypassesCut(t, false) })
	t.Run("relay with TLS", func(t *testing.T) { testRelayBypassesCut(t, true) })
}

// mixedFIPSCluster runs two members in FIPS 140-only mode and a third without enforcement.
func mixedFIPSCluster(t *testing.T, tls transport.TLSInfo) {
	o := nodeOptions{tls: tls, config: Config{Audit: true, Members: func() Members { return Members{Voters: []fabric.MemberID{1, 2, 3}} }}}
	nodes := append(startUnconnected(t, o, o), newNode(t, 3, o))
	fips140.WithoutEnforcement(func() { nodes[2].start(t, o) })
	t.Cleanup(nodes[2].stop)
	introduce(nodes)
	onRoute(t, mesh.FabricStream, nodes...)
	exchange(t, nodes)
	db := randomDB(1 << 20)
	for _, to := range nodes[1:] {
		wantEnd(t, sendSnap(nodes[0], uint64(to.id), 1, bytes.NewReader(db), len(db)), true)
		wantSaved(t, to, 1, db)
	}
	for i, n := range nodes {
		fabrics := n.dv.State().Fabrics
		state := fabrics[slices.IndexFunc(fabrics, func(f status.Fabric) bool { return f.Name == mesh.FabricUDP })]
		if enforced := i < 2; (state.Error == udp.ErrFIPS.Error()) != enforced {
			t.Errorf("member %s, FIPS 140-only mode %v: udp is %+v", n.id, enforced, state)
		}
	}
}
