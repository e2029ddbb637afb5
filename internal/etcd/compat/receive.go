package compat

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// A reporter has the methods of rafthttp.Raft other than Process.
type reporter struct{ fb *fallback }

func (fb *fallback) reporter() reporter { return reporter{fb: fb} }

func (r reporter) IsIDRemoved(id uint64) bool { return r.fb.host.Raft.IsIDRemoved(id) }

func (r reporter) ReportUnreachable(id uint64) { r.fb.host.Raft.ReportUnreachable(id) }

func (r reporter) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	if l := r.fb.link(types.ID(id)); l != nil {
		l.run.snapshotEnded()
	}
	r.fb.host.Raft.ReportSnapshot(id, status)
}

// A postReceiver is the rafthttp.Raft that the handlers of posts call, after admitPost.
type postReceiver struct{ reporter }

func (r postReceiver) Process(ctx context.Context, m *raftpb.Message) error {
	return r.fb.process(ctx, types.ID(m.GetFrom()), m)
}

// A streamReceiver is the rafthttp.Raft that the streams from one peer call.
type streamReceiver struct {
	reporter
	peer types.ID
}

func (r streamReceiver) Process(ctx context.Context, m *raftpb.Message) error {
	return r.fb.processFrom(ctx, r.peer, m)
}

// processFrom takes a message that has arrived on the stream from a peer, or that its sender has forwarded in a
// post. It counts and logs a message that it refuses, and returns no error for it.
func (fb *fallback) processFrom(ctx context.Context, from types.ID, m *raftpb.Message) error {
	if err := fb.checkAddress(m, from); err != nil {
		fb.refuseOnStream(from, m, err)
		return nil
	}

	// rafthttp would log every refusal, without a limit.
	err := fb.process(ctx, from, m)
	if _, refused := errors.AsType[refusal](err); refused {
		return nil
	}
	return err
}

// process passes a message on towards raft. It returns a refusal if the message is malformed.
func (fb *fallback) process(ctx context.Context, from types.ID, m *raftpb.Message) error {
	l := fb.link(from)
	if err := wire.CheckMessage(m, fabric.MemberID(from)); err != nil {
		if l != nil {
			l.peer.Refuse(err)
		}
		return refusal{error: err}
	}

	if l != nil {
		l.peer.Metrics.Received(m.GetType(), metrics.FormRafthttp)
		l.lastMessage.Set(time.Now())
		if l.allowed() {
			l.demandFor(m)
		}
	}

	shown, rest := splitProof(m)
	if shown != nil {
		m.ProtoReflect().SetUnknown(rest)
	}

	// rafthttp does not tell which process of the peer has sent a message. That matters unless the
	// process is stock etcd, which sends no proof field. The encoding of appends drops that field.
	identified := shown == nil && m.GetType() != raftpb.MsgApp
	return fb.host.Receive(ctx, fabric.MemberID(from), m, identified)
}
