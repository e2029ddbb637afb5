package transport

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// testTLS returns settings like those of etcd's --peer-auto-tls, which encrypts connections but
// verifies no certificates.
func testTLS(t testing.TB) transport.TLSInfo {
	t.Helper()
	files := testcert.NewAuthority("peers").Files(t, "127.0.0.1", "localhost")
	return transport.TLSInfo{CertFile: files.CertFile, KeyFile: files.KeyFile, InsecureSkipVerify: true}
}

// Messages arrive unchanged over every fabric, with and without peer TLS.
func TestMessagesArriveOverEveryFabric(t *testing.T) {
	tls := testTLS(t)
	for _, c := range []struct {
		name, route string
		o           nodeOptions
	}{
		{"udp", mesh.FabricUDP, nodeOptions{}},
		{"udp under TLS", mesh.FabricUDP, nodeOptions{tls: tls}},
		{"shm", mesh.FabricShm, nodeOptions{config: withShm(t)}},
		{"shm under TLS", mesh.FabricShm, nodeOptions{config: withShm(t), tls: tls}},
		{"stream", mesh.FabricStream, nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}}}},
		{
			"stream under TLS",
			mesh.FabricStream,
			nodeOptions{tls: tls, config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}}},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			nodes := startNodes(t, c.o, c.o, c.o)
			onRoute(t, c.route, nodes...)
			exchange(t, nodes)
		})
	}
	t.Run("unix", func(t *testing.T) {
		t.Chdir(t.TempDir()) // etcd names Unix sockets like hosts, relative to the working directory.
		o := func(i int) nodeOptions { return nodeOptions{unix: fmt.Sprintf("localhost:%d", i)} }
		nodes := startNodes(t, o(1), o(2))
		onRoute(t, mesh.FabricStream, nodes...)
		exchange(t, nodes)
	})
}

// exchange sends appends and heartbeats between all members and waits for them to arrive.
func exchange(t *testing.T, nodes []*node) {
	t.Helper()
	const count = 50
	for _, n := range nodes {
		var msgs []*raftpb.Message
		for i := range count {
			entries := appendMsg(n.id, 0, uint64(i+1), strings.Repeat("x", i*100)).Entries
			for _, to := range nodes {
				if to == n {
					continue
				}
				m := appendMsg(n.id, to.id, uint64(i+1), "")
				m.Entries = entries // Raft also shares entries between messages.
				m.Term = new(termLedBy(n.id, 0))
				msgs = append(msgs, m, beatMsg(n.id, to.id, termLedBy(n.id, i)))
			}
		}
		n.tr.Send(msgs)
		for _, want := range msgs {
			arrives(t, n, nodes[want.GetTo()-1], want)
		}
	}
}

// arrives waits for a message to arrive. Like raft, it resends the message when a loss is reported.
// A loss without a report fails the test.
func arrives(t *testing.T, from, to *node, want *raftpb.Message) {
	t.Helper()
	reported := 0
	poll.Until(t, fmt.Sprintf("member %s has received %v of term %d from %s", to.id, want.GetType(), want.GetTerm(), from.id), func() bool {
		to.raft.mu.Lock()
		here := to.raft.has(func(m *raftpb.Message) bool {
			// Comparing whole messages is slow, so rule out most of them first.
			return m.GetIndex() == want.GetIndex() && m.GetTerm() == want.GetTerm() && proto.Equal(m, want)
		})
		to.raft.mu.Unlock()
		from.raft.mu.Lock()
		again := from.raft.unreachable[uint64(to.id)] > reported
		reported = from.raft.unreachable[uint64(to.id)]
		from.raft.mu.Unlock()
		if !here && again {
			from.tr.Send([]*raftpb.Message{want})
		}
		return here
	})
}

// A follower's append responses are sent as part of its row, and must reach
// the leader's raft as ordinary messages.
func TestAcksSentAsStateUpdatesReachLeaderAsRaftMessages(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		leader, follower := nodes[0], nodes[1]
		ack := &raftpb.Message{
			Type:  raftpb.MsgAppResp.Enum(),
			From:  new(uint64(follower.id)),
			To:    new(uint64(leader.id)),
			Term:  new(uint64(3)),
			Index: new(uint64(9)),
		}
		for range 3 { // Identical acks must all arrive, because a repeated ack takes raft out of the probe state.
			before := 0
			leader.raft.wait(t, "", func() bool { before = len(leader.raft.got); return true })
			follower.tr.Send([]*raftpb.Message{proto.Clone(ack).(*raftpb.Message)})
			leader.raft.wait(t, "the ack arrives", func() bool {
				return len(leader.raft.got) > before && proto.Equal(leader.raft.got[len(leader.raft.got)-1], ack)
			})
		}
		if got := nodes[2].raft; got.has(func(*raftpb.Message) bool { return true }) {
			t.Error("a row produced a message at a member that it was not addressed to")
		}
	})
}

