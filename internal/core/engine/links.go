package engine

import (
	"bytes"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
)

// This file maintains the link table, from which relays are chosen. Each member publishes the peers
// from which it receives data without a relay. Members do not need to agree on the table or to
// persist it, because a wrong entry costs at most a relay connection that fails or is not needed.
// See docs/decisions/0006-order-and-relays.md.

// LinkConfig holds the timers of the link table.
type LinkConfig struct {
	// SuspectAfter is the shortest silence after which a peer is suspected.
	SuspectAfter time.Duration
	// Heartbeat is the longest interval between two transmissions of a member's published state
	// shortly after a sign of a failure, and IdleHeartbeat is the longest interval at other times.
	// A peer's link counts as down when no update has arrived for about one and a half of the
	// peer's intervals.
	Heartbeat, IdleHeartbeat time.Duration
}

const (
	// MaxLinkPeers is the largest number of peers for which the link table fits into the state that
	// a member publishes. A member that gets more peers stops using relays until it restarts.
	MaxLinkPeers = 31
	// WarmUpIdleAfter replaces Config.IdleAfter during the warm-up period. Every heartbeat wakes
	// all peers, and members that start together are short of CPU.
	WarmUpIdleAfter = 4 * SuspectAfter
)

// linkTable is this member's view of which members have direct links to each other.
type linkTable struct {
	cfg      LinkConfig
	detector *barrier.Detector
	changes  uint64 // the last result of detector.Changes

	own     wire.Links
	section []byte // the encoding of own
	// graph has an element for each of Engine.peers, followed by one for this member. It is nil
	// if it must be rebuilt.
	graph reach.Graph
	dirty bool // the graph has changed since routes were last updated

	activeAt    time.Duration // time of the last sign of a failure
	publishedAt time.Duration // when this member's published state last went to all peers
	checkAt     time.Duration // when the list of directly heard peers, own.Hears, is next recomputed
}

// peerLinks is a peer's entry in the link table.
type peerLinks struct {
	wire.Links        // as last published by the peer
	value      []byte // the encoding of Links, or nil if the peer has not published any

	incarnation   uint64 // the peer's incarnation in its newest state update
	version       uint64 // version of the peer's newest state update
	directVersion uint64 // version of the newest state update that did not come through a relay
}

// link is the state of the direct link to a peer.
type link struct {
	known     bool
	direct    bool // the link works in both directions without a relay
	relayable bool // the direct link is down, but a path through other members exists
}

func newLinkTable(cfg LinkConfig, self fabric.MemberID, now time.Duration) (*linkTable, error) {
	d, err := barrier.NewDetector(barrier.DetectorConfig{SuspectAfter: cfg.SuspectAfter}, self, barrier.Config{}, now)
	t := &linkTable{cfg: cfg, detector: d, own: wire.Links{Heartbeat: cfg.Heartbeat}, activeAt: now, publishedAt: now}
	t.section = t.own.AppendSection(nil)
	return t, err
}

func (t *linkTable) invalidate() { t.graph, t.dirty = nil, true }

// linkPeersChanged must be called after a peer was added or removed.
func (e *Engine) linkPeersChanged() {
	t := e.links
	if t == nil {
		return
	}
	if len(e.peers) > MaxLinkPeers {
		e.links = nil
		for _, p := range e.peers {
			e.setLink(p, link{known: true, direct: true})
		}
		return
	}
	var ids []fabric.MemberID
	for _, p := range e.peers {
		ids = append(ids, p.id)
	}
	t.detector.SetMembers(e.now.Mono, barrier.Config{}, ids...)
	t.invalidate()
}

// linksDue returns the time at which advanceLinks must be called.
func (e *Engine) linksDue() time.Duration {
	switch t := e.links; {
	case t == nil || len(e.peers) == 0:
		return math.MaxInt64
	case t.dirty:
		return e.now.Mono
	default:
		return min(t.publishedAt+t.own.Heartbeat, t.detector.Deadline())
	}
}

// advanceLinks updates this member's entry in the link table, schedules its published state to be
// sent if the entry has changed or a heartbeat is due, and updates the routes to peers if the table
// has changed.
func (e *Engine) advanceLinks() {
	t, now := e.links, e.now.Mono
	if t == nil {
		return
	}
	if now >= t.detector.Deadline() {
		t.detector.Advance(now)
	}
	if c := t.detector.Changes(); c != t.changes { // A peer became suspected, or recovered.
		t.changes, t.activeAt, t.checkAt = c, now, now
	}
	changed := false
	if now >= t.checkAt {
		t.checkAt = now + t.cfg.Heartbeat
		if hears := t.detector.Hears(); !slices.Equal(hears, t.own.Hears) {
			t.own.Hears, changed = hears, true
			t.invalidate()
		}
	}
	if h := e.linkHeartbeat(); h != t.own.Heartbeat {
		t.own.Heartbeat, changed = h, true
	}
	if changed {
		t.section = t.own.AppendSection(t.section[:0])
	}
	if changed || now >= t.publishedAt+t.own.Heartbeat {
		t.publishedAt, e.broadcast = now, true
	}
	if !t.dirty {
		return
	}
	t.dirty = false
	g, self := e.linkGraph(), len(e.peers)
	for i, p := range e.peers {
		direct := g.Linked(self, i)
		e.setLink(p, link{known: true, direct: direct, relayable: !direct && len(g.Relays(self, i)) > 0})
	}
}

