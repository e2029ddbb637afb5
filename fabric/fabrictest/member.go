package fabrictest

import (
	"bytes"

	"github.com/raftdv/dv/fabric"
)

// member is the handler for one incarnation of a member. Every call checks the port's behavior
// against the contract. All fields are guarded by env.mu.
type member struct {
	e       *env
	id      fabric.MemberID
	gen     int  // number of earlier incarnations
	stopped bool // the port was closed or killed and must make no more calls
	crashed bool // the port was killed
	peers   map[fabric.MemberID]*peerView

	stalled bool          // the test has blocked delivery to this member with Cluster.Stall
	gate    chan struct{} // if not nil, Deliver blocks until it is closed

	// These hooks let a case act inside handler calls. They run without locks held. delay runs at
	// the start of every Deliver, Gap, Row and Link call.
	delay     func()
	onDeliver func(from fabric.MemberID, frames []fabric.Frame)
	onResolve func([]fabric.Resolution)
}

// peerView records what a member has received from one peer.
type peerView struct {
	inside string        // name of the handler method that is running for this peer, if any
	gate   chan struct{} // the member's gate when Deliver was last called for this peer
	gen    int           // latest incarnation of the peer that has been seen
	lanes  [fabric.Lanes]laneView
	order  []uint64     // IDs of the frames of all lanes, in delivery order
	rows   []fabric.Row // in delivery order
	links  []fabric.LinkState
	link   fabric.LinkState
}

type laneView struct {
	next      uint64 // next expected link sequence number
	delivered uint64
	gapped    uint64
	strands   map[int]uint64 // ID of the last frame delivered, by msg.strand
}

func (m *member) incarnation() uint64 { return uint64(m.gen) + 1 }

// peer returns the record for one peer, creating it if necessary. The caller must hold env.mu.
func (m *member) peer(id fabric.MemberID) *peerView {
	p := m.peers[id]
	if p == nil {
		p = &peerView{gen: m.e.members[id].gen}
		p.reset()
		m.peers[id] = p
	}
	return p
}

func (p *peerView) reset() {
	for l := range p.lanes {
		p.lanes[l] = laneView{next: 1, strands: make(map[int]uint64)}
	}
}

func (m *member) isStopped() bool {
	m.e.mu.Lock()
	defer m.e.mu.Unlock()
	return m.stopped
}

func (m *member) markStopped() {
	m.e.mu.Lock()
	defer m.e.mu.Unlock()
	m.stopped = true
}

// blockDeliver makes Deliver block until unblockDeliver is called.
func (m *member) blockDeliver() {
	m.e.mu.Lock()
	defer m.e.mu.Unlock()
	if m.gate == nil {
		m.gate = make(chan struct{})
	}
}

func (m *member) unblockDeliver() {
	m.e.mu.Lock()
	defer m.e.mu.Unlock()
	m.unblockDeliverLocked()
}

func (m *member) unblockDeliverLocked() {
	if m.gate != nil {
		close(m.gate)
		m.gate = nil
	}
}

// isBlockedOn reports whether a Deliver call for the given peer is blocked.
func (m *member) isBlockedOn(peer fabric.MemberID) bool {
	m.e.mu.Lock()
	defer m.e.mu.Unlock()
	gate := m.peer(peer).gate
	return gate != nil && gate == m.gate
}

// begin records the start of a handler call for a peer, and returns a function that records its
// end. It reports a violation if another call for that peer is running or the port has stopped.
func (m *member) begin(call string, peer fabric.MemberID) (end func()) {
	e := m.e
	e.mu.Lock()
	p := m.peer(peer)
	linger := m.delay
	if m.stopped {
		e.violateLocked("P9: %s was called at %s for peer %s after Close or Kill had returned", call, m.id, peer)
	}
	nested := p.inside != ""
	if nested {
		e.violateLocked("D3: %s and %s ran at the same time at %s for peer %s", p.inside, call, m.id, peer)
	}
	p.inside = call
	e.mu.Unlock()

	// The delay runs while the call is marked as running, which gives others time to overlap it.
	if linger != nil {
		linger()
	}

	return func() {
		e.mu.Lock()
		if !nested {
			p.inside = ""
		}
		e.mu.Unlock()
	}
}

