//go:build long

package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/hosts"
)

// buildARM64 builds etcd-dv for arm64 as a release does, and returns its path on this machine.
func buildARM64(t *testing.T) string {
	t.Helper()
	build(t, cluster.EtcdDV) // This creates the patched server.

	path := filepath.Join(t.TempDir(), "etcd-dv")
	cmd := exec.CommandContext(t.Context(),
		"go", "build", "-modfile=.build/go.mod", "-trimpath", "-ldflags=-w", "-o", path, "./cmd/etcd-dv")
	cmd.Dir = repository
	cmd.Env = append(os.Environ(), "GOWORK=off", "CGO_ENABLED=0", "GOARCH=arm64")
	_, err := hosts.Output(cmd)
	must(t, err)
	return path
}

// The emulator keeps this machine's memory order, so the test covers the formats of messages and files,
// but not the races that only an arm64 CPU shows.
func TestARM64MemberSharesMessagesAndDataWithNativeOnes(t *testing.T) {
	hosts.Require(t)
	binary := buildARM64(t)

	_, members := startStockEtcd(t)
	arm := members[0]
	arm.host.Copy(t, binary, "/opt/etcd-dv-arm64")
	for _, m := range members[1:] {
		restartAs(t, m, "/opt/bin/etcd-dv")
	}
	restartAs(t, arm, "/usr/bin/qemu-aarch64 /opt/etcd-dv-arm64")
	awaitRoute(t, members, "udp")
	put(t, members, "as-follower")

	// Each large value takes many datagrams.
	arm.await(t, "etcdctl --endpoints=10.0.0.11:2379,10.0.0.12:2379,10.0.0.13:2379 move-leader "+arm.id(t))
	for _, m := range members {
		m.run(t, "seq 20000 | etcdctl put large-"+m.name)
	}
	put(t, members, "as-leader")

	// A native binary recovers from the files that the crash leaves.
	arm.host.Run(t, "systemctl kill --signal=KILL etcd")
	put(t, members[1:], "after-crash")
	restartAs(t, arm, "/opt/bin/etcd-dv")
	wantKeys(t, members, "as-follower", "as-leader", "after-crash")

	hashes := arm.run(t, "etcdctl endpoint hashkv --cluster | cut -d, -f2 | sort -u")
	if len(strings.Fields(hashes)) != 1 {
		t.Errorf("the members' databases have these hashes, want one:\n%s", hashes)
	}
}
