//go:build long

package scenario

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/etcd/environ"
	"github.com/raftdv/dv/raftdv/etcdhook"
	"github.com/raftdv/dv/raftdv/status"
)

var fromBinary = flag.String("from", "", "absolute path of an older etcd-dv that TestRollingSwap uses in place of stock etcd")

// The members are restarted one at a time from stock etcd to etcd-dv and back. No acknowledged
// write may be lost, the history must be linearizable, and the cluster must keep working throughout
// (invariants T1 and T2).
func TestRollingSwapBetweenStockEtcdAndEtcdDVLosesNoWrite(t *testing.T) {
	dv, old := build(t, cluster.EtcdDV), *fromBinary
	if old == "" {
		old = build(t, cluster.Etcd)
	}
	for _, name := range []string{"plaintext", "tls"} {
		t.Run(name, func(t *testing.T) {
			s := startLoaded(t, cluster.Config{Binary: old, TLS: name == "tls", Env: transportEnv()}, clusterSize, 3*time.Second)
			s.step("start", func(context.Context) error { return nil })
			checkRoutes(t, s.swapAll(old, dv))
			if ops := s.finish(); !t.Failed() {
				s.checkPlantedAnomalies(ops)
			}
		})
	}
}

// swapAll restarts all members with the binary dv and then with the binary old, using clean
// shutdowns. It then restarts them with dv again using SIGKILL, and also kills the leader after
// each of these restarts. It returns the transports that members use to reach their peers after
// each step.
func (s *loadedCluster) swapAll(old, dv string) (routes []routeCounts) {
	s.Helper()
	restart := func(m *cluster.Member, signal, binary string) {
		s.Helper()
		version := map[string]string{old: "the old binary", dv: "etcd-dv"}[binary]
		s.step(fmt.Sprintf("%s: %s, restart with %s", m.Name, signal, version), func(ctx context.Context) error {
			if signal == "SIGKILL" {
				m.Kill()
			} else {
				m.Stop()
			}
			m.SetBinary(binary)
			return m.Restart(ctx)
		})
		routes = append(routes, s.routes(dv))
	}
	for _, binary := range []string{dv, old} {
		for _, m := range s.cluster.Members() {
			restart(m, "SIGTERM", binary)
		}
	}
	for _, m := range s.cluster.Members() {
		restart(m, "SIGKILL", dv)
		ctx, cancel := context.WithTimeout(s.Context(), stepTimeout)
		leader, _ := s.roles(ctx)
		cancel()
		restart(leader, "SIGKILL", leader.Binary())
	}
	return routes
}

// transportEnv returns the transport's environment variables of this process, so that they reach the members.
func transportEnv() map[string]string {
	env := map[string]string{}
	for _, kv := range os.Environ() {
		if name, value, _ := strings.Cut(kv, "="); strings.HasPrefix(name, environ.Prefix) {
			env[name] = value
		}
	}
	return env
}

// checkRoutes verifies that members actually used this project's transport (a fabric) rather than
// only rafthttp. In the end every member must reach every peer over a fabric. A stock member must
// never be reached over one, and an older etcd-dv must have been at least once.
func checkRoutes(t *testing.T, routes []routeCounts) {
	t.Helper()
	if os.Getenv(environ.ForFlag("dv-mode")) == string(etcdhook.ModeOff) {
		t.Log("the raftdv transport is disabled, so its use between members is not checked")
		return
	}
	switch i := slices.IndexFunc(routes, func(r routeCounts) bool { return r.FabricToOld > 0 }); {
	case *fromBinary == "" && i >= 0:
		t.Errorf("after step %d, %d connections to stock etcd members use the raftdv transport, want none", i+1, routes[i].FabricToOld)
	case *fromBinary != "" && i < 0:
		t.Errorf("no connection to a member running %s used the raftdv transport", *fromBinary)
	}
	if last := routes[len(routes)-1]; last.Fabric != allRoutes {
		t.Errorf("after the last step, %d peer connections use the raftdv transport, want %d: %+v", last.Fabric, allRoutes, last)
	}
}

// allRoutes is the number of ordered pairs of members.
const allRoutes = clusterSize * (clusterSize - 1)

// routeCounts counts how the members that run the current etcd-dv reach their peers: over a fabric
// (this project's transport) or over rafthttp.
type routeCounts struct {
	// These count the connections to peers that run the current etcd-dv.
	Fabric, Rafthttp int
	// These count the connections to peers that run the old binary.
	FabricToOld, RafthttpToOld int
}

// routes counts, over all members that run the binary dv, the peers that they reach over the raftdv
// transport and over rafthttp.
func (s *loadedCluster) routes(dv string) routeCounts {
	s.Helper()
	var states []status.Member
	for _, m := range s.cluster.Members() {
		if m.Binary() != dv {
			continue
		}
		own, err := m.States(s.Context())
		if err != nil || len(own) == 0 {
			s.Fatalf("%s runs etcd-dv but reports no transport: %v", m.Name, err)
		}
		states = append(states, own...)
	}
	return countRoutes(states)
}

