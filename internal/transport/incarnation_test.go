package transport

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// A peer that is added again
// with the same URLs keeps its authentication tokens, and a peer with different URLs does not.
func TestReaddedPeerKeepsAuthTokensOnlyForSameURLs(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		a, b := nodes[0], nodes[1]
		onRoute(t, mesh.FabricStream, nodes...)
		shown := func() bool { return authenticated(a, b) && authenticated(b, a) }
		poll.Until(t, "both members are authenticated", shown)
		proof := b.dv.peer(1).links.Proof("")
		b.tr.RemovePeer(1)
		b.tr.AddPeer(1, []string{a.url})
		if p := b.dv.peer(1).links; !p.Restored() || !bytes.Equal(p.Proof(""), proof) {
			t.Error("the peer's tokens changed")
		}
		onRoute(t, mesh.FabricStream, nodes...)
		poll.Until(t, "both members are authenticated again", shown)

		b.tr.RemovePeer(1)
		b.tr.AddPeer(1, []string{"http://127.0.0.1:1"})
		if b.dv.peer(1).links.Proof("") != nil {
			t.Error("the peer kept its tokens although its URL changed")
		}
	})
}

func TestRemovedPeerHistoryIsBounded(t *testing.T) {
	var f removedPeers
	for id := range types.ID(3 * maxRemovedPeers) {
		f.remember(id)
		f.remember(id)
	}
	if len(f) != maxRemovedPeers || f[0] != 2*maxRemovedPeers {
		t.Errorf("%d removed peers are remembered, the oldest being %v; want only the newest maxRemovedPeers", len(f), f[0])
	}
}

// A process claims the highest possible incarnation number. When the member restarts with an
// ordinary, lower number, its peers must still accept its connections, its row and its
// forwarded proposals, and admit it to views.
func TestMaximumIncarnationNumberDoesNotLockOutRestartedMember(t *testing.T) {
	options := func(name string) nodeOptions {
		return nodeOptions{config: Config{
			Delivery:        DeliveryOrdered,
			ViewFile:        filepath.Join(t.TempDir(), name),
			Elections:       ElectionsOn,
			IncarnationFile: filepath.Join(t.TempDir(), "life"),
			Members:         func() Members { return Members{Voters: []fabric.MemberID{1, 2}, Epoch: 1} },
		}}
	}
	a, b := newNode(t, 1, nodeOptions{}), newNode(t, 2, nodeOptions{})
	a.start(t, options("a"))
	t.Cleanup(a.stop)
	o := options("b")
	if err := os.WriteFile(o.config.IncarnationFile, []byte(strconv.FormatUint(math.MaxUint64-1, 10)), 0o600); err != nil {
		t.Fatal(err)
	}
	b.start(t, o)
	a.tr.AddPeer(b.id, []string{b.url})
	b.tr.AddPeer(a.id, []string{a.url})
	speaks := func(b *node, index uint64, data string) {
		t.Helper()
		onRoute(t, mesh.FabricUDP, a, b)
		poll.Until(t, "both members are in the same view", func() bool {
			x, y := a.dv.State().Order, b.dv.State().Order
			return x.Member && y.Member && len(x.Members) == 2 && x.View == y.View
		})
		b.tr.Send([]*raftpb.Message{acceptMsg(2, 1, 5, index), proposalMsg(b, a, data)})
		a.raft.wait(t, "b's ack arrives in a row", func() bool {
			return a.raft.has(func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgAppResp && m.GetIndex() == index })
		})
		poll.Until(t, "b's proposal arrives", func() bool { return a.proposed()[data] == 1 })
	}
	if speaks(b, 10, "first"); b.dv.incarnation != math.MaxUint64 {
		t.Fatalf("incarnation = %d, want the maximum", b.dv.incarnation)
	}
	addr := b.listener.Addr().String()
	b.stop()
	again := newNode(t, 2, nodeOptions{})
	again.listener.Close()
	again.listen(t, addr, nodeOptions{})
	again.start(t, options("b again"))
	t.Cleanup(again.stop)
	again.tr.AddPeer(a.id, []string{a.url})
	speaks(again, 3, "second")
}

// Proposals with invented sender incarnations are ignored, and must not block those of the sender's
// real incarnation.
func TestForgedIncarnationNumbersDoNotBlockRealProposals(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		a, b := pairOn(t, mesh.FabricStream)
		receive := b.dv.decoderFor(a.id)
		for i := range uint64(8) {
			m := proposalMsg(a, b, "invented")
			f := fabric.Frame{
				Prefix: wire.AppendPrefix(wire.ProposalHeader{Sender: math.MaxUint64 - i, Number: math.MaxUint64}.Append(nil), m),
				Body:   wire.AppendBody(nil, m),
			}
			if _, err := receive(&f); err != nil {
				t.Error(err)
			}
		}
		a.tr.Send([]*raftpb.Message{proposalMsg(a, b, "real")})
		poll.Until(t, "the real proposal arrives", func() bool { return b.proposed()["real"] == 1 })
		if got := b.proposed(); len(got) != 1 {
			t.Errorf("raft received %v, want only the real proposal", got)
		}
	})
}
