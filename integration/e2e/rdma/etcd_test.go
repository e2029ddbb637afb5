//go:build verbs

package rdma

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/status"
)

// binary is the path of the server, relative to the test's working directory.
const binary = "./etcd-dv-verbs"

// timers sets long timeouts, because the emulated CPU is slow, and makes snapshots frequent.
var timers = []string{"--heartbeat-interval=500", "--election-timeout=5000", "--snapshot-count=100", "--snapshot-catchup-entries=10"}

// onOwnDevice gives each member an RDMA device of its own.
func onOwnDevice(i int, _ string) (cluster.Placement, error) {
	return cluster.Placement{Command: []string{"env", fmt.Sprintf("ETCD_DV_RDMA=device=rxe%d", i+1)}}, nil
}

// A writeLog writes consecutively numbered keys and counts the acknowledged ones.
type writeLog struct {
	t   *testing.T
	cli *clientv3.Client
	n   int
}

// write retries until n more writes have been acknowledged.
func (b *writeLog) write(n int) {
	b.t.Helper()
	for until := b.n + n; b.n < until; {
		ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
		_, err := b.cli.Put(ctx, fmt.Sprintf("key-%05d", b.n), fmt.Sprint(b.n))
		cancel()
		if err != nil {
			b.t.Logf("write %d: %v; retrying", b.n, err)
			if b.t.Context().Err() != nil {
				b.t.FailNow()
			}
			continue
		}
		b.n++
	}
}

// verify reads all acknowledged writes back from one member.
func (b *writeLog) verify(m *cluster.Member) {
	b.t.Helper()
	cli, err := m.Client()
	if err != nil {
		b.t.Fatal(err)
	}
	defer cli.Close()
	ctx, cancel := context.WithTimeout(b.t.Context(), 2*time.Minute)
	defer cancel()
	got, err := cli.Get(ctx, "key-", clientv3.WithPrefix())
	if err != nil {
		b.t.Fatalf("%s: %v: %s", m.Name, err, m.LogTail())
	}
	if len(got.Kvs) != b.n {
		b.t.Errorf("%s has %d keys, %d writes were acknowledged", m.Name, len(got.Kvs), b.n)
	}
	for i, kv := range got.Kvs {
		if string(kv.Value) != fmt.Sprint(i) {
			b.t.Errorf("%s: %s is %q", m.Name, kv.Key, kv.Value)
		}
	}
}

// awaitFabric waits until member m reaches all of its peers over the named transport, such as verbs
// or stream.
func (b *writeLog) awaitFabric(m *cluster.Member, fabric string) {
	b.t.Helper()
	poll.NoError(b.t, m.Name+" uses "+fabric, func() error {
		states, err := m.States(b.t.Context())
		if err != nil || len(states) == 0 {
			return fmt.Errorf("the member is still starting: %v", err)
		}

		peers := states[0].Peers
		if len(peers) != 2 || slices.ContainsFunc(peers, func(p status.Peer) bool { return p.Route != fabric }) {
			return fmt.Errorf("its peers are %+v", peers)
		}
		return nil
	})
}

func run(t *testing.T, command string) {
	t.Helper()
	if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
}

// TestEtcd checks that etcd-dv loses no write over RDMA when the leader is killed and catches up
// from a snapshot, and when a network port or an RDMA device fails and recovers.
func TestEtcd(t *testing.T) {
	if _, err := os.Stat(binary); err != nil {
		t.Fatalf("%v: run this test with make test-rdma, which provides the binary", err)
	}
	c, err := cluster.New(t.Context(), cluster.Config{
		Binary: binary, Args: append(timers, "--dv-fabrics=verbs,stream"), StartTimeout: 5 * time.Minute,
		Placement: onOwnDevice,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	b := &writeLog{t: t, cli: cli}
	for _, m := range c.Members() {
		b.awaitFabric(m, mesh.FabricVerbs)
	}
	b.write(50)

	leader, err := c.Leader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	leader.Kill()
	begin := time.Now()
	b.write(1)
	t.Logf("%s was killed: the next write was acknowledged after %v", leader.Name, time.Since(begin))
	b.write(200) // enough that the old leader needs a snapshot
	if err := leader.Restart(t.Context()); err != nil {
		t.Fatalf("%v: %s", err, leader.LogTail())
	}
	b.awaitFabric(leader, mesh.FabricVerbs)
	b.verify(leader)

	for _, fault := range [][2]string{
		{"ip link set host1 down", "ip link set host1 up"},
		{"rdma link delete rxe1", "rdma link add rxe1 type rxe netdev host1"},
	} {
		run(t, fault[0])
		b.awaitFabric(c.Members()[0], mesh.FabricStream)
		b.write(20)
		run(t, fault[1])
		b.awaitFabric(c.Members()[0], mesh.FabricVerbs)
		b.write(20)
	}
	for _, m := range c.Members() {
		b.verify(m)
		if log, err := os.ReadFile(m.LogPath()); err != nil || strings.Contains(string(log), "panic") {
			t.Errorf("%s: %v: %s", m.Name, err, m.LogTail())
		}
	}
}
