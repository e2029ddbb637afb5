package transport

import (
	"encoding/binary"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
)

// A member may forward another member's ordered frames, and they keep their place in the order.
// They must not reach raft, however, or a forged heartbeat with a higher term could depose the
// leader.
func TestForwardedOrderedFrameDoesNotReachRaft(t *testing.T) {
	virtual(t, func(t *testing.T) {
		rafts, lists := startOrdered(t, 3, nil)
		leader := leaderOf(t, rafts)
		waitArbitrated(t, rafts)
		inOneView(t, rafts)
		rest := others(rafts, leader)
		victim, forger, told := rest[0], rest[1], lists[leader.id-1]
		term := leader.status().GetTerm()
		// Send two forged frames. By the time the second is delivered, raft would have received the
		// first if it had been let through.
		for _, forged := range []uint64{term + 10, term + 11} {
			m := beatMsg(victim.id, leader.id, forged)
			poll.Until(t, "the frame is delivered in order", func() bool {
				err := forger.dv.ports.stream().Port.Send([]fabric.Outgoing{passOn(leader, victim.dv.self(), m)})
				return err == nil && told.has(func(a *OrderedMessage) bool { return a.Message.GetTerm() == forged })
			})
		}
		if s := leader.status(); s.GetTerm() != term {
			t.Errorf("the term rose to %d from %d: a forged message reached raft", s.GetTerm(), term)
		}
	})
}

// passOn forges a frame for n that claims to forward m as an ordered message from the member of.
func passOn(n *raftNode, of fabric.MemberID, m *raftpb.Message) fabric.Outgoing {
	g := &n.dv.driver
	g.mu.Lock()
	defer g.mu.Unlock()
	b := g.engine.Endpoint().Barrier()
	v, _ := b.View()
	id, le := v.ID(), binary.LittleEndian
	body := binary.AppendUvarint(binary.AppendUvarint([]byte{1}, id.Origin), id.Number) // see ordered/wire.go
	body = le.AppendUint64(body, id.Hash)
	var seq uint64
	for i, l := range v.Members {
		if l.Member == of {
			seq = b.Received(i) + 1
			body = le.AppendUint64(le.AppendUint64(body, uint64(of)), l.Incarnation)
			body = binary.AppendUvarint(body, uint64(l.Generation))
		}
	}
	stamp := fabric.Timestamp{Time: g.clock.Now().Nanos + int64(20*time.Millisecond)}
	return fabric.Outgoing{
		To: []fabric.MemberID{n.dv.self()}, Body: wire.AppendOrdered(body, m, wire.ProposalHeader{}), Lane: fabric.LaneControl, Class: fabric.ClassAgreed, Stream: seq, Timestamp: stamp,
	}
}
