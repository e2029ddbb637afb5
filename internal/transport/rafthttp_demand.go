package transport

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/timing"
)

// For each of its peers, rafthttp keeps four streams, two probers and megabytes of buffers. A peer is
// therefore added to it only on demand:
//
//  1. rafthttp runs while needsRafthttp is true or while it carries messages, and for settleTime longer.
//  2. The two members need not agree. rafthttp posts its messages while it has no stream, and the first
//     post starts rafthttp at the receiver.
//  3. A request for a stream is no demand, or the two members would keep restarting each other's rafthttp.
//     The stream would carry only this member's messages, so it can wait until there is one.

const (
	// settleTime is how long rafthttp keeps running after the last demand, because stopping it drops the
	// messages in flight. etcd's clients wait as long with the default election timeout.
	settleTime = 7 * time.Second
	// Each byte of entries extends that time by timePerByte, which it takes at 1 Mbit/s, up to maxSettleTime.
	timePerByte   = 8 * time.Microsecond
	maxSettleTime = 5 * time.Minute
)

// rafthttpRun records whether rafthttp runs for a peer, and until when.
type rafthttpRun struct {
	// snapshots counts the snapshots whose result rafthttp has yet to report, which may take any time.
	snapshots atomic.Int32

	// mu serializes adding the peer to rafthttp and removing it, and writes to the fields below.
	// rafthttp's reports and its logger must not take mu, because the removal waits for them.
	mu      sync.Mutex
	running atomic.Bool
	until   timing.Instant
	started chan struct{} // closed while rafthttp runs; reading the field requires mu too
}

// expired reports whether rafthttp runs although there is no more demand.
func (r *rafthttpRun) expired() bool {
	until, _ := r.until.Get()
	return r.running.Load() && r.snapshots.Load() == 0 && time.Now().After(until)
}

// snapshotEnded counts the result of a snapshot. That can arrive after a stop has reset the count.
func (r *rafthttpRun) snapshotEnded() {
	for {
		n := r.snapshots.Load()
		if n == 0 || r.snapshots.CompareAndSwap(n, n-1) {
			return
		}
	}
}

// needsRafthttp reports whether rafthttp must be ready to carry messages to or from the peer.
func (p *peer) needsRafthttp() bool {
	if p.env.cfg.RequireFabric {
		return p.rafthttp.unknownToPeer.Load()
	}

	// Without the stream fabric, no other open connection could take over from a fabric that fails.
	hasStandby := slices.Contains(p.env.cfg.Network.Fabrics, mesh.FabricStream)
	sendsDirectly := p.onFabric() && p.routeName() != mesh.FabricRelay
	return !hasStandby || !sendsDirectly || !p.links.Connected()
}

// demandRafthttp makes rafthttp run for the peer, unless that has been removed. transfer is the time that
// the caller's message may need, behind the earlier ones.
func (p *peer) demandRafthttp(transfer time.Duration) {
	r := &p.rafthttp.run
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	left := settleTime
	if until, ok := r.until.Get(); ok {
		left = max(left, until.Sub(now))
	}
	r.until.Set(now.Add(min(left+transfer, maxSettleTime)))

	p.startRafthttpLocked()
}

// demandRafthttpFor makes rafthttp run for long enough to carry m.
func (p *peer) demandRafthttpFor(m *raftpb.Message) {
	size := 0
	for _, e := range m.GetEntries() {
		size += len(e.GetData())
	}
	p.demandRafthttp(time.Duration(size) * timePerByte)
}

// viaRafthttp prepares rafthttp for sending m to the peer, and returns the message to pass to it.
func (p *peer) viaRafthttp(m *raftpb.Message) *raftpb.Message {
	p.demandRafthttpFor(m)
	if m.GetType() == raftpb.MsgSnap {
		p.rafthttp.run.snapshots.Add(1)
	}
	return p.withProof(m)
}

// checkRafthttp starts or stops rafthttp for the peer, as the state of its links requires.
func (p *peer) checkRafthttp() {
	if p.needsRafthttp() {
		p.demandRafthttp(0)
		return
	}

	r := &p.rafthttp.run
	if !r.expired() {
		return
	}

	// Stopping waits for rafthttp's goroutines, which must not delay the caller.
	p.env.wg.Go(func() {
		r.mu.Lock()
		expired := r.expired()
		if expired {
			p.stopRafthttpLocked()
		}
		r.mu.Unlock()

		if expired {
			p.notify(stoppedNotice, p.inner.ReadTimeout())
		}
	})
}

// discardRafthttpStreams makes rafthttp post its next messages. That takes a restart, which is omitted if it
// would abort a snapshot.
func (p *peer) discardRafthttpStreams() {
	r := &p.rafthttp.run
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.running.Load() && r.snapshots.Load() == 0 {
		p.stopRafthttpLocked()
		p.startRafthttpLocked()
	}
}

func (p *peer) startRafthttpLocked() {
	r := &p.rafthttp.run
	if r.running.Load() || p.ctx.Err() != nil {
		return
	}

	p.inner.AddPeer(p.id, p.links.URLs())
	p.inner.PausePeer(p.id, p.links.Paused())
	r.running.Store(true)
	close(r.started)
}

func (p *peer) stopRafthttpLocked() {
	r := &p.rafthttp.run
	if !r.running.Load() {
		return
	}

	r.running.Store(false)
	r.started = make(chan struct{})
	p.inner.RemovePeer(p.id)
	r.snapshots.Store(0)
}

// rafthttpActiveSince returns the time since which rafthttp has reached the peer, or the zero time.
func (p *peer) rafthttpActiveSince() time.Time {
	if !p.rafthttp.run.running.Load() {
		return time.Time{}
	}
	return p.inner.ActiveSince(p.id)
}

// AdmitStream implements FallbackHost.
func (fb *fallback) AdmitStream(ctx context.Context, id types.ID) bool {
	p := fb.peers.get(id)
	if p == nil {
		return true // rafthttp tells the member that it is unknown or has been removed.
	}
	if !p.mayUseRafthttp() {
		return false
	}

	// For a new peer, the first dial is about to show whether rafthttp is needed.
	if p.proven.Load() != nil && p.needsRafthttp() {
		p.demandRafthttp(0)
	}

	r := &p.rafthttp.run
	r.mu.Lock()
	started := r.started
	r.mu.Unlock()

	// After a refusal the peer dials again, with a new TLS handshake, up to ten times a second.
	ctx, cancel := context.WithTimeout(ctx, fb.inner.ReadTimeout()/2)
	defer cancel()

	select {
	case <-started:
		return true
	case <-p.ctx.Done():
		return false
	case <-ctx.Done():
		return false
	}
}

// IsPeer implements FallbackHost.
func (fb *fallback) IsPeer(id types.ID) bool { return fb.peers.get(id) != nil }

// Needs implements FallbackHost.
func (fb *fallback) Needs(id types.ID) bool {
	p := fb.peers.get(id)
	return p == nil || p.needsRafthttp()
}