func countRoutes(states []status.Member) (r routeCounts) {
	for _, state := range states {
		for _, peer := range state.Peers {
			current := slices.ContainsFunc(states, func(s status.Member) bool { return s.Member == peer.Member })
			switch onFabric := peer.Route != "rafthttp"; {
			case current && onFabric:
				r.Fabric++
			case current:
				r.Rafthttp++
			case onFabric:
				r.FabricToOld++
			default:
				r.RafthttpToOld++
			}
		}
	}
	return r
}

func TestCountRoutesClassifiesPeersByTransportAndBinary(t *testing.T) {
	const old = 0xd // This member runs the old binary, so it reports no state.
	peer := func(id fabric.MemberID, route string) status.Peer { return status.Peer{Member: id, Route: route} }
	got := countRoutes([]status.Member{
		{Member: 0xa, Peers: []status.Peer{peer(0xb, "udp"), peer(0xc, "rafthttp"), peer(old, "rafthttp")}},
		{Member: 0xb, Peers: []status.Peer{peer(0xa, "stream"), peer(old, "udp")}},
		{Member: 0xc},
	})
	if want := (routeCounts{Fabric: 2, Rafthttp: 1, FabricToOld: 1, RafthttpToOld: 1}); got != want {
		t.Errorf("countRoutes() = %+v, want %+v", got, want)
	}
}

// checkPlantedAnomalies is the negative control. It plants one anomaly at a time in a valid history, and requires
// that exactly the expected checkers reject the result.
func (s *loadedCluster) checkPlantedAnomalies(ops []*history.Op) {
	s.Helper()
	for _, c := range []struct {
		name  string
		plant func([]*history.Op) []*history.Op
		want  []string
	}{
		{"lost write", plantLostWrite, []string{"revisions", "txn", workload.ChangeLog}},
		{"lost last write", plantLostLastWrite, []string{workload.ChangeLog}},
		{"stale read", plantStaleRead, []string{"revisions", "txn"}},
	} {
		planted := c.plant(slices.Clone(ops))
		if planted == nil {
			s.Fatalf("cannot inject the anomaly %q: the history has no suitable operation", c.name)
		}
		var got []string
		for _, r := range s.check(planted) {
			if r.Verdict == workload.Invalid {
				got = append(got, r.Checker)
			}
		}
		if !slices.Equal(got, c.want) {
			s.Errorf("%s: rejected by the checkers %v, want %v", c.name, got, c.want)
		}
	}
}

// plantedValue is larger than any value that the clients write.
const plantedValue = 1 << 30

func isTxnWrite(op *history.Op) bool {
	return op.Workload == "txn" && op.Type == history.OK && op.Value.Wrote
}

// plantLostWrite inserts an acknowledged write into the middle of the history. No member has
// applied that write.
func plantLostWrite(ops []*history.Op) []*history.Op {
	for i := len(ops) / 2; i < len(ops); i++ {
		if isTxnWrite(ops[i]) {
			lost := *ops[i]
			lost.Value.If, lost.Value.Steps = nil, []history.Step{{Put: plantedValue}}
			return slices.Insert(ops, i, &lost)
		}
	}
	return nil
}

// plantLostLastWrite appends an acknowledged write that no member has applied. The history remains
// linearizable.
func plantLostLastWrite(ops []*history.Op) []*history.Op {
	lost := history.Op{Type: history.OK, Workload: "register", F: "write", Value: history.Value{Key: 1, Value: plantedValue, Wrote: true}}
	for _, op := range ops {
		lost.Begin = max(lost.Begin, op.End+1)
		lost.Value.Revision = max(lost.Value.Revision, op.Value.Revision+1)
	}
	lost.End = lost.Begin + 1
	return append(ops, &lost)
}

// plantStaleRead makes a read return the result of an earlier read, although a write to the same keys was acknowledged
// between the two.
func plantStaleRead(ops []*history.Op) []*history.Op {
	var earlier, write *history.Op
	for i := len(ops) / 2; i < len(ops); i++ {
		op := ops[i]
		isRead := op.Workload == "txn" && op.Type == history.OK && op.F == "read"
		switch {
		case isRead && (earlier == nil || earlier.Value.Key != op.Value.Key):
			earlier, write = op, nil
		case isRead && write != nil && write.End < op.Begin:
			stale := *op
			stale.Value = earlier.Value
			ops[i] = &stale
			return ops
		case isTxnWrite(op) && earlier != nil && earlier.Value.Key == op.Value.Key && earlier.End < op.Begin:
			write = op
		}
	}
	return nil
}
