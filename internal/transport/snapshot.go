package transport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

var errMemberNotFound = errors.New("member not found")

// A snapshotter decides whether each snapshot is sent in chunks over a fabric or in one request
// over the fallback, and reports the result to raft. The transfers run on goroutines of package
// snapshot.
type snapshotter struct {
	*env
	peers     *peerSet
	driver    *driver
	stepper   *stepper
	transfers *snapshot.Transfers
}

// start prepares for transfers. Received databases are saved with store, unless Config.ReceiveSnapshot
// is set.
func (ss *snapshotter) start(store snapshot.Store) {
	cfg := snapshot.Config{
		Self:        ss.self(),
		Logger:      ss.lg,
		Snapshotter: store,
		Process:     ss.stepper.step,
		Window:      ss.cfg.SnapshotWindow,
		Stall:       ss.cfg.SnapshotStallTimeout,
	}
	if receive := ss.cfg.ReceiveSnapshot; receive != nil {
		cfg.Consume = func(ctx context.Context, in *snapshot.Incoming) error {
			return receive(ctx, in, func() error { return ss.stepper.step(ctx, in.Message) })
		}
	}
	ss.transfers = snapshot.New(cfg)
}

// SendDatabase sends a snapshot with a separate database in the background, reports the result to
// raft, and calls closed when it no longer reads m. If the snapshot must use the fallback, it calls
// only fallback instead, with the message to send in place of m.Message.
func (t *Transport) SendDatabase(m *snapshot.Message, closed func(error), fallback func(*raftpb.Message)) {
	p := t.peers.get(types.ID(m.GetTo()))
	if p == nil {
		closed(errMemberNotFound)
		return
	}
	if !p.links.Paused() && p.canSendSnapshotFrames() {
		t.snapshots.sendFrames(p, m, closed)
		return
	}

	if prepared := p.fallback.Prepare(m.Message); prepared != nil {
		fallback(prepared)
		return
	}
	t.snapshots.failed(p, m, closed, fmt.Errorf("no fabric reaches member %s", p.id))
}

// canSendSnapshotFrames reports whether a snapshot can be sent as frames, which requires a route in
// both directions. Unless RequireFabric is set, it returns false once after the peer has failed to
// respond to a snapshot, so that the next one uses the fallback.
func (p *peer) canSendSnapshotFrames() bool {
	switch {
	case !p.onFabric() || !p.isIntroduced():
		return false
	case p.env.cfg.RequireFabric:
		return true // There is no other way.
	case !p.responds():
		return false
	}

	unanswered := p.snapshotUnanswered.Swap(false)
	return !unanswered
}

// sendEmbedded sends a snapshot whose data is contained in the message, as is usual for programs
// with a small state.
func (ss *snapshotter) sendEmbedded(p *peer, m *raftpb.Message) {
	if !p.canSendSnapshotFrames() {
		if prepared := p.fallback.Prepare(m); prepared != nil {
			ss.fallback.Send([]*raftpb.Message{prepared})
			return
		}
	}

	// If no fabric reaches the peer, the transfer waits for one and reports a failure if none appears.
	whole := &snapshot.Message{Message: m, TotalSize: int64(proto.Size(m))}
	ss.sendFrames(p, whole, func(error) {})
}

// sendFrames sends a snapshot in chunks over a fabric, and reports the result to raft.
func (ss *snapshotter) sendFrames(p *peer, m *snapshot.Message, closed func(error)) {
	start := time.Now()
	p.metrics.Sent(raftpb.MsgSnap, metrics.FormFrame)
	done := p.metrics.SnapshotSending()

	ss.transfers.Send(snapshotPeer{peer: p, driver: ss.driver}, m, func(responded bool, err error) {
		defer done()
		if err != nil {
			p.snapshotUnanswered.Store(!responded)
			ss.failed(p, m, closed, err)
			return
		}

		closed(nil)
		ss.raft.ReportSnapshot(m.GetTo(), raft.SnapshotFinish)
		p.metrics.SnapshotSent(uint64(m.TotalSize), time.Since(start))
	})
}

// failed reports a failed snapshot to raft, which will send another one after a delay.
func (ss *snapshotter) failed(p *peer, m *snapshot.Message, closed func(error), err error) {
	closed(err)
	ss.raft.ReportUnreachable(m.GetTo())
	ss.raft.ReportSnapshot(m.GetTo(), raft.SnapshotFailure)
	p.metrics.SnapshotSendFailed()
}

// settled handles the ack or loss of a snapshot frame.
func (ss *snapshotter) settled(port *network.Fabric, s *fabric.Resolution) {
	// Snapshots prefer the stream fabric. After a loss there, the router tries another one.
	if p := ss.peers.get(types.ID(s.To)); p != nil && !s.Acked() && port.Name == mesh.FabricStream {
		ss.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Router().BulkLost(now.Mono, p.member) })
	}

	ss.transfers.Settled(s.Ticket, !s.Acked())
}

// snapshotPeer adapts a peer to the interface that package snapshot uses.
type snapshotPeer struct {
	*peer
	driver *driver
}

func (p snapshotPeer) ID() fabric.MemberID { return p.member }

func (p snapshotPeer) Incarnation() uint64 { return p.incarnation() }

func (p snapshotPeer) Context() context.Context { return p.ctx }

func (p snapshotPeer) CanReply() bool { return p.port(fabric.LaneControl, 0) != nil }

// Send sends one frame of a transfer. Responses use the current route or any link that is up. Bulk
// frames use the port that the engine chooses for snapshots, and carry a timestamp.
func (p snapshotPeer) Send(f fabric.Outgoing) error {
	if p.links.Paused() {
		return fabric.ErrLinkDown
	}
	port := p.port(f.Lane, len(f.Prefix[0])+len(f.Body))
	if port == nil {
		return fabric.ErrLinkDown
	}

	f.To = []fabric.MemberID{p.member}
	return port.Port.Send([]fabric.Outgoing{f})
}

func (p snapshotPeer) port(lane fabric.Lane, size int) *network.Fabric {
	if lane != fabric.LaneBulk {
		return p.driver.port(p.peer, func(e *engine.Engine, id fabric.MemberID) int {
			return e.Router().AnswerPort(id, size)
		})
	}

	chosen := p.driver.port(p.peer, func(e *engine.Engine, id fabric.MemberID) int {
		return e.Router().BulkPort(p.driver.now().Mono, id, size)
	})
	return p.links.BulkFabric(chosen)
}

func (p snapshotPeer) Receiving() (ended func(error)) {
	start := time.Now()
	done := p.metrics.SnapshotReceiving()
	return func(err error) {
		defer done()
		if err != nil {
			p.metrics.SnapshotReceiveFailed()
			return
		}
		p.metrics.SnapshotReceived(time.Since(start))
	}
}
