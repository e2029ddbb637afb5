package transport

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/fabric/stream"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
)

func proposalMsg(from, to *node, data string) *raftpb.Message {
	return &raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    new(uint64(from.id)),
		To:      new(uint64(to.id)),
		Entries: []*raftpb.Entry{{Data: []byte(data)}},
	}
}

// proposed returns how many times raft has received each proposal.
func (n *node) proposed() map[string]int {
	n.raft.mu.Lock()
	defer n.raft.mu.Unlock()
	got := map[string]int{}
	for _, m := range n.raft.got {
		if m.GetType() == raftpb.MsgProp {
			got[string(m.Entries[0].Data)]++
		}
	}
	return got
}

// pairOn starts two members with the given fabrics and waits until they use the first one.
func pairOn(t *testing.T, fabrics ...string) (a, b *node) {
	t.Helper()
	options := nodeOptions{config: Config{Network: mesh.Config{Fabrics: fabrics}}}
	nodes := startNodes(t, options, options)
	onRoute(t, fabrics[0], nodes...)
	a, b = nodes[0], nodes[1]
	poll.Until(t, "b has dialed a and can accept its proposals", b.dv.peer(a.id).links.Dialed)
	return a, b
}

// stickAtAppend makes raft block on the next MsgApp. The blocked channel is closed when that
// happens; close free to resume.
func (n *node) stickAtAppend() (blocked, free chan struct{}) {
	blocked, free = make(chan struct{}), make(chan struct{})
	n.raft.update(func() {
		n.raft.process = func(_ context.Context, m *raftpb.Message) error {
			if m.GetType() == raftpb.MsgApp {
				close(blocked)
				<-free
			}
			return nil
		}
	})
	return blocked, free
}

// While the link to the leader flaps, every forwarded proposal arrives exactly once. The negative
// control is a peer that has announced no features, to which nothing is resent.
func TestProposalsArriveOnceOverFlappingLink(t *testing.T) {
	for _, known := range []bool{false, true} {
		peertest.RunVirtual(t, fmt.Sprintf("known=%v", known), func(t *testing.T) {
			w := startProxied(t, 3, nil)
			a, b := w.nodes[0], w.nodes[1]
			sent := 0
			send := func(d time.Duration) {
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
					if !known {
						a.dv.control(b.id).setProcess(network.Process{Incarnation: b.dv.incarnation, Newest: b.dv.incarnation})
					}
					a.tr.Send([]*raftpb.Message{proposalMsg(a, b, fmt.Sprint(sent))})
					sent++
				}
			}
			for _, gone := range []time.Duration{300 * time.Millisecond, 900 * time.Millisecond, 2 * time.Second} {
				send(200 * time.Millisecond)
				w.cut(a, b, true)
				send(gone)
				if gone > time.Second {
					// A connection that survives the cut delivers its data late, and loses nothing.
					w.links.Blackhole(fabric.MemberID(a.id))
				}
				w.cut(a, b, false)
				send(500 * time.Millisecond)
			}
			w.onRoute(t, a, b, mesh.FabricStream)
			missing := func() (missing int) {
				got := b.proposed()
				for i := range sent {
					switch got[fmt.Sprint(i)] {
					case 0:
						missing++
					case 1:
					default:
						t.Fatalf("proposal %d arrived %d times", i, got[fmt.Sprint(i)])
					}
				}
				return missing
			}
			if !known {
				if missing() == 0 {
					t.Error("negative control: no proposal was lost without retransmission")
				}
				return
			}
			poll.Until(t, "all proposals have arrived", func() bool { return missing() == 0 })
			if a.dv.peer(b.id).counted(t, "raftdv_proposals_resent_total", "") == 0 {
				t.Error("no retransmission was counted")
			}
		})
	}
}

