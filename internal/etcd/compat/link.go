package compat

import (
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// A link holds the state that decides whether rafthttp is used with a peer, and at which URL. It implements
// transport.FallbackLink.
type link struct {
	fb   *fallback
	peer transport.FallbackPeer
	run  runState

	// unknownToPeer is set while the peer does not know this member and therefore does not dial it.
	// The peer learns of this member from raft's messages, so they use rafthttp until then, even
	// with Config.RequireFabric.
	unknownToPeer atomic.Bool
	// checking is set while Check runs in the background.
	checking atomic.Bool

	// urlChanged is when one of the peer's URLs was removed. Streams opened before then may still
	// use that URL.
	urlChanged timing.Instant
	// lastMessage is when the last message arrived over rafthttp.
	lastMessage timing.Instant
	// lastTrustedPost is when the last post was accepted because the peer was not connected.
	lastTrustedPost timing.Instant
	// lastHandshake is when the peer last answered a dial, and so received this member's token.
	lastHandshake timing.Instant
	// reportedRemoval is when the peer sent removedNotice.
	reportedRemoval timing.Instant
	// driftAt is when clock drift was last logged.
	driftAt timing.Instant
}

// idField returns the log field that identifies the peer.
func (l *link) idField() slog.Attr { return memberField("remote-peer-id", l.peer.ID) }

// allowed reports whether messages to the peer may be sent over rafthttp.
func (l *link) allowed() bool { return !l.fb.cfg.RequireFabric || l.unknownToPeer.Load() }

// Prepare makes rafthttp run for long enough to carry m, and adds this member's proof to a copy of m.
func (l *link) Prepare(m *raftpb.Message) *raftpb.Message {
	if !l.allowed() {
		return nil
	}

	l.demandFor(m)
	l.peer.Metrics.Sent(m.GetType(), metrics.FormRafthttp)
	if m.GetType() == raftpb.MsgSnap {
		l.run.snapshots.Add(1)
	} else if l.peer.State().OnFabric {
		l.peer.Metrics.Fallback(metrics.FallbackTooLarge)
	}
	return l.withProof(m)
}

// ActiveSince returns the time since which rafthttp has reached the peer, or the zero time.
func (l *link) ActiveSince() time.Time {
	if !l.run.running.Load() {
		return time.Time{}
	}
	return l.fb.stock.ActiveSince(l.peer.ID)
}

// Responds reports whether rafthttp would deliver a message to the peer now.
func (l *link) Responds() bool {
	// A peer that has a fabric for its own messages serves no stream before the first post.
	if l.peer.Links.Connected() {
		return l.allowed()
	}

	// rafthttp considers a partitioned or hung peer active for five seconds, so look for a sign of life.
	return !l.ActiveSince().IsZero() && l.lastMessage.Within(l.fb.cfg.Network.RetryInterval)
}

// Check updates the peer's activity and its demand for rafthttp, and compares the clocks.
func (l *link) Check(update func()) {
	l.checkClock(l.peer.Links.ClockLead())

	if !l.run.running.Load() && !l.needed() {
		update()
		return
	}

	// Every call to rafthttp can block for seconds, while it removes a peer whose stream is stalled.
	if !l.checking.CompareAndSwap(false, true) {
		return
	}
	l.fb.wg.Go(func() {
		defer l.checking.Store(false)
		update()
		l.checkDemand()
	})
}

// These are the limit and the interval of rafthttp's warning about clock drift.
const (
	maxClockDrift      = time.Second
	clockDriftInterval = 30 * time.Second
)

// checkClock warns if lead, by which this member's clock is ahead of the peer's, is too large. It stands in
// for rafthttp's prober, and uses the same words because operators search for them.
func (l *link) checkClock(lead time.Duration) {
	if l.run.running.Load() || lead <= maxClockDrift {
		return
	}

	if l.driftAt.Every(time.Now(), clockDriftInterval) {
		l.fb.lg.Warn("prober found high clock drift", l.fb.idField(), l.idField(), slog.Duration("clock-drift", lead))
	}
}

// WarnInactive logs rafthttp's warning, for which operators search. While rafthttp still reaches the peer, it is
// left to give the warning itself.
func (l *link) WarnInactive(why error) bool {
	if !l.ActiveSince().IsZero() {
		return false
	}

	l.fb.lg.Warn(inactiveWarning, memberField("peer-id", l.peer.ID), slog.Any("error", why))
	return true
}

// Dialed follows the dials of the mesh, which show what the peer runs, what it knows, and where it is.
func (l *link) Dialed(event transport.DialEvent, err error) {
	switch event {
	case transport.DialResponded:
		// The peer now knows this member, or has restarted with another transport.
		l.unknownToPeer.Store(false)
		l.reconnect()
	case transport.DialAnswered:
		l.lastHandshake.Set(time.Now())
	case transport.DialConnected:
		l.reportedRemoval.Clear()
	case transport.DialFailed:
		l.dialFailed(err)
	}
}

func (l *link) dialFailed(err error) {
	if l.reportedRemoval.Within(removalMemory) {
		chans.Offer(l.fb.stock.ErrorC, transport.ErrRemoved) // If the channel is full, the member stops anyway.
	}

	// A peer that does not know this member can learn of it only over rafthttp.
	if l.fb.cfg.RequireFabric && errors.Is(err, network.ErrUnknownMember) {
		l.unknownToPeer.Store(true)
	}
	l.checkDemand()
}

// SetURLs changes the peer's URLs, and notes whether rafthttp may still be using a removed one.
func (l *link) SetURLs(urls []string) {
	l.run.mu.Lock()
	defer l.run.mu.Unlock()

	l.fb.stock.UpdatePeer(l.peer.ID, urls)
	for _, former := range l.run.urls {
		if !slices.Contains(urls, former) {
			l.urlChanged.Set(time.Now())
		}
	}
	l.run.urls = urls
}

// reconnect makes rafthttp redial a peer that has just responded at a new URL. Otherwise rafthttp
// would keep its streams to the old URL until the peer's process exits.
func (l *link) reconnect() {
	at, behind := l.urlChanged.Get()
	if !behind || !l.allowed() {
		return
	}

	l.urlChanged.Clear()
	if since := l.ActiveSince(); since.IsZero() || since.After(at) {
		return // No stream from before the change is left.
	}

	// Stopping waits for rafthttp's goroutines, which must not delay the caller.
	l.fb.wg.Go(func() {
		l.run.mu.Lock()
		defer l.run.mu.Unlock()
		l.stopLocked()
		l.startLocked()
	})
}

func (l *link) Pause(on bool) {
	l.run.mu.Lock()
	defer l.run.mu.Unlock()

	l.run.paused = on
	l.fb.pausePeer(l.peer.ID, on)
}

func (l *link) Close() {
	l.run.mu.Lock()
	defer l.run.mu.Unlock()
	l.stopLocked()
}