// Deliver implements fabric.Handler.
func (m *member) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	defer m.begin("Deliver", from)()

	m.e.mu.Lock()
	for i := range frames {
		m.delivered(from, &frames[i])
	}
	gate := m.gate
	hook := m.onDeliver
	m.peer(from).gate = gate
	m.e.mu.Unlock()

	if hook != nil {
		hook(from, frames)
	}
	if gate == nil {
		return
	}

	<-gate
	m.e.mu.Lock()
	defer m.e.mu.Unlock()

	// Check the frames again, because their bytes must stay valid until Deliver returns (rule D2).
	for i := range frames {
		if s := m.e.frame(frames[i].Stream); s != nil {
			m.checkBytes(s, &frames[i])
		}
	}
}

// delivered validates and records one delivered frame. The caller must hold env.mu.
func (m *member) delivered(from fabric.MemberID, f *fabric.Frame) {
	e := m.e
	s := e.frame(f.Stream)
	var d *destination
	if s != nil {
		d = s.to(m.id)
	}

	switch {
	case d == nil:
		e.violateLocked("F1: %s received a frame (stream %d, %d bytes) that was never sent to it",
			m.id, f.Stream, len(f.Body))
		return
	case s.from != from:
		e.violateLocked("P4: %s received a frame as coming from %s, but the sender was %s", m.id, from, s.from)
		return
	case d.delivered:
		e.violateLocked("F1: frame %d was delivered to %s twice", s.id, m.id)
		return
	case d.state == refused:
		e.violateLocked("F1: frame %d was refused but still delivered to %s", s.id, m.id)
	}

	d.delivered = true
	m.checkHeader(s, f)
	m.checkBytes(s, f)
	m.checkOrder(s, f)
}

func (m *member) checkHeader(s *sentFrame, f *fabric.Frame) {
	kind := s.kind
	if kind == 0 {
		kind = fabric.KindData
	}
	sameType := f.Kind == kind && f.Class == s.class
	if !sameType || f.Lane != s.lane || f.Timestamp != s.stamp {
		m.e.violateLocked("F1: frame %d arrived with lane %v, class %v, kind %d, timestamp %v; want %v, %v, %d, %v",
			s.id, f.Lane, f.Class, f.Kind, f.Timestamp, s.lane, s.class, kind, s.stamp)
	}
}

func (m *member) checkBytes(s *sentFrame, f *fabric.Frame) {
	if !bytes.Equal(f.Body, s.body()) {
		m.e.violateLocked("F1, D1, D2: body of frame %d is not what was sent (%d bytes, want %d)",
			s.id, len(f.Body), s.size)
	}

	var want []byte
	if s.prefix >= 0 {
		for i := range s.dest {
			if s.dest[i].to == m.id {
				want = s.prefixFor(i)
			}
		}
	}
	if !bytes.Equal(f.Prefix, want) {
		m.e.violateLocked("F1, P6: frame %d arrived at %s with the wrong prefix (%d bytes, want %d)",
			s.id, m.id, len(f.Prefix), len(want))
	}
}

func (m *member) checkOrder(s *sentFrame, f *fabric.Frame) {
	e := m.e
	p := m.peer(s.from)
	if s.gen < p.gen {
		e.violateLocked("D4: %s received a frame from an earlier incarnation of %s", m.id, s.from)
		return
	}
	if s.gen > p.gen {
		// The sender has restarted, so its link sequence numbers begin again.
		p.gen = s.gen
		p.reset()
	}

	v := &p.lanes[s.lane]
	if f.Link != v.next {
		e.violateLocked("F1: %s expected link sequence %d from %s in lane %v, got %d (frame %d)",
			m.id, v.next, s.from, s.lane, f.Link, s.id)
	}
	if last := v.strands[s.strand]; last > s.id && s.strand != unordered {
		e.violateLocked("F1: %s received frame %d from %s in lane %v after the later frame %d",
			m.id, s.id, s.from, s.lane, last)
	}

	v.strands[s.strand] = s.id
	v.next = f.Link + 1
	v.delivered++
	p.order = append(p.order, s.id)
}