func (e *Engine) linkHeartbeat() time.Duration {
	idleAfter := e.cfg.IdleAfter
	if e.isWarmingUp() {
		idleAfter = WarmUpIdleAfter
	}
	if e.now.Mono-e.links.activeAt < idleAfter {
		return e.links.cfg.Heartbeat
	}
	return e.links.cfg.IdleHeartbeat
}

// wakeLinks switches to the short heartbeat, so that peers notice a cut link sooner.
func (e *Engine) wakeLinks() {
	if t := e.links; t != nil {
		if t.activeAt = e.now.Mono; t.own.Heartbeat != t.cfg.Heartbeat {
			e.advanceLinks()
		}
	}
}

// isElectionMessage reports whether m is part of an election. A partial partition may have caused
// the election, and then a candidate needs relays to win it.
func isElectionMessage(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgTimeoutNow:
		return true
	}
	return false
}

func (e *Engine) setLink(p *peer, l link) {
	if l != p.link {
		p.link = l
		p.reach.SetConnectivity(e.now.Mono+1, l.direct, l.relayable)
		e.out.Links = append(e.out.Links, p.id)
		e.advancePeer(p)
	}
}

// linkGraph returns the table as a graph. A peer that has not published an entry is assumed to have
// a link to this member only.
func (e *Engine) linkGraph() reach.Graph {
	t, self := e.links, len(e.peers)
	if t.graph != nil {
		return t.graph
	}
	set := func(ids []fabric.MemberID) (s uint64) {
		for _, id := range ids {
			if i, ok := e.find(id); ok {
				s |= 1 << i
			} else if id == e.cfg.Self {
				s |= 1 << self
			}
		}
		return s
	}
	for _, p := range e.peers {
		if p.links.value == nil {
			t.graph = append(t.graph, 1<<self)
		} else {
			t.graph = append(t.graph, set(p.links.Hears))
		}
	}
	t.graph = append(t.graph, set(t.own.Hears))
	return t.graph
}

// relaysTo returns the peers that can relay to the peer id, those closest to it first.
func (e *Engine) relaysTo(id fabric.MemberID) (ids []fabric.MemberID) {
	if target, ok := e.find(id); ok && e.links != nil {
		for _, i := range e.linkGraph().Relays(len(e.peers), target) {
			ids = append(ids, e.peers[i].id)
		}
	}
	return ids
}

// rowLinks records a peer's state update (row) as a sign of life and reads the peer's entry from
// it. direct is false if the row came through a relay. The same row may arrive over several ports.
func (e *Engine) rowLinks(p *peer, row *fabric.Row, direct bool) error {
	t, l := e.links, &p.links
	if row.Incarnation < l.incarnation {
		if !direct || l.directVersion > 0 {
			return nil
		}
		// The higher incarnation was seen only through a relay, so trust the state update that
		// arrived directly.
		e.forgetLinks(p)
	}
	if row.Incarnation != l.incarnation {
		l.incarnation, l.version, l.directVersion = row.Incarnation, 0, 0
	}
	newest := row.Version > l.version
	if direct = direct && row.Version > l.directVersion; direct {
		l.directVersion = row.Version
	}
	if !newest && !direct {
		return nil
	}
	l.version = max(l.version, row.Version)
	t.detector.Heard(e.now.Mono, p.id, direct)
	defer e.advanceLinks()
	s, ok := fabric.FindSection(row.Sections, fabric.SectionLinks)
	if !newest || !ok || bytes.Equal(s.Value, l.value) {
		return nil
	}
	links, err := wire.ParseLinks(p.id, s.Value)
	if err != nil {
		return err
	}
	// The peer has shortened its heartbeat interval because it suspects a failure. That failure may
	// affect all links, so do the same.
	if links.Heartbeat < l.Heartbeat {
		t.activeAt = e.now.Mono
	}
	l.Links, l.value = links, append(l.value[:0], s.Value...)
	t.detector.SetHeartbeat(p.id, links.Heartbeat)
	t.invalidate()
	return nil
}

// forgetLinks discards a peer's entry, so that its next state update is accepted whatever its
// incarnation.
func (e *Engine) forgetLinks(p *peer) {
	if p.links = (peerLinks{}); e.links != nil {
		e.links.invalidate()
	}
}
