package raftdv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
	"github.com/raftdv/dv/raftdv/internal/metrics"
	"github.com/raftdv/dv/raftdv/internal/snapshot"
)

var errMemberNotFound = errors.New("member not found")

func (t *Transport) newSnapshots() *snapshot.Transfers {
	return snapshot.New(snapshot.Config{
		Self: t.member(), Logger: t.lg, Snapshotter: t.Snapshotter, Process: t.toRaft,
		Window: t.cfg.SnapshotWindow, Stall: t.cfg.SnapshotStallTimeout,
	})
}

// SendSnapshot sends a snapshot and reports how it ended to raft and to m.
func (t *Transport) SendSnapshot(m *snap.Message) {
	p := t.peer(types.ID(m.GetTo()))
	switch {
	case p == nil:
		m.CloseWithError(errMemberNotFound)
	case !p.paused.Load() && p.takesSnapshots():
		p.sendSnapshot(m, m.CloseWithError)
	case p.overInner():
		p.metrics.Sent(raftpb.MsgSnap, metrics.FormRafthttp)
		m.Message = p.vouch(m.Message)
		t.inner.SendSnapshot(m)
	default:
		p.snapshotFailed(m, m.CloseWithError, fmt.Errorf("no fabric reaches member %s", p.id))
	}
}

// sendSnapMessage sends a snapshot that is whole in its message, as programs
// with small states do.
func (p *peer) sendSnapMessage(m *raftpb.Message) {
	if !p.takesSnapshots() && p.overInner() { // else the transfer waits for a fabric, and reports that there is none
		p.metrics.Sent(raftpb.MsgSnap, metrics.FormRafthttp)
		p.t.inner.Send([]*raftpb.Message{p.vouch(m)})
		return
	}
	p.sendSnapshot(&snap.Message{Message: m, TotalSize: int64(proto.Size(m))}, func(error) {})
}

// takesSnapshots reports whether a snapshot can go by frames: they reach the peer,
// and its answers reach this member. A peer whose frames do not arrive, or that
// did not answer the last time, gets it by rafthttp, if that is allowed.
func (p *peer) takesSnapshots() bool {
	if p.route.Load() < 0 || p.said().Features&bootstrap.FeatureSnapshots == 0 {
		return false
	}
	return p.t.cfg.RequireFabric || (p.control.Dialled() || p.control.Relayed()) && !p.mute.Swap(false)
}

// sendSnapshot sends by frames, and reports the end as rafthttp does.
func (p *peer) sendSnapshot(m *snap.Message, closed func(error)) {
	start := time.Now()
	p.metrics.Sent(raftpb.MsgSnap, metrics.FormFrame)
	done := p.metrics.SnapshotSending()
	p.t.snapshots.Send(snapshotPeer{p}, m, func(heard bool, err error) {
		defer done()
		if err != nil {
			p.mute.Store(!heard)
			p.snapshotFailed(m, closed, err)
			return
		}
		closed(nil)
		p.t.Raft.ReportSnapshot(m.GetTo(), raft.SnapshotFinish)
		p.metrics.SnapshotSent(uint64(m.TotalSize), time.Since(start))
	})
}

// snapshotFailed tells raft, which waits a while and sends another snapshot.
func (p *peer) snapshotFailed(m *snap.Message, closed func(error), err error) {
	closed(err)
	p.t.Raft.ReportUnreachable(m.GetTo())
	p.t.Raft.ReportSnapshot(m.GetTo(), raft.SnapshotFailure)
	p.metrics.SnapshotSendFailed()
}

// snapshotPeer is a peer as transfers see it.
type snapshotPeer struct{ *peer }

func (p snapshotPeer) ID() fabric.MemberID      { return p.member }
func (p snapshotPeer) Incarnation() uint64      { return p.incarnation() }
func (p snapshotPeer) Context() context.Context { return p.ctx }
func (p snapshotPeer) Answerable() bool         { return p.port(fabric.LaneControl, 0) != nil }

// Send sends answers by the fabric in use, or any that is up; what a sender says by the
// fabric of snapshots, with a stamp.
func (p snapshotPeer) Send(f fabric.Outgoing) error {
	if p.paused.Load() {
		return fabric.ErrLinkDown
	}
	port := p.port(f.Lane, len(f.Patch[0])+len(f.Body))
	if port == nil {
		return fabric.ErrLinkDown
	}
	if f.Lane == fabric.LaneBulk {
		p.t.driver.input(func(m *engine.Engine, now ordered.Instant) { _, f.Timestamp = m.Number(now, f.Class) })
	}
	f.To = []fabric.MemberID{p.member}
	return port.port.Send([]fabric.Outgoing{f})
}

func (p snapshotPeer) port(lane fabric.Lane, size int) *fabricPort {
	return p.t.driver.port(p.peer, func(m *engine.Engine, id fabric.MemberID) int {
		if lane == fabric.LaneBulk {
			return m.BulkPort(p.t.driver.now(), id, size)
		}
		return m.AnswerPort(id, size)
	})
}

func (p snapshotPeer) Receiving() (ended func(error)) {
	start, done := time.Now(), p.metrics.SnapshotReceiving()
	return func(err error) {
		defer done()
		if err != nil {
			p.metrics.SnapshotReceiveFailed()
			return
		}
		p.metrics.SnapshotReceived(time.Since(start))
	}
}

// snapshotSettled is told of a frame of a snapshot that arrived, or was lost.
func (r *receiver) snapshotSettled(s *fabric.Resolution) {
	if p := r.t.peer(types.ID(s.To)); p != nil && !s.Acked() && r.port.name == FabricStream {
		r.t.driver.input(func(m *engine.Engine, now ordered.Instant) { m.BulkLost(now, p.member) })
	}
	r.t.snapshots.Settled(s.Ticket, !s.Acked())
}
