package reach

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/base/suspect"
)

// LinkConfig holds the timers of the link table.
type LinkConfig struct {
	// SuspectAfter is the shortest silence after which a peer is suspected. The default is 60ms.
	// etcd-dv and package mesh override it with the constant [SuspectAfter].
	SuspectAfter time.Duration
	// Heartbeat is the longest interval between two rows shortly after a sign of a failure. A link
	// counts as down when no row has arrived for about one and a half of the peer's intervals.
	Heartbeat time.Duration
	// IdleHeartbeat is the longest interval at other times. Both intervals must be positive.
	IdleHeartbeat time.Duration
}

const (
	// MaxLinkPeers is the largest number of peers for which a member's links fit into its row. A
	// member that gets more peers stops using relays until it restarts.
	MaxLinkPeers = 31

	// MaxSectionLen is the greatest length of the result of Router.Section.
	MaxSectionLen = fabric.SectionHeaderLen + linksFixedLen + 8*MaxLinkPeers

	// WarmUpIdleAfter replaces Config.IdleAfter during the warm-up period. Every heartbeat wakes
	// all peers, and members that start together are short of CPU.
	WarmUpIdleAfter = 4 * SuspectAfter
)

// linkTable records which members have direct links to each other. Each member publishes the peers
// that it hears without a relay. Members do not need to agree on the table or to persist it,
// because a wrong entry costs at most a relay connection that fails or is not needed.
// See docs/design/network.md#relays.
type linkTable struct {
	cfg      Config
	detector *suspect.Detector[fabric.MemberID]
	changes  uint64 // the last result of detector.Changes

	own     linkEntry
	section []byte // the encoding of own

	graph graph // nil if it must be rebuilt
	dirty bool  // the graph has changed since the peers' connectivity was last updated

	activeAt    time.Duration // time of the last sign of a failure
	publishedAt time.Duration // when the row last went to all peers
	checkAt     time.Duration // when own.hears is next recomputed

	ownDelay heartbeatDelay
}

const (
	// delayMemory is how long a late heartbeat counts as a sign that this member is short of CPU.
	delayMemory = time.Second
	// maxOwnDelay bounds the effect of one long pause.
	maxOwnDelay = 250 * time.Millisecond
)

// A heartbeatDelay is the longest recent delay of this member's heartbeats.
type heartbeatDelay struct {
	longest time.Duration
	until   time.Duration
}

func (d *heartbeatDelay) record(now, delay time.Duration) {
	if delay = min(delay, maxOwnDelay); delay >= d.at(now) {
		*d = heartbeatDelay{longest: delay, until: now + delayMemory}
	}
}

func (d *heartbeatDelay) at(now time.Duration) time.Duration {
	if now >= d.until {
		return 0
	}
	return d.longest
}

// peerLinks is a peer's entry in the link table.
type peerLinks struct {
	entry linkEntry // as last published by the peer
	value []byte    // the encoding of entry, or nil if the peer has not published any

	incarnation   uint64 // of the peer's newest row
	version       uint64 // of the peer's newest row
	directVersion uint64 // of the newest row that did not come through a relay; at most version
}

func newLinkTable(cfg Config, now time.Duration) *linkTable {
	after := cmp.Or(cfg.Links.SuspectAfter, 60*time.Millisecond)
	limits := suspect.Limits{After: after, Max: max(time.Second, after)}

	t := &linkTable{
		cfg:         cfg,
		detector:    suspect.NewDetector[fabric.MemberID](now, limits, suspect.DefaultGrace, nil),
		own:         linkEntry{heartbeat: cfg.Links.Heartbeat},
		activeAt:    now,
		publishedAt: now,
	}
	t.section = t.own.appendSection(nil)
	return t
}

func (t *linkTable) invalidate() {
	t.graph = nil
	t.dirty = true
}

// forget discards a peer's entry, so that its next row is accepted whatever its incarnation.
func (t *linkTable) forget(l *peerLinks) {
	*l = peerLinks{}
	t.invalidate()
}

func (t *linkTable) setPeers(now time.Duration, peers []*routedPeer) {
	var ids []fabric.MemberID
	for _, p := range peers {
		if p.id != t.cfg.Self {
			ids = append(ids, p.id)
		}
	}

	t.detector.SetPeers(now, ids)
	t.invalidate()
}

func (t *linkTable) deadline(now time.Duration) time.Duration {
	if t.dirty {
		return now
	}
	return min(t.publishedAt+t.own.heartbeat, t.detector.Deadline())
}

