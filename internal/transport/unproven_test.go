package transport

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

func TestUnprovenDialLeavesThePeersFeaturesUnchanged(t *testing.T) {
	for name, stock := range map[string]bool{"etcd-dv": false, "stock etcd": true} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{}, nodeOptions{stock: stock})
			a := nodes[0]
			p := a.dv.peer(nodes[1].id)
			poll.Until(t, "the peer is known", func() bool { return p.isStock() || p.links.Dialed() })
			want := p.process().Features

			nodes[1].stop()
			poll.Until(t, "a dial in the peer's name is accepted", func() bool {
				resp, _ := dialRaw(t, a, p.id, nil, func(hello map[string]any) { hello["features"] = featureStrict })
				return resp.StatusCode == http.StatusSwitchingProtocols
			})
			synctest.Wait()

			if got := p.process().Features; got != want || p.isStock() != stock {
				t.Errorf("features = %b and stock = %v, want %b and %v", got, p.isStock(), want, stock)
			}
		})
	}
}

// A member that cannot dial its peer, for example because DNS is down, never gets a proof from it.
func TestProposalsReachARestartedPeerThatCannotBeDialed(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var blocked atomic.Bool
		o := nodeOptions{wrap: peertest.WithoutHandshakes(&blocked)}
		nodes := startNodes(t, nodeOptions{}, o)
		onRoute(t, mesh.FabricStream, nodes...)
		a := nodes[0]
		b := nodes[1]

		blocked.Store(true)
		b = restart(t, b, o, a)
		poll.Until(t, "the new process has dialed", b.dv.peer(a.id).links.Dialed)
		synctest.Wait()

		a.tr.Send([]*raftpb.Message{proposalMsg(a, b, "write")})
		poll.Until(t, "the proposal has arrived", func() bool { return b.proposed()["write"] == 1 })
	})
}