// With RequireFabric, a proposal forwarded while no fabric reaches the peer is sent once a route
// exists.
func TestForwardedProposalsWaitUntilPeerIsReachable(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 2, func(_ int, o *nodeOptions) { o.config.RequireFabric = true })
		a, b := w.nodes[0], w.nodes[1]
		w.cut(a, b, true)
		poll.Until(t, "the peer has no route", func() bool { return a.dv.peer(b.id).route.Load() == noPort })
		a.tr.Send([]*raftpb.Message{proposalMsg(a, b, "early")})
		time.Sleep(100 * time.Millisecond)
		w.cut(a, b, false)
		poll.Until(t, "the peer has a route", func() bool { return a.dv.peer(b.id).route.Load() >= 0 })
		a.tr.Send([]*raftpb.Message{proposalMsg(a, b, "late")})
		poll.Until(t, "both proposals have arrived", func() bool { return len(b.proposed()) == 2 })
		if got := b.proposed(); got["early"] != 1 || got["late"] != 1 {
			t.Errorf("raft received %v, want each proposal once", got)
		}
	})
}

// A port rejects a proposal because its link is down and the route has not changed yet. No copy is
// in flight, so the proposal can safely be sent over rafthttp.
func TestRejectedProposalFallsBackToRafthttp(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		options := nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}, DisableRelays: true}}}
		nodes := startNodes(t, options, options)
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		blocked, free := a.stickAtAppend()
		b.tr.Send([]*raftpb.Message{appendMsg(b.id, a.id, 7, "x")})
		<-blocked // The port is now blocked and cannot report that the link is down.
		a.dv.ports.stream().Port.(*stream.Port).RemovePeer(fabric.MemberID(b.id))
		if route := a.dv.peer(b.id).routeName(); route != mesh.FabricStream {
			t.Fatalf("route = %s, want stream", route)
		}
		a.tr.Send([]*raftpb.Message{proposalMsg(a, b, "refused")})
		time.Sleep(50 * time.Millisecond)
		close(free)
		poll.Until(t, "the route is rafthttp", func() bool { return a.dv.peer(b.id).route.Load() == noPort })
		poll.Until(t, "the proposal has arrived", func() bool { return b.proposed()["refused"] > 0 })
		time.Sleep(100 * time.Millisecond)
		if n := b.proposed()["refused"]; n != 1 {
			t.Errorf("raft received the proposal %d times, want 1", n)
		}
	})
}

// A retransmitted proposal addressed to another incarnation of this member is ignored. A message
// other than MsgProp that carries a proposal header is rejected.
func TestRetransmissionToOldIncarnationIsIgnored(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		a, b := pairOn(t, mesh.FabricStream)
		receive := b.dv.decoderFor(a.id)
		for i, c := range []struct {
			to, from uint64
			m        *raftpb.Message
		}{
			{b.dv.incarnation, a.dv.incarnation, proposalMsg(a, b, "right")},
			{b.dv.incarnation - 1, a.dv.incarnation, proposalMsg(a, b, "for a former process")},
			{b.dv.incarnation, a.dv.incarnation, appendMsg(a.id, b.id, 7, "x")},
			{b.dv.incarnation, a.dv.incarnation, proposalMsg(a, b, "last")},
		} {
			f := fabric.Frame{
				Prefix: wire.AppendPrefix(wire.ProposalHeader{Receiver: c.to, Sender: c.from, Number: uint64(1000 + i)}.Append(nil), c.m),
				Body:   wire.AppendBody(nil, c.m),
			}
			if _, err := receive(&f); (err == nil) != (c.m.GetType() == raftpb.MsgProp) {
				t.Errorf("receiving %v with a proposal header returned %v", c.m.GetType(), err)
			}
		}
		poll.Until(t, "the last proposal has arrived", func() bool { return b.proposed()["last"] == 1 })
		if got := b.proposed(); got["right"] != 1 || len(got) != 2 {
			t.Errorf("raft received %v, want only right and last", got)
		}
		b.raft.mu.Lock()
		defer b.raft.mu.Unlock()
		if b.raft.has(func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp }) {
			t.Error("an append with a proposal header reached raft")
		}
		short := fabric.Frame{Prefix: wire.ProposalHeader{Receiver: 1, Sender: 1, Number: 1}.Append(nil)[:5]}
		if _, err := receive(&short); err == nil {
			t.Error("a truncated header was accepted")
		}
	})
}

