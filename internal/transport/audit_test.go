package transport

import (
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/raftdv/status"
)

// When a follower's log differs from the entries that the leader has signed, the follower reports
// the mismatch in its State, events and metrics.
func TestAuditReportsLogMismatch(t *testing.T) { peertest.Virtual(t, testAuditReportsLogMismatch) }

func testAuditReportsLogMismatch(t *testing.T) {
	o := nodeOptions{config: Config{Audit: true, Members: func() Members { return Members{Voters: []fabric.MemberID{1, 2}} }}}
	nodes, index := startNodes(t, o, o), uint64(0)
	poll.Until(t, "the follower suspects its leader", func() bool {
		index++
		nodes[0].tr.Send([]*raftpb.Message{
			{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(2))},
		})
		for i, n := range nodes {
			n.dv.Stored(&raft.Ready{Entries: []*raftpb.Entry{{Term: new(uint64(2)), Index: new(index), Data: []byte{byte(i)}}}})
		}
		events, _, _ := nodes[1].dv.EventsAfter(0)
		return slices.ContainsFunc(nodes[1].dv.State().Audit.Reports, func(r status.AuditReport) bool {
			return r.Member == 1 && audit.Verdict(r.Verdict) == audit.Mismatch &&
				slices.ContainsFunc(events, func(e status.Event) bool { return e.String() == r.String() })
		})
	})
	families, err := prometheus.DefaultGatherer.Gather()
	sums := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			sums[f.GetName()] += m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	if exposed, shown := sums["raftdv_audit_exposed"]; err != nil || !shown || exposed != 0 || sums["raftdv_audit_suspicions_total"] == 0 {
		t.Errorf("metrics = %v, %v, want a suspicion and no exposed member", sums, err)
	}
}
