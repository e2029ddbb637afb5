package transport

import (
	"encoding/binary"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
	"github.com/raftdv/dv/raftdv/status"
)

// idleLeader waits until the cluster is idle in a view of all members, and returns the leader, which
// then holds the turn.
func idleLeader(t *testing.T, rafts []*raftNode) *raftNode {
	t.Helper()
	leader := leaderOf(t, rafts)
	waitArbitrated(t, rafts)
	view := inOneView(t, rafts)
	replicate(t, leader, rafts)
	commonTrace(t, rafts, view)
	return leader
}

// forgeNext makes sender send a frame to the member to, which takes the place of the leader's next
// frame and could be delivered on arrival. It is marked as forwarded unless sender is the leader.
func forgeNext(t *testing.T, sender, leader, to *raftNode, msgs ...*raftpb.Message) {
	t.Helper()
	f := fabric.Outgoing{To: []fabric.MemberID{to.member()}, Lane: fabric.LaneAppend, Class: fabric.ClassAgreed}

	leader.dv.driver.input(func(e *engine.Engine, _ endpoint.Instant) {
		b := e.Endpoint().ViewChange()
		v, _ := b.View()
		f.Stream = b.Received(slices.Index(v.Members, b.Self())) + 1
		f.Timestamp = e.Endpoint().LastSent()
		f.Timestamp.Logical++
		f.Body = orderedHeader(v.ID(), b.Self(), sender != leader)
	})
	f.Body, _ = wire.AppendScattering(f.Body, 0, msgs, 0)

	if err := sender.dv.ports.stream().Port.Send([]fabric.Outgoing{f}); err != nil {
		t.Fatal(err)
	}
}

// orderedHeader returns the header that endpoint/wire.go describes.
func orderedHeader(view viewchange.ViewID, origin viewchange.Instance, forwarded bool) []byte {
	le := binary.LittleEndian
	b := []byte{0}
	b = binary.AppendUvarint(b, view.Origin)
	b = binary.AppendUvarint(b, view.Number)
	b = le.AppendUint64(b, view.Hash)

	if forwarded {
		b[0] = 1
		b = le.AppendUint64(b, uint64(origin.Member))
	}
	b = le.AppendUint64(b, origin.Incarnation)
	return binary.AppendUvarint(b, uint64(origin.Generation))
}

func TestForgedForwardedFrameIsIgnoredOutsideViewChange(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startOrdered(t, 3, nil)
		leader := idleLeader(t, rafts)
		victim := others(rafts, leader)[0]
		forger := others(rafts, leader)[1]

		term := leader.status().GetTerm()
		forged := appendMsg(leader.id, victim.id, 100, "forged")
		forged.Term = new(term + 10)

		before := victim.dv.State().Order
		forgeNext(t, forger, leader, victim, forged)
		time.Sleep(time.Second)

		if got := victim.status().GetTerm(); got != term {
			t.Errorf("the term rose from %d to %d: the forged message has reached raft", term, got)
		}
		if after := victim.dv.State().Order; after.Digest != before.Digest || after.Delivered != before.Delivered {
			t.Errorf("the forged frame has entered the digest: the state went from %+v to %+v", before, after)
		}

		// As a control, the same frame takes effect if it comes from the leader.
		forgeNext(t, leader, leader, victim, forged)
		poll.Until(t, "the leader's own frame reaches raft", func() bool {
			return victim.status().GetTerm() >= forged.GetTerm()
		})
	})
}

func TestDigestMismatchIsReported(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		core, log := observer.New(zap.ErrorLevel)
		rafts := startOrdered(t, 3, func(_ int, o *nodeOptions) { o.core = core })
		leader := idleLeader(t, rafts)
		victim := others(rafts, leader)[0]
		witness := others(rafts, leader)[1]
		view := inOneView(t, rafts)
		before := markEvents([]*raftNode{witness})

		// The victim gets an empty frame in place of the one with the next append.
		forgeNext(t, leader, leader, victim)
		synctest.Wait()
		replicate(t, leader, rafts)

		// The report must not be repeated, although the digests differ until the end of the view.
		replicate(t, leader, rafts)
		time.Sleep(10 * engine.OrderIdleBeat)

		isExpected := func(m status.DigestMismatch) bool { return m.Peer == victim.member() && m.View == view }
		if got := witness.dv.State().Order.Mismatches; len(got) != 1 || !isExpected(got[0]) {
			t.Errorf("the state lists %+v, want member %s in view %d", got, victim.id, view)
		}

		events := slices.DeleteFunc(before.since(), func(e status.Event) bool { return e.Mismatch == nil })
		if len(events) != 1 || !isExpected(*events[0].Mismatch) {
			t.Errorf("the events are %+v, want one for member %s in view %d", events, victim.id, view)
		}

		lines := log.FilterMessage("a peer's digest of the order differs").
			FilterField(zap.String("local-member-id", witness.id.String())).
			FilterField(zap.String("remote-peer-id", victim.id.String()))
		if lines.Len() != 1 {
			t.Errorf("the mismatch is logged %d times, want once: %+v", lines.Len(), log.All())
		}

		wantMetric(t, witness, "raftdv_order_digest_mismatches", 1)
		wantMetric(t, victim, "raftdv_order_digest_mismatches", 2)
	})
}
