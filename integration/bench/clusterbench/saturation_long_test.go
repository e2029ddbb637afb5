//go:build long

package clusterbench

import (
	"context"
	"flag"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

var saturation = flag.Duration("saturation", 10*time.Second, "how long each load of the saturation test runs")

const compactEvery = 2 * time.Second

// etcd removes old WAL files only every 30 s, so a long run with large values needs about 12 GB on two CPUs.
func TestSaturationChangesNeitherLeaderNorRoute(t *testing.T) {
	tests := []struct {
		name      string
		clients   int
		valueSize int
		args      []string
	}{
		{name: "small", clients: 64, valueSize: putBytes},
		{
			name: "large", clients: 16, valueSize: 1 << 20,
			// By default, each member would keep 5,000 of these entries in memory, and 10,000 in its WAL.
			args: []string{"--snapshot-count=100", "--snapshot-catchup-entries=200"},
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := openCostSystem(t, DV, append(tt.args, etcdArgs...)...)
			s.ledger.ValueSize = tt.valueSize

			if got := s.fabricNames(); got != "udp" {
				t.Fatalf("the members use %s, want udp", got)
			}

			saturate(t, s, tt.clients)
			if n := newChanges(t, s); n["terms"] > 0 || n["route_changes"] > 0 {
				t.Errorf("got %v, want no change; the leader's log ends with:\n%s", n, s.leader.LogTail())
			}

			logs, err := s.readLogs()
			if findings := cluster.Findings(logs); err != nil || len(findings) > 0 {
				t.Errorf("the logs report faulty members: %q, %v", findings, err)
			}
			if err := s.verify(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// This is the negative control of the saturation test.
func TestChangesOfLeaderAndRouteAreCounted(t *testing.T) {
	testenv.Require(t, testenv.Programs("nft")...)
	s := openCostSystem(t, DV)

	if err := s.cluster.MoveLeader(t.Context(), s.followers()[0]); err != nil {
		t.Fatal(err)
	}
	if newChanges(t, s)["terms"] == 0 {
		t.Error("a transfer of leadership was not counted")
	}

	const dropUDP = `nft 'add table inet t; add chain inet t c { type filter hook input priority 0; };` +
		` add rule inet t c meta l4proto udp drop'`
	if err := s.site.Namespaces.Run(t.Context(), 0, dropUDP); err != nil {
		t.Fatal(err)
	}
	if !poll.Within(poll.Timeout, func() bool { return newChanges(t, s)["route_changes"] > 0 }) {
		t.Error("the fallback from blocked UDP was not counted")
	}
}

// saturate writes through all members and compacts the history. Every request must succeed.
func saturate(t *testing.T, s *system, clients int) {
	kvs := s.kvs(s.cluster.Members())
	loop := load.Closed{Timeout: requestTimeout, Drain: true}
	loop.Until = func(r load.Result) bool {
		if r.Err != nil {
			t.Errorf("a put failed after %v: %v", r.Latency(), r.Err)
		}
		return r.Err != nil
	}
	for i := range clients {
		key := load.NewKey()
		var number uint64
		loop.Clients = append(loop.Clients, func(ctx context.Context) (uint64, error) {
			number++
			return load.Put(kvs[i%len(kvs)], s.ledger, key, number)(ctx)
		})
	}

	running := loop.Start(t.Context(), nil)
	end := time.Now().Add(*saturation)
	for time.Now().Before(end) && !t.Failed() {
		task.Sleep(t.Context(), compactEvery)
		if err := compact(t.Context(), kvs[0]); err != nil {
			t.Errorf("a compaction failed: %v", err)
		}
	}
	t.Log(running.Finish())
}

// compact discards all history. It writes first, because a revision can be compacted only once.
func compact(ctx context.Context, kv clientv3.KV) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	resp, err := kv.Put(ctx, "compacted", "")
	if err != nil {
		return err
	}
	_, err = kv.Compact(ctx, resp.Header.Revision)
	return err
}

// newChanges returns the numbers of new terms and of route changes since its last call.
func newChanges(t *testing.T, s *system) measure.Numbers {
	t.Helper()

	n := measure.Numbers{}
	if err := s.noteChanges(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	return n
}
