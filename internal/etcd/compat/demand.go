package compat

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/timing"
)

// For each of its peers, rafthttp keeps four streams, two probers and megabytes of buffers. A peer is
// therefore added to it only on demand:
//
//  1. rafthttp runs while link.needed is true or while it carries messages, and for settleTime longer.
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

// A runState records whether rafthttp runs for a peer, and until when.
type runState struct {
	// snapshots counts the snapshots whose result rafthttp has yet to report, which may take any time.
	snapshots atomic.Int32

	// mu serializes adding the peer to rafthttp and removing it, and writes to the fields below.
	// rafthttp's reports and its logger must not take mu, because the removal waits for them.
	mu      sync.Mutex
	running atomic.Bool
	until   timing.Instant

	// Reading these fields requires mu too.
	started chan struct{} // closed while rafthttp runs
	urls    []string
	paused  bool
}

// expired reports whether rafthttp runs although there is no more demand.
func (r *runState) expired() bool {
	until, _ := r.until.Get()
	return r.running.Load() && r.snapshots.Load() == 0 && time.Now().After(until)
}

// snapshotEnded counts the result of a snapshot. That can arrive after a stop has reset the count.
func (r *runState) snapshotEnded() {
	for {
		n := r.snapshots.Load()
		if n == 0 || r.snapshots.CompareAndSwap(n, n-1) {
			return
		}
	}
}

// needed reports whether rafthttp must be ready to carry messages to or from the peer.
func (l *link) needed() bool {
	if l.fb.cfg.RequireFabric {
		return l.unknownToPeer.Load()
	}

	// Without the stream fabric, no other open connection could take over from a fabric that fails.
	hasStandby := slices.Contains(l.fb.cfg.Network.Fabrics, mesh.FabricStream)
	state := l.peer.State()
	sendsDirectly := state.OnFabric && !state.OnRelay
	return !hasStandby || !sendsDirectly || !l.peer.Links.Connected()
}

// demand makes rafthttp run for the peer, unless that has been removed. transfer is the time that
// the caller's message may need, behind the earlier ones.
func (l *link) demand(transfer time.Duration) {
	r := &l.run
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	left := settleTime
	if until, ok := r.until.Get(); ok {
		left = max(left, until.Sub(now))
	}
	r.until.Set(now.Add(min(left+transfer, maxSettleTime)))

	l.startLocked()
}

// demandFor makes rafthttp run for long enough to carry m.
func (l *link) demandFor(m *raftpb.Message) {
	size := 0
	for _, e := range m.GetEntries() {
		size += len(e.GetData())
	}
	l.demand(time.Duration(size) * timePerByte)
}

// checkDemand starts or stops rafthttp for the peer, as the state of its links requires.
func (l *link) checkDemand() {
	if l.needed() {
		l.demand(0)
		return
	}

	r := &l.run
	if !r.expired() {
		return
	}

	// Stopping waits for rafthttp's goroutines, which must not delay the caller.
	l.fb.wg.Go(func() {
		r.mu.Lock()
		expired := r.expired()
		if expired {
			l.stopLocked()
		}
		r.mu.Unlock()

		if expired {
			l.peer.Notify(stoppedNotice, rafthttp.ConnReadTimeout)
		}
	})
}

// discardStreams makes rafthttp post its next messages. That takes a restart, which is omitted if it
// would abort a snapshot.
func (l *link) discardStreams() {
	r := &l.run
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.running.Load() && r.snapshots.Load() == 0 {
		l.stopLocked()
		l.startLocked()
	}
}

func (l *link) startLocked() {
	r := &l.run
	if r.running.Load() || l.peer.Context.Err() != nil {
		return
	}

	l.fb.addPeer(l.peer.ID, r.urls)
	l.fb.pausePeer(l.peer.ID, r.paused)
	r.running.Store(true)
	close(r.started)
}

func (l *link) stopLocked() {
	r := &l.run
	if !r.running.Load() {
		return
	}

	r.running.Store(false)
	r.started = make(chan struct{})
	l.fb.stock.RemovePeer(l.peer.ID)
	r.snapshots.Store(0)
}

// admitStream reports whether rafthttp should handle a member's request for a stream. It may wait for half of
// the read timeout, in case rafthttp is started for that member.
func (fb *fallback) admitStream(ctx context.Context, id types.ID) bool {
	l := fb.link(id)
	if l == nil {
		return true // rafthttp tells the member that it is unknown or has been removed.
	}
	if !l.allowed() {
		return false
	}

	// For a new peer, the first dial is about to show whether rafthttp is needed.
	if l.peer.State().Known && l.needed() {
		l.demand(0)
	}

	r := &l.run
	r.mu.Lock()
	started := r.started
	r.mu.Unlock()

	// After a refusal the peer dials again, with a new TLS handshake, up to ten times a second.
	ctx, cancel := context.WithTimeout(ctx, rafthttp.ConnReadTimeout/2)
	defer cancel()

	select {
	case <-started:
		return true
	case <-l.peer.Context.Done():
		return false
	case <-ctx.Done():
		return false
	}
}

// needs reports whether this member depends on rafthttp to reach another. It takes no lock.
func (fb *fallback) needs(id types.ID) bool {
	l := fb.link(id)
	return l == nil || l.needed()
}
