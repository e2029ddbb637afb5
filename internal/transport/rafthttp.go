package transport

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// fallback controls when the inner rafthttp transport runs for a peer (rafthttp_demand.go), and checks
// what arrives through it (rafthttp_auth.go). It is the FallbackHost that the inner transport calls.
// Most of its state is the rafthttpPeer in each peer.
type fallback struct {
	*env
	inner   Fallback
	peers   *peerSet
	stepper *stepper
	urls    types.URLs // this member's peer URLs

	posts     postLog
	refusedAt timing.Instant // when a rejected post of an unknown sender was last logged
	earlyAt   timing.Instant // when errEarlyPost was last logged
}

// Process validates a message that was posted over rafthttp and passes it on to raft.
func (fb *fallback) Process(ctx context.Context, m *raftpb.Message) error {
	return fb.process(ctx, fabric.MemberID(m.GetFrom()), m)
}

// ProcessFrom is like Process, for a message that arrived on the stream from a peer, or that its sender
// has forwarded in a post.
func (fb *fallback) ProcessFrom(ctx context.Context, id types.ID, m *raftpb.Message) error {
	from := fabric.MemberID(id)
	if err := fb.checkHeader(m, from); err != nil {
		fb.refuseOnStream(from, m, err)
		return nil
	}

	// rafthttp would log every refusal, without a limit.
	err := fb.process(ctx, from, m)
	if _, refused := errors.AsType[RefusedError](err); refused {
		return nil
	}
	return err
}

func (fb *fallback) process(ctx context.Context, from fabric.MemberID, m *raftpb.Message) error {
	p := fb.peers.get(types.ID(from))
	if err := wire.CheckMessage(m, from); err != nil {
		if p != nil {
			p.refuse(err)
		}
		return RefusedError{error: err}
	}

	if p != nil {
		p.metrics.Received(m.GetType(), metrics.FormRafthttp)
		p.rafthttp.lastMessage.Set(time.Now())
		if p.mayUseRafthttp() {
			p.demandRafthttpFor(m)
		}
	}

	shown, rest := splitProof(m)
	if shown != nil {
		m.ProtoReflect().SetUnknown(rest)
	}

	// rafthttp does not tell which process of the peer has sent a message. That matters unless the
	// process is stock etcd, which sends no proof field. The encoding of appends drops that field.
	if shown != nil || m.GetType() == raftpb.MsgApp {
		return fb.stepper.stepVia(ctx, from, m, (*engine.Engine).ReceiveUnidentified)
	}
	return fb.stepper.stepFrom(ctx, from, m)
}

func (fb *fallback) IsIDRemoved(id uint64) bool { return fb.raft.IsIDRemoved(id) }

func (fb *fallback) ReportUnreachable(id uint64) { fb.raft.ReportUnreachable(id) }

func (fb *fallback) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	if p := fb.peers.get(types.ID(id)); p != nil {
		p.rafthttp.run.snapshotEnded()
	}
	fb.raft.ReportSnapshot(id, status)
}

// rafthttpPeer holds the state that decides whether rafthttp is used with a peer, and at which URL.
type rafthttpPeer struct {
	run rafthttpRun

	// unknownToPeer is set while the peer does not know this member and therefore does not dial it.
	// The peer learns of this member from raft's messages, so they use rafthttp until then, even
	// with Config.RequireFabric.
	unknownToPeer atomic.Bool
	// urlChanged is when one of the peer's URLs was removed. Streams opened before then may still
	// use that URL.
	urlChanged timing.Instant
	// noFabricSince is when the last fabric stopped reaching the peer. It is unset while a fabric
	// reaches it.
	noFabricSince timing.Instant
	// lastMessage is when the last message arrived over rafthttp.
	lastMessage timing.Instant
	// lastTrustedPost is when the last post was accepted because the peer was not connected.
	lastTrustedPost timing.Instant
	// lastHandshake is when the peer last answered a dial, and so received this member's token.
	lastHandshake timing.Instant
}

// mayUseRafthttp reports whether messages to the peer may be sent over rafthttp.
func (p *peer) mayUseRafthttp() bool {
	return !p.env.cfg.RequireFabric || p.rafthttp.unknownToPeer.Load()
}

// isRafthttpOnly reports whether rafthttp reaches the peer although no fabric has reached it for
// Config.Network.RetryInterval.
func (p *peer) isRafthttpOnly() bool {
	interval := p.env.cfg.Network.RetryInterval

	// The delay is needed because rafthttp may be the last to notice that a process has exited.
	_, noFabric := p.rafthttp.noFabricSince.Get()
	if !noFabric || p.rafthttp.noFabricSince.Within(interval) {
		return false
	}

	// A peer that has a fabric for its own messages serves no stream before the first post.
	if p.links.Connected() {
		return p.mayUseRafthttp()
	}

	// rafthttp considers a partitioned or hung peer active for five seconds, so look for a sign of life.
	return !p.rafthttpActiveSince().IsZero() && p.rafthttp.lastMessage.Within(interval)
}

// reconnect makes rafthttp redial a peer that has just responded at a new URL. Otherwise rafthttp
// would keep its streams to the old URL until the peer's process exits.
func (fb *fallback) reconnect(p *peer) {
	at, behind := p.rafthttp.urlChanged.Get()
	if !behind || !p.mayUseRafthttp() {
		return
	}

	p.rafthttp.urlChanged.Clear()
	if since := p.rafthttpActiveSince(); since.IsZero() || since.After(at) {
		return // No stream from before the change is left.
	}

	// Stopping waits for rafthttp's goroutines, which must not delay the caller.
	fb.wg.Go(func() {
		p.rafthttp.run.mu.Lock()
		defer p.rafthttp.run.mu.Unlock()
		p.stopRafthttpLocked()
		p.startRafthttpLocked()
	})
}