// A message whose From field names another member is rejected, unless it is a forwarded message.
func TestForgedSenderIsRejected(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		forged := beatMsg(77, 2, 4)
		nodes[0].tr.Send([]*raftpb.Message{forged})
		honest := beatMsg(1, 2, 5)
		nodes[0].tr.Send([]*raftpb.Message{honest})
		nodes[1].raft.wait(t, "the honest message arrives", func() bool {
			return nodes[1].raft.has(func(m *raftpb.Message) bool { return proto.Equal(m, honest) })
		})
		nodes[1].raft.mu.Lock()
		defer nodes[1].raft.mu.Unlock()
		if nodes[1].raft.has(func(m *raftpb.Message) bool { return m.GetFrom() == 77 }) {
			t.Error("a forged message reached raft")
		}
	})
}

// A peer that runs unmodified etcd is reached over rafthttp in both directions. Once it restarts
// with this transport, it is reached over a fabric.
func TestPeerLeavesRafthttpAfterUpgradeFromUnmodifiedEtcd(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{stock: true})
		a, b := nodes[0], nodes[1]
		poll.Until(t, "both members are active", func() bool {
			return a.tr.ActivePeers() == 1 && b.tr.ActivePeers() == 1
		})
		poll.Until(t, "a knows that b runs stock etcd", a.dv.peer(b.id).isStock)
		exchange(t, nodes)
		if got := a.dv.peer(b.id).routeName(); got != metrics.Rafthttp {
			t.Errorf("route to a stock peer = %s, want rafthttp", got)
		}
		b2 := restart(t, b, nodeOptions{}, a)
		onRoute(t, mesh.FabricStream, a, b2)
		exchange(t, []*node{a, b2})
	})
}

func TestPauseAndCutPeerDropMessages(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		a, b, c := nodes[0], nodes[1], nodes[2]
		a.dv.CutPeer(b.id)
		a.tr.Send([]*raftpb.Message{beatMsg(1, 2, 1), beatMsg(1, 3, 1)})
		c.raft.wait(t, "the other peer receives its message", func() bool { return len(c.raft.got) == 1 })
		b.tr.Send([]*raftpb.Message{beatMsg(2, 1, 1)})
		a.dv.MendPeer(b.id)
		a.tr.Send([]*raftpb.Message{beatMsg(1, 2, 2)})
		b.raft.wait(t, "the peer receives a message after MendPeer", func() bool { return len(b.raft.got) > 0 })
		b.raft.mu.Lock()
		if b.raft.got[0].GetTerm() != 2 {
			t.Errorf("a message was delivered despite CutPeer: %v", b.raft.got[0])
		}
		b.raft.mu.Unlock()
		a.dv.Pause()
		a.tr.Send([]*raftpb.Message{beatMsg(1, 2, 3), beatMsg(1, 3, 3)})
		a.dv.Resume()
		a.tr.Send([]*raftpb.Message{beatMsg(1, 2, 4), beatMsg(1, 3, 4)})
		for _, n := range nodes[1:] {
			n.raft.wait(t, "resumed", func() bool { return n.raft.has(func(m *raftpb.Message) bool { return m.GetTerm() == 4 }) })
			n.raft.mu.Lock()
			if n.raft.has(func(m *raftpb.Message) bool { return m.GetTerm() == 3 }) {
				t.Errorf("a message was delivered despite Pause")
			}
			n.raft.mu.Unlock()
		}
	})
}

// A proposal that blocks in raft must not delay other messages.
func TestBlockedProposalDoesNotDelayHeartbeats(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		nodes[1].raft.update(func() {
			nodes[1].raft.process = func(ctx context.Context, m *raftpb.Message) error {
				if m.GetType() == raftpb.MsgProp {
					<-ctx.Done()
					return ctx.Err()
				}
				return nil
			}
		})
		prop := &raftpb.Message{
			Type:    raftpb.MsgProp.Enum(),
			From:    new(uint64(1)),
			To:      new(uint64(2)),
			Entries: []*raftpb.Entry{{Data: []byte("x")}},
		}
		nodes[0].tr.Send([]*raftpb.Message{prop, prop, beatMsg(1, 2, 7)})
		nodes[1].raft.wait(t, "the heartbeat overtakes the proposal", func() bool {
			return nodes[1].raft.has(func(m *raftpb.Message) bool { return m.GetTerm() == 7 })
		})
	})
}

