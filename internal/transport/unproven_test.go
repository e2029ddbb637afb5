package transport

import (
	"net/http"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestPostUnderTheReceiversIDIsRefused(t *testing.T) {
	virtual(t, func(t *testing.T) {
		a := startNodes(t, nodeOptions{}, nodeOptions{})[0]
		for _, c := range []struct {
			m        *raftpb.Message
			database string
		}{
			{m: appendMsg(a.id, a.id, 7, "x")},
			{m: proposalOf(raftpb.EntryNormal, []byte("x"))},
			{m: snapMsg(uint64(a.id), uint64(a.id), 7), database: "database"},
		} {
			if got := post(t, a, a.id, c.m, c.database); got != http.StatusConflict {
				t.Errorf("%v: status = %d, want 409", c.m.GetType(), got)
			}
		}

		if files, err := os.ReadDir(a.snapDir); err != nil || len(files) > 0 {
			t.Errorf("the snapshot directory holds %v (error %v), want nothing", files, err)
		}
	})
}

func TestUnprovenDialLeavesThePeersFeaturesUnchanged(t *testing.T) {
	for name, stock := range map[string]bool{"etcd-dv": false, "stock etcd": true} {
		runVirtual(t, name, func(t *testing.T) {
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
	virtual(t, func(t *testing.T) {
		var blocked atomic.Bool
		o := nodeOptions{wrap: withoutHandshakes(&blocked)}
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

func TestForwardedPostIsNotAttributedToTheMemberThatItNames(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const stranger = 9
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		a := nodes[0]
		named := a.dv.peer(nodes[1].id)

		empty := proposalOf(raftpb.EntryNormal, nil)
		empty.Entries = nil
		if got := post(t, a, stranger, empty, ""); got != http.StatusConflict {
			t.Errorf("empty proposal: status = %d, want 409", got)
		}
		if _, blamed := named.refusedAt.Get(); blamed {
			t.Error("the empty proposal was logged against the member that it names")
		}

		read := proposalOf(raftpb.EntryNormal, []byte("context"))
		read.Type = raftpb.MsgReadIndex.Enum()
		if got := post(t, a, stranger, read, ""); got != http.StatusNoContent {
			t.Errorf("read: status = %d, want 204", got)
		}
		if _, heard := named.rafthttp.lastMessage.Get(); heard {
			t.Error("the read counts as a sign of life of the member that it names")
		}
	})
}