// The original of a proposal arrives after its retransmission, and after a dial with a different
// incarnation. It must still be recognized as a duplicate.
func TestDuplicateProposalIsDroppedAfterNewDial(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		a, b := pairOn(t, mesh.FabricStream)
		receive := b.dv.decoderFor(a.id)
		m := proposalMsg(a, b, "once")
		give := func(to, number uint64, m *raftpb.Message) {
			f := fabric.Frame{
				Prefix: wire.AppendPrefix(wire.ProposalHeader{Receiver: to, Sender: a.dv.incarnation, Number: number}.Append(nil), m),
				Body:   wire.AppendBody(nil, m),
			}
			if _, err := receive(&f); err != nil {
				t.Error(err)
			}
		}
		give(b.dv.incarnation, 1000, m)
		// Simulate an incoming dial that claims a higher incarnation.
		b.dv.control(a.id).Handshake(network.Process{Newest: a.dv.incarnation + 5, Features: allFeatures})
		give(0, 1000, m)
		give(0, 1001, proposalMsg(a, b, "last"))
		poll.Until(t, "the last proposal has arrived", func() bool { return b.proposed()["last"] == 1 })
		if n := b.proposed()["once"]; n != 1 {
			t.Errorf("raft received the proposal %d times, want 1", n)
		}
	})
}

// A member has acknowledged more proposals than its queue can hold. All of them must reach raft
// once it accepts proposals again, and other messages must not wait behind them.
func TestFullProposalQueueLosesNothing(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		o := nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}, ProposalQueue: 1}}
		nodes := startNodes(t, o, o)
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		free := make(chan struct{})
		release := sync.OnceFunc(func() { close(free) })
		defer release()
		b.raft.update(func() {
			b.raft.process = func(_ context.Context, m *raftpb.Message) error {
				if m.GetType() == raftpb.MsgProp {
					<-free
				}
				return nil
			}
		})
		const many = 20
		for i := range many {
			a.tr.Send([]*raftpb.Message{proposalMsg(a, b, fmt.Sprint(i))})
		}
		a.tr.Send([]*raftpb.Message{beatMsg(a.id, b.id, 1)})
		b.raft.wait(t, "a heartbeat overtakes the proposals", func() bool {
			return b.raft.has(func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgHeartbeat })
		})
		poll.Until(t, "some proposals are returned and retransmitted", func() bool {
			return a.dv.peer(b.id).counted(t, "raftdv_proposals_resent_total", "") > 0
		})
		release()
		poll.Until(t, "all proposals have arrived", func() bool { return len(b.proposed()) == many })
		for data, n := range b.proposed() {
			if n != 1 {
				t.Errorf("proposal %s arrived %d times", data, n)
			}
		}
	})
}

// A peer sends a forwarded proposal back when it cannot queue it. Such a proposal is accepted only
// if this process sent it, and only from the peer that it was sent to.
func TestProposalBouncedByPeerIsAcceptedOnlyIfItWasForwardedToThatPeer(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		a, b := pairOn(t, mesh.FabricStream)
		receive := a.dv.decoderFor(b.id)
		for name, c := range map[string]struct {
			life uint64
			m    *raftpb.Message
		}{
			"from another incarnation":    {a.dv.incarnation - 1, proposalMsg(a, b, "x")},
			"addressed to another member": {a.dv.incarnation, proposalMsg(a, a, "x")},
			"not a proposal":              {a.dv.incarnation, appendMsg(a.id, b.id, 7, "x")},
			"no entries": {
				a.dv.incarnation,
				&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(1)), To: new(uint64(2))},
			},
		} {
			prefix := wire.ProposalHeader{Sender: c.life, Number: 1, Returned: true}.Append(nil)
			if _, err := receive(&fabric.Frame{Prefix: wire.AppendPrefix(prefix, c.m), Body: wire.AppendBody(nil, c.m)}); err == nil {
				t.Errorf("%s: the returned message was accepted", name)
			}
		}
	})
}