// advance updates this member's entry. It reports whether the row must go to all peers, because the
// entry has changed or a heartbeat is due.
func (t *linkTable) advance(now time.Duration) (publish bool) {
	t.ownDelay.record(now, now-t.publishedAt-t.own.heartbeat)
	if now >= t.detector.Deadline() {
		t.detector.Advance(now)
	}
	if changes := t.detector.Changes(); changes != t.changes {
		// A peer became suspected, or recovered.
		t.changes = changes
		t.activeAt = now
		t.checkAt = now
	}

	// Links also expire through the mere passage of time, which Changes does not count.
	changed := false
	if now >= t.checkAt {
		t.checkAt = now + t.cfg.Links.Heartbeat
		if hears := t.detector.Hears(); !slices.Equal(hears, t.own.hears) {
			t.own.hears = hears
			t.invalidate()
			changed = true
		}
	}
	if heartbeat := t.heartbeat(now); heartbeat != t.own.heartbeat {
		t.own.heartbeat = heartbeat
		changed = true
	}

	if changed {
		t.section = t.own.appendSection(t.section[:0])
	} else if now < t.publishedAt+t.own.heartbeat {
		return false
	}
	t.publishedAt = now
	return true
}

// heartbeat returns the interval that this member should announce.
func (t *linkTable) heartbeat(now time.Duration) time.Duration {
	idleAfter := t.cfg.IdleAfter
	if now < t.cfg.WarmUp {
		idleAfter = WarmUpIdleAfter
	}

	if now-t.activeAt < idleAfter {
		return t.cfg.Links.Heartbeat
	}
	return t.cfg.Links.IdleHeartbeat
}

// idle reports whether this member has announced the long heartbeat interval.
func (t *linkTable) idle() bool {
	return t.own.heartbeat != t.cfg.Links.Heartbeat
}

// graphOf returns the table as a graph with an element for each of peers, followed by one for this
// member.
func (t *linkTable) graphOf(peers []*routedPeer) graph {
	if t.graph != nil {
		return t.graph
	}

	self := len(peers)
	bits := func(ids []fabric.MemberID) (set uint64) {
		for _, id := range ids {
			if i, found := search(peers, id); found {
				set |= 1 << i
			} else if id == t.cfg.Self {
				set |= 1 << self
			}
		}
		return set
	}

	for _, p := range peers {
		if p.links.value == nil {
			// A peer that has published no entry is assumed to hear this member only.
			t.graph = append(t.graph, 1<<self)
		} else {
			t.graph = append(t.graph, bits(p.links.entry.hears))
		}
	}
	t.graph = append(t.graph, bits(t.own.hears))
	return t.graph
}

// row processes a row of the peer whose entry is l. direct is false if the row came through a
// relay. fresh reports whether the row counted as a sign of life.
func (t *linkTable) row(now time.Duration, l *peerLinks, row *fabric.Row, direct bool) (fresh bool, err error) {
	if row.Incarnation < l.incarnation {
		if !direct || l.directVersion > 0 {
			return false, nil
		}
		// The higher incarnation was seen only through a relay, so trust the row that arrived directly.
		t.forget(l)
	}
	if row.Incarnation != l.incarnation {
		l.incarnation = row.Incarnation
		l.version = 0
		l.directVersion = 0
	}

	// A row that a relay delivered first still proves that the direct link works. Suppose that a cut
	// link has healed but is slower than the relay. Every row then arrives over it as a duplicate, and
	// if duplicates did not count, the members might never leave the relay.
	newest := row.Version > l.version
	newestDirect := direct && row.Version > l.directVersion
	if !newest && !newestDirect {
		return false, nil
	}
	if newestDirect {
		l.directVersion = row.Version
	}
	l.version = max(l.version, row.Version)
	t.detector.Heard(now, row.Owner, newestDirect)

	section, ok := fabric.FindSection(row.Sections, sectionid.Links)
	if !newest || !ok || bytes.Equal(section.Value, l.value) {
		return true, nil
	}
	entry, err := parseLinks(section.Value)
	if err != nil {
		return true, err
	}

	// The peer has shortened its heartbeat interval because it suspects a failure. That failure may
	// affect all links, so do the same.
	if entry.heartbeat < l.entry.heartbeat {
		t.activeAt = now
	}

	l.entry = entry
	l.value = append(l.value[:0], section.Value...)
	t.detector.SetHeartbeat(row.Owner, entry.heartbeat)
	t.invalidate()
	return true, nil
}
