package transport

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// Running transports export their series in the default registry, and stopped transports leave none
// behind.
func TestMetricsAreExportedUntilStop(t *testing.T) {
	o := nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}}}
	var a, b *node
	t.Run("running", func(t *testing.T) {
		nodes := startNodes(t, o, o)
		a, b = nodes[0], nodes[1]
		onRoute(t, mesh.FabricStream, a, b)
		a.tr.Send([]*raftpb.Message{appendMsg(a.id, b.id, 7, "data")})
		b.tr.Send([]*raftpb.Message{acceptMsg(uint64(b.id), uint64(a.id), 5, 7)})
		for _, n := range nodes {
			n.raft.wait(t, "a message arrives", func() bool { return len(n.raft.got) > 0 })
		}
		for _, want := range []string{
			`raftdv_route{fabric="stream",local="1",peer="2"} 1`,
			`raftdv_route{fabric="rafthttp",local="1",peer="2"} 0`,
			`raftdv_peer_wire_version{local="1",peer="2"} 3`,
			`raftdv_messages_total{direction="sent",form="frame",local="1",peer="2",type="MsgApp"} 1`,
			`raftdv_messages_total{direction="received",form="frame",local="2",peer="1",type="MsgApp"} 1`,
			`raftdv_messages_total{direction="sent",form="row",local="2",peer="1",type="MsgAppResp"} 1`,
			`raftdv_messages_total{direction="received",form="row",local="1",peer="2",type="MsgAppResp"} 1`,
			`raftdv_frames_total{direction="received",fabric="stream",lane="append",local="2",peer="1"} 1`,
			`raftdv_link_up{fabric="stream",local="1",peer="2"} 1`,
			`raftdv_tickets_total{fabric="stream",lane="append",local="1",outcome="acked",peer="2"} 1`,
		} {
			poll.Until(t, want, func() bool { return strings.Contains(peertest.Scrape(t), want) })
		}
		a.dv.metrics.Sample(time.Now().Add(time.Hour))
		if want := fmt.Sprintf(`raftdv_rtt_seconds_count{fabric="stream",lane="append",local="%s",peer="%s"}`,
			a.id, b.id); !strings.Contains(peertest.Scrape(t), want) {
			t.Errorf("no round-trip time was sampled: %s", want)
		}
		a.tr.RemovePeer(b.id)
		peers := map[string]bool{} // whether each member has per-peer series
		for line := range strings.Lines(peertest.Scrape(t)) {
			for _, local := range []string{`local="1"`, `local="2"`} {
				peers[local] = peers[local] || strings.Contains(line, local) && strings.Contains(line, `peer="`)
			}
		}
		if peers[`local="1"`] || !peers[`local="2"`] {
			t.Errorf("members with per-peer series after RemovePeer = %v, want only member 2", peers)
		}
	})
	if text := peertest.Scrape(t); strings.Contains(text, "raftdv_route{") {
		t.Error("series of stopped transports are still exported")
	}
}