// Duplicates are also detected across fabrics. The original waits in the udp port behind a message
// that blocks raft, and the retransmission arrives over the stream.
func TestDuplicateProposalIsDroppedAcrossFabrics(t *testing.T) {
	t.Parallel()

	a, b := pairOn(t, mesh.FabricUDP, mesh.FabricStream)
	blocked, free := b.stickAtAppend()
	a.tr.Send([]*raftpb.Message{appendMsg(a.id, b.id, 7, "x")})
	<-blocked
	a.tr.Send([]*raftpb.Message{proposalMsg(a, b, "once")})
	a.dv.driver.input(func(m *engine.Engine, now endpoint.Instant) { m.Link(now, fabric.MemberID(b.id), 0, false) })

	// There is no retransmission if the original was acknowledged before the link went down.
	arrived := func() bool { return b.proposed()["once"] > 0 }
	poll.Within(observeTime, arrived)

	// Simulate an incoming dial that claims a higher incarnation.
	b.dv.control(a.id).Handshake(network.Process{Incarnation: a.dv.incarnation + 5, Newest: a.dv.incarnation + 5, Features: allFeatures})
	close(free)

	poll.Until(t, "the proposal has arrived", arrived)
	poll.Within(observeTime/4, func() bool { return b.proposed()["once"] > 1 })
	if n := b.proposed()["once"]; n != 1 {
		t.Errorf("raft received the proposal %d times, want 1", n)
	}
}

// The original of a proposal arrives over the stream, but its ack is lost, so a copy follows through
// a relay.
func TestRelayedCopyOfProposalIsDropped(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b := w.nodes[0], w.nodes[1]
		w.links.Cut(fabric.MemberID(b.id), fabric.MemberID(a.id))
		a.tr.Send([]*raftpb.Message{proposalMsg(a, b, "once")})
		synctest.Wait()
		if b.proposed()["once"] == 0 {
			t.Fatal("the original did not arrive")
		}

		w.onRoute(t, a, b, mesh.FabricRelay)
		time.Sleep(observeTime)
		if a.dv.peer(b.id).counted(t, "raftdv_proposals_resent_total", "") == 0 {
			t.Error("no retransmission was counted")
		}
		if n := b.proposed()["once"]; n != 1 {
			t.Errorf("raft received the proposal %d times, want 1", n)
		}
	})
}

// The originals are delayed on a cut link, and arrive when it has healed.
func TestAbandonedProposalArrivesNeitherThroughRelayNorAfterCut(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, func(_ int, o *nodeOptions) {
			o.config.Abandoned = func(e *raftpb.Entry) bool { return string(e.Data) == "abandoned" }
		})
		a := w.nodes[0]
		b := w.nodes[1]

		w.cut(a, b, true)
		a.tr.Send([]*raftpb.Message{proposalMsg(a, b, "abandoned"), proposalMsg(a, b, "awaited")})
		poll.Until(t, "the awaited proposal has arrived", func() bool { return b.proposed()["awaited"] > 0 })

		w.cut(a, b, false)
		w.onRoute(t, a, b, mesh.FabricStream)
		time.Sleep(engine.ResendFor)
		if got := b.proposed(); len(got) != 1 {
			t.Errorf("raft received %v, want only the awaited proposal", got)
		}
	})
}

func TestReportOfDropIsAcceptedWithoutValidEntry(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 2, func(_ int, o *nodeOptions) {
			o.config.CheckProposal = func(*raftpb.Entry) error { return errors.New("the entry is empty") }
		})
		a := w.nodes[0]
		b := w.nodes[1]

		report := proposalMsg(a, b, "")
		report.Term = new(uint64(5))
		header := wire.ProposalHeader{Sender: a.dv.incarnation, Returned: true}
		frame := fabric.Frame{Prefix: wire.AppendPrefix(header.Append(nil), report), Body: wire.AppendBody(nil, report)}
		if _, err := a.dv.decoderFor(b.id)(&frame); err != nil {
			t.Errorf("the report was refused: %v", err)
		}
	})
}