// Gap implements fabric.Handler.
func (m *member) Gap(from fabric.MemberID, gap fabric.Gap) {
	defer m.begin("Gap", from)()
	m.e.mu.Lock()
	defer m.e.mu.Unlock()

	e := m.e
	p := m.peer(from)
	if gap.Lane >= fabric.Lanes || gap.Count == 0 {
		e.violateLocked("F1: gap %+v is empty or has an invalid lane", gap)
		return
	}

	v := &p.lanes[gap.Lane]
	if gap.First != v.next {
		e.violateLocked("F1: %s expected link sequence %d from %s in lane %v, got a gap of %d frames starting at %d",
			m.id, v.next, from, gap.Lane, gap.Count, gap.First)
	}
	v.next = gap.First + gap.Count
	v.gapped += gap.Count
}

// Row implements fabric.Handler.
func (m *member) Row(from fabric.MemberID, row fabric.Row) {
	defer m.begin("Row", from)()
	m.e.mu.Lock()
	defer m.e.mu.Unlock()

	e := m.e
	p := m.peer(from)
	if row.Owner != from {
		e.violateLocked("P4: %s received a row from %s that is owned by %s", m.id, from, row.Owner)
	}
	if !bytes.Equal(row.Sections, rowSections(row.Incarnation, row.Version)) {
		e.violateLocked("P5, D1, D2: row %d.%d of %s is not what was published", row.Incarnation, row.Version, from)
	}

	row.Sections = nil // The bytes belong to the port (rule D2).
	if n := len(p.rows); n > 0 && !row.Newer(&p.rows[n-1]) {
		e.violateLocked("P5: %s received row %d.%d of %s after %d.%d, but versions must increase",
			m.id, row.Incarnation, row.Version, from,
			p.rows[n-1].Incarnation, p.rows[n-1].Version)
	}
	p.rows = append(p.rows, row)
}

// Resolve implements fabric.Handler.
func (m *member) Resolve(settled []fabric.Resolution) {
	m.e.mu.Lock()
	if m.stopped {
		m.e.violateLocked("P9: Resolve was called at %s after Close or Kill had returned", m.id)
	}
	for _, r := range settled {
		m.e.resolved(m, r)
	}
	hook := m.onResolve
	m.e.mu.Unlock()

	if hook != nil {
		hook(settled)
	}
}

// Link implements fabric.Handler.
func (m *member) Link(peer fabric.MemberID, state fabric.LinkState) {
	defer m.begin("Link", peer)()
	m.e.mu.Lock()
	defer m.e.mu.Unlock()

	p := m.peer(peer)
	if !state.Up && state.Err == nil {
		m.e.violateLocked("P4: the link from %s to %s was reported down without a reason", m.id, peer)
	}
	if state.Up && state.Err != nil {
		m.e.violateLocked("P4: the link from %s to %s was reported up with an error: %v", m.id, peer, state.Err)
	}
	if state.Up && state.Incarnation != 0 && state.Incarnation < p.link.Incarnation {
		m.e.violateLocked("D4: %s saw incarnation %d of %s after incarnation %d",
			m.id, state.Incarnation, peer, p.link.Incarnation)
	}

	// After a restart the first call may be Gap, which does not identify the incarnation.
	restarted := state.Up && state.Incarnation > p.link.Incarnation
	if now := m.e.members[peer].gen; restarted && p.gen < now {
		p.gen = now
		p.reset()
	}

	// Remember the highest incarnation across reports that may omit it.
	if state.Incarnation == 0 || !state.Up {
		state.Incarnation = max(state.Incarnation, p.link.Incarnation)
	}
	p.link = state
	p.links = append(p.links, state)
}