// A stopped peer becomes inactive, and messages to it are reported as unreachable.
func TestStoppedPeerIsReportedUnreachable(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		poll.Until(t, "active", func() bool { return !a.tr.ActiveSince(b.id).IsZero() })
		b.stop()
		poll.Until(t, "inactive", func() bool { return a.tr.ActiveSince(b.id).IsZero() })
		a.raft.mu.Lock()
		before := a.raft.unreachable[uint64(b.id)]
		a.raft.mu.Unlock()
		poll.Until(t, "a lost message is reported", func() bool {
			a.tr.Send([]*raftpb.Message{beatMsg(1, 2, 1)})
			a.raft.mu.Lock()
			defer a.raft.mu.Unlock()
			return a.raft.unreachable[uint64(b.id)] > before
		})
	})
}

func TestRemovedMemberReceivesError(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		nodes[0].raft.update(func() { nodes[0].raft.removed[2] = true })
		nodes[0].tr.RemovePeer(2)
		select {
		case err := <-nodes[1].errorC:
			if !strings.Contains(err.Error(), "removed") {
				t.Errorf("ErrorC received %v, want ErrRemoved", err)
			}
		case <-time.After(poll.Timeout):
			t.Fatal("ErrorC received no error")
		}
	})
}

func TestRequireFabricNeverFallsBackToRafthttp(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{config: Config{RequireFabric: true}}, nodeOptions{stock: true})
		a, b := nodes[0], nodes[1]
		poll.Until(t, "a message to a stock peer is reported unreachable", func() bool {
			a.tr.Send([]*raftpb.Message{beatMsg(1, 2, 1)})
			a.raft.mu.Lock()
			defer a.raft.mu.Unlock()
			return a.raft.unreachable[2] > 0
		})
		b.raft.mu.Lock()
		defer b.raft.mu.Unlock()
		if len(b.raft.got) > 0 {
			t.Error("a message was sent over rafthttp")
		}
	})
}

func TestMessagesToUnknownOrZeroMemberIDAreDropped(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		nodes[0].tr.Send([]*raftpb.Message{beatMsg(1, 0, 1), beatMsg(1, 99, 1)})
		nodes[0].tr.RemovePeer(98)
		nodes[0].tr.UpdatePeer(98, []string{"http://127.0.0.1:1"})
		if since := nodes[0].tr.ActiveSince(types.ID(99)); !since.IsZero() {
			t.Errorf("an unknown member is active since %v", since)
		}
	})
}

// A fabric that cannot reach a peer is skipped, and the state shows the reason.
func TestUnreachableFabricIsSkipped(t *testing.T) {
	t.Parallel()

	dead := func(port int) nodeOptions {
		return nodeOptions{config: Config{Network: mesh.Config{AdvertiseUDP: fmt.Sprintf("127.0.0.1:%d", port)}}}
	}
	nodes := startNodes(t, dead(1), dead(2))
	onRoute(t, mesh.FabricStream, nodes...)
	exchange(t, nodes)
	poll.Until(t, "the reason is shown", func() bool {
		for _, l := range nodes[0].dv.State().Peers[0].Links {
			if l.Fabric == mesh.FabricUDP && !l.Up && l.DownReason != "" {
				return true
			}
		}
		return false
	})
}

// A burst of losses results in few ReportUnreachable calls, but in at least one.
func TestLossesAreReportedOncePerBurst(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := newNode(t, 1, nodeOptions{})
		n.start(t, nodeOptions{config: Config{RequireFabric: true}})
		t.Cleanup(n.stop)
		n.tr.AddPeer(2, []string{"http://127.0.0.1:1"})
		const burst = 1000
		for i := range burst {
			n.tr.Send([]*raftpb.Message{beatMsg(1, 2, uint64(i+1))})
		}
		n.raft.wait(t, "a loss is reported", func() bool { return n.raft.unreachable[2] > 0 })
		n.raft.mu.Lock()
		defer n.raft.mu.Unlock()
		if got := n.raft.unreachable[2]; got > burst/10 {
			t.Errorf("%d reports for a burst of %d losses, want at most a tenth", got, burst)
		}
	})
}

// After a peer is removed and added again, udp must come back into use.
func TestUDPResumesAfterPeerIsReadded(t *testing.T) {
	t.Parallel()

	nodes := startNodes(t, nodeOptions{}, nodeOptions{})
	for _, i := range []int{0, 1} { // Try both the lower and the higher ID.
		onRoute(t, mesh.FabricUDP, nodes...)
		n, other := nodes[i], nodes[1-i]
		n.tr.RemovePeer(other.id)
		n.tr.AddPeer(other.id, []string{other.url})
		onRoute(t, mesh.FabricUDP, nodes...)
		exchange(t, nodes)
	}
}

// termLedBy returns the i-th of the terms that the tests assign to a member, because only one member may act
// as the leader of a term.
func termLedBy(id types.ID, i int) uint64 {
	const entryTerm, maxID = 5, 100
	return entryTerm + uint64(i*maxID) + uint64(id)
}
