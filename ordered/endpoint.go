package ordered

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// An Instant is the time of an input on two clocks. Mono is the member's monotonic clock and is
// used for timeouts. Clock is the fabric's clock and is used for timestamps.
type Instant struct {
	Mono  time.Duration
	Clock fabric.Time
}

// An Endpoint runs the ordering protocol for one member, without performing I/O. It orders frames,
// detects failures, proposes views, and schedules heartbeats and retransmissions. It is a
// deterministic state machine that receives the current time with every input.
//
// # Duties of the caller
//
//  1. Serialize all calls. Instant.Mono must not decrease between them.
//  2. Call Take after each input or batch of inputs, and at Deadline. Perform the resulting actions
//     in the order of their fields.
//  3. Write each Save to stable storage, one at a time, and then call Saved.
//  4. If Publish is set, immediately publish a row with the section from AppendSection to all
//     peers. Otherwise publish it to the members in PublishTo. Increment the row's version each
//     time.
//  5. Pass Sends to the port in order, on a single lane. Call Lost for each destination for which
//     the port rejects the frame or reports it lost.
type Endpoint struct {
	cfg           EndpointConfig
	core          *core
	detector      *barrier.Detector
	peersRevision uint64 // revision of the barrier's peer list that detector and peers reflect
	now           Instant
	clock         clock
	deadline      time.Duration

	peers []*peer
	// links that the port reports as up, including links to non-members, which may join later
	up          map[fabric.MemberID]bool
	relayed     map[fabric.MemberID]bool // peers that are reachable through relays, including non-members
	proposer    proposer
	suspects    []fabric.MemberID
	hears       []fabric.MemberID
	random      *rand.Rand
	activeAt    time.Duration // time of the last activity that requires the fast heartbeat
	heartbeat   time.Duration // current heartbeat interval
	publishedAt time.Duration
	promisedAt  time.Duration // when the local member last advanced the lower bound on its future timestamps
	// time until which the local member counts as an active sender: one Heartbeat after its last
	// frame
	sendsUntil      time.Duration
	faults          []Fault
	stallsCheckedAt time.Duration
	retryAt         time.Duration // time of the next retransmission, or 0 if none is pending
	detectorChanges uint64        // value of detector.Changes when suspects was last computed
	revision        uint64        // value of barrier.Core.Revision when suspects was last computed

	lastSection []byte // the encoded state that AppendSection last returned

	// earliest time at which each non-member may be sent the view again
	notifyAgainAt map[fabric.MemberID]time.Duration
	suspectsDueAt time.Duration // latest time at which suspects must be recomputed
}

// Actions lists the work that the caller must perform, in the order of the fields.
type Actions struct {
	Save    []byte
	Events  []Event
	Sends   []Send
	Publish bool
	// PublishTo lists the members that are waiting for this member's published state (its row),
	// because it acknowledges frames that they sent.
	PublishTo []fabric.MemberID
	// Faults lists protocol violations. The offending members are suspected.
	Faults []Fault
}

// NewEndpoint returns the endpoint for a newly started process. See barrier.New for the meaning of
// saved.
func NewEndpoint(cfg EndpointConfig, saved []byte, now Instant) (*Endpoint, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	cfg.Now = now.Clock.Nanos
	c, err := newCore(cfg.Settings, saved)
	if err != nil {
		return nil, err
	}
	d, err := barrier.NewDetector(cfg.Detector, cfg.Self, c.barrier.Config(), now.Mono)
	if err != nil {
		return nil, err
	}
	e := &Endpoint{cfg: cfg, core: c, detector: d, now: now, heartbeat: cfg.Heartbeat, activeAt: now.Mono, publishedAt: now.Mono, stallsCheckedAt: now.Mono,
		up: map[fabric.MemberID]bool{}, relayed: map[fabric.MemberID]bool{}, notifyAgainAt: map[fabric.MemberID]time.Duration{},
		random: rand.New(rand.NewPCG(uint64(cfg.Self), cfg.Incarnation))}
	e.updatePeers()
	c.barrier.SetHeartbeat(e.heartbeat)
	e.proposer.wantedSince, e.proposer.progressAt = now.Mono, now.Mono
	e.schedule()
	return e, nil
}

// Barrier returns the underlying barrier state machine. The caller may query it, but all inputs must
// go through the Endpoint.
func (e *Endpoint) Barrier() *barrier.Core { return e.core.barrier }

// updatePeers synchronizes the peers and the failure detector with the barrier's peer list.
func (e *Endpoint) updatePeers() {
	b := e.core.barrier
	if b.PeersRevision() == e.peersRevision {
		return
	}
	old := e.peers
	e.peers, e.peersRevision = nil, b.PeersRevision()
	e.detector.SetMembers(e.now.Mono, b.Config(), b.Peers()...)
	for _, id := range b.Peers() {
		if i := slices.IndexFunc(old, func(p *peer) bool { return p.id == id }); i >= 0 {
			e.peers = append(e.peers, old[i])
		} else {
			e.peers = append(e.peers, &peer{id: id, stall: stallState{progressAt: e.now.Mono}})
		}
	}
}

func (e *Endpoint) peer(id fabric.MemberID) *peer {
	for _, p := range e.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

func (e *Endpoint) setNow(now Instant) {
	now.Mono = max(now.Mono, e.now.Mono)
	e.now = now
	e.clock.read(&now)
	e.core.barrier.SetNow(now.Clock.Nanos)
}

// Send sends a copy of body as an agreed or safe frame to all members of the view, including the
// local one, and returns the frame's sequence number. It fails with ErrClass, ErrWindowFull,
// barrier.ErrNotMember or barrier.ErrWedged.
func (e *Endpoint) Send(now Instant, class fabric.Class, body []byte) (seq uint64, err error) {
	e.setNow(now)
	seq, err = e.core.send(now.Clock.Nanos, class, body)
	if err == nil {
		e.activeAt, e.sendsUntil = now.Mono, now.Mono+e.cfg.Heartbeat
	}
	return seq, err
}

// Frame processes an agreed or safe frame from a peer, and retains its body. direct reports whether
// the frame arrived without a relay. Frame returns an error if the frame violates the protocol. The
// peer is then suspected, unless it merely forwarded a well-formed frame.
func (e *Endpoint) Frame(now Instant, from fabric.MemberID, f *fabric.Frame, direct bool) error {
	e.setNow(now)
	e.detector.Heard(now.Mono, from, direct)
	e.activeAt = now.Mono
	err := e.checkSkew("a frame", f.Timestamp)
	if err == nil {
		err = e.core.frame(from, f)
	}
	if err != nil && !isForwarded(from, f) {
		e.blame(from, err)
	}
	return err
}

// Row processes a peer's published state (its row) and reports whether it is newer than all earlier
// rows of that peer. direct reports whether the row arrived without a relay. Rows of non-members
// are ignored.
func (e *Endpoint) Row(now Instant, row *fabric.Row, direct bool) (newer bool, err error) {
	e.setNow(now)
	e.updatePeers()
	p := e.peer(row.Owner)
	if p == nil {
		e.notifyNonMember(row)
		return false, nil
	}
	if row.Incarnation < p.incarnation {
		if !direct || p.directVersion > 0 {
			return false, nil // delayed state update of an earlier incarnation
		}
		// The higher incarnation was seen only in relayed state updates, which can be forged, so
		// trust this directly received update instead.
		e.Restarted(p.id)
	}
	if row.Incarnation > p.incarnation {
		p.directVersion = 0
	}
	newerDirect := direct && row.Version > p.directVersion
	if newerDirect {
		p.directVersion = row.Version
	}
	if row.Incarnation == p.incarnation && row.Version <= p.version {
		if newerDirect { // a relay already delivered this version or a later one
			e.detector.Heard(now.Mono, row.Owner, true)
		}
		return false, nil
	}
	p.incarnation, p.version = row.Incarnation, row.Version
	e.detector.Heard(now.Mono, row.Owner, direct)
	raw, ok := fabric.FindSection(row.Sections, fabric.SectionBarrier)
	if !ok || e.core.barrier.HasRow(row.Owner, row.Incarnation, &raw) {
		return true, nil
	}
	latest, err := barrier.LatestTimestamp(&raw)
	if err == nil {
		p.latestTime = latest.Time
		if err = e.checkSkew("a row", latest); err != nil {
			e.notifyNonMember(row) // the peer's time may stem from an obsolete view, so send it the current one
		}
	}
	if err == nil {
		err = e.core.row(row.Owner, row.Incarnation, &raw)
	}
	e.detector.SetHeartbeat(row.Owner, e.core.barrier.PeerHeartbeat(row.Owner))
	e.blame(row.Owner, err)
	return true, err
}

// reportFault records a protocol violation that the caller detected, and returns err.
func (e *Endpoint) reportFault(now Instant, id fabric.MemberID, err error) error {
	e.setNow(now)
	e.blame(id, err)
	return err
}

// Link records whether the port's link to a peer is up.
func (e *Endpoint) Link(now Instant, peer fabric.MemberID, up bool) {
	e.setNow(now)
	setMember(e.up, peer, up)
	if up {
		e.detector.Up(now.Mono, peer)
		e.retryAt = now.Mono
	} else {
		e.detector.Down(now.Mono, peer)
	}
}

// Relay records whether a peer is reachable through other members. This does not count as evidence
// that the peer is alive.
func (e *Endpoint) Relay(now Instant, peer fabric.MemberID, up bool) {
	e.setNow(now)
	setMember(e.relayed, peer, up)
	if up {
		e.retryAt = now.Mono
	}
}

func (e *Endpoint) canReach(id fabric.MemberID) bool { return e.up[id] || e.relayed[id] }

// Lost records that the port rejected a frame or reported it lost. The frame is retransmitted for
// as long as the destination needs it.
func (e *Endpoint) Lost(now Instant, to fabric.MemberID, s Send) {
	e.setNow(now)
	if p := e.peer(to); p != nil {
		p.unsent = append(p.unsent, s)
		if e.retryAt == 0 {
			e.retryAt = now.Mono + e.cfg.RetryAfter
			e.deadline = min(e.deadline, e.retryAt)
		}
	}
}

// Heard records the arrival of a FIFO or unordered frame, which shows that its sender is alive.
func (e *Endpoint) Heard(now Instant, from fabric.MemberID) {
	e.setNow(now)
	e.detector.Heard(now.Mono, from, true)
}

// UnorderedTimestamps allocates timestamps for n FIFO or unordered frames. See
// barrier.Core.UnorderedTimestamps.
func (e *Endpoint) UnorderedTimestamps(now Instant, n int) fabric.Timestamp {
	e.setNow(now)
	return e.core.barrier.UnorderedTimestamps(now.Clock.Nanos, n)
}

// ObserveTimestamp advances the logical clock to the timestamp of a peer's FIFO or unordered frame.
// If the timestamp is too far ahead, it is ignored and the error wraps ErrClockSkew.
func (e *Endpoint) ObserveTimestamp(now Instant, s fabric.Timestamp) error {
	e.setNow(now)
	err := e.checkSkew("a frame", s)
	if err == nil {
		e.core.barrier.ObserveTimestamp(s)
	}
	return err
}

// Published records that the caller has just published this member's state without being asked to
// by Actions.Publish. This postpones the next heartbeat.
func (e *Endpoint) Published(now Instant) {
	e.setNow(now)
	e.publishedAt = e.now.Mono
}

// Pending records that input from a peer is queued locally, so that the peer is not considered
// silent.
func (e *Endpoint) Pending(now Instant, from fabric.MemberID) {
	e.setNow(now)
	e.detector.Pending(now.Mono, from)
}

// Saved records that the last Actions.Save has reached stable storage.
func (e *Endpoint) Saved(now Instant) {
	e.setNow(now)
	e.core.saved()
}

// SetConfig records the configuration that the local member has applied. See
// barrier.Core.SetConfig.
func (e *Endpoint) SetConfig(now Instant, cfg barrier.Config) error {
	e.setNow(now)
	return e.core.setConfig(cfg)
}

// SetIdleAfter replaces EndpointConfig.IdleAfter.
func (e *Endpoint) SetIdleAfter(now Instant, d time.Duration) {
	e.setNow(now)
	e.cfg.IdleAfter = d
}

// SetFull records whether the application's event queue is full. While it is, the endpoint admits
// no frames and Send fails with ErrWindowFull. The other members wait, and exclude the local member
// after StallAfter.
func (e *Endpoint) SetFull(now Instant, full bool) {
	e.setNow(now)
	e.core.setFull(full)
	e.suspectsDueAt = now.Mono
}

// Deadline returns the monotonic time by which Take must be called.
func (e *Endpoint) Deadline() time.Duration { return e.deadline }

// Take advances time to now and returns the actions that have accumulated since the last call.
func (e *Endpoint) Take(now Instant) Actions {
	e.setNow(now)
	e.updatePeers()
	if now.Mono >= e.detector.Deadline() {
		e.detector.Advance(now.Mono)
	}
	e.checkStalls()
	e.updateSuspects()
	e.propose()
	e.resend()
	e.updateHeartbeat()
	e.sendViews()
	o := e.core.take()
	for _, f := range o.Faults {
		e.blame(f.Member, f.Err)
	}
	a := Actions{Save: o.Save, Events: o.Events, Sends: o.Sends, Publish: o.Publish || now.Mono >= e.publishedAt+e.heartbeat, PublishTo: o.PublishTo, Faults: e.faults}
	for _, id := range a.PublishTo {
		// If id does not receive from this member directly, publish to all, so that another member
		// can forward this member's state.
		a.Publish = a.Publish || !e.core.barrier.Hears(id, e.cfg.Self)
	}
	e.faults = nil
	if a.Publish {
		e.publishedAt = now.Mono
	}
	e.schedule()
	if len(o.Faults) > 0 {
		e.deadline = now.Mono // run again immediately to publish the new suspicions
	}
	return a
}

// updateSuspects passes changes in the failure detector's state to the core.
func (e *Endpoint) updateSuspects() {
	b := e.core.barrier
	if e.detector.Changes() == e.detectorChanges && b.Revision() == e.revision && e.now.Mono < e.suspectsDueAt {
		return
	}
	e.detectorChanges, e.revision, e.suspectsDueAt = e.detector.Changes(), b.Revision(), e.now.Mono+e.cfg.Heartbeat
	suspects := e.detector.Suspects(b.Hears)
	if _, member := b.View(); e.core.full && !member || b.DiskStalled() {
		// A member with a full event queue or a stalled disk would block the group, so it suspects
		// itself to stay out of the view.
		suspects = []fabric.MemberID{e.cfg.Self}
	}
	if !e.isIsolated(suspects) {
		for _, p := range e.peers {
			if p.stall.suspectedUntil > e.now.Mono && !slices.Contains(suspects, p.id) {
				suspects = append(suspects, p.id)
			}
		}
		slices.Sort(suspects)
	}
	if !slices.Equal(suspects, e.suspects) {
		e.suspects, e.activeAt = suspects, e.now.Mono
		e.core.setSuspects(suspects)
	}
	if hears := e.detector.Hears(); !slices.Equal(hears, e.hears) {
		e.hears = hears
		e.core.setHears(hears)
	}
}

// isIsolated reports whether the local member has lost contact with a majority. See
// barrier.Detector.Suspects.
func (e *Endpoint) isIsolated(suspects []fabric.MemberID) bool {
	return slices.Contains(suspects, e.cfg.Self)
}

// resend retransmits lost frames to the peers that are reachable.
func (e *Endpoint) resend() {
	if e.retryAt == 0 || e.now.Mono < e.retryAt {
		return
	}
	e.retryAt = 0
	for _, p := range e.peers {
		unsent := p.unsent
		p.unsent = nil
		for i := range unsent {
			if e.canReach(p.id) {
				e.core.lost(p.id, &unsent[i])
			} else if e.core.needs(p.id, &unsent[i]) {
				p.unsent = append(p.unsent, unsent[i])
			}
		}
	}
}

// sendViews sends the current view to members that are still in an older one after a heartbeat
// interval. Each sender waits in proportion to its position in the view, so that they do not all
// send at once.
func (e *Endpoint) sendViews() {
	v, member := e.core.barrier.View()
	rank := slices.IndexFunc(v.Members, func(m barrier.Instance) bool { return m.Member == e.cfg.Self })
	if !member || rank < 0 {
		rank = len(v.Members)
	}
	for _, p := range e.peers {
		switch {
		case !e.core.barrier.Behind(p.id):
			p.isBehind = false
		case !p.isBehind:
			p.isBehind, p.behindSince = true, e.now.Mono
		case e.now.Mono-p.behindSince >= e.cfg.Heartbeat*time.Duration(1+rank) && e.canReach(p.id):
			p.behindSince = e.now.Mono
			e.core.sendView(p.id)
		}
	}
}

// updateHeartbeat selects the fast or the idle heartbeat interval, and advances the lower bound on
// the local member's future timestamps once per interval.
func (e *Endpoint) updateHeartbeat() {
	beat := e.cfg.IdleHeartbeat
	if e.now.Mono-e.activeAt < e.cfg.IdleAfter {
		beat = e.cfg.Heartbeat
	}
	if beat != e.heartbeat {
		e.heartbeat = beat
		e.core.barrier.SetHeartbeat(beat)
		// publish now, so that peers learn the new interval before they miss a heartbeat
		e.publishedAt = e.now.Mono - beat
	}
	since := e.publishedAt
	// An idle member's promise not to send for a while must be renewed on schedule, even if its
	// state is often published for other reasons.
	if !e.cfg.DisableLookahead {
		since = min(since, e.promisedAt)
	}
	if e.now.Mono >= since+e.heartbeat {
		e.promisedAt = e.now.Mono
		e.core.promise(e.now.Clock.Nanos, e.lookahead())
	}
}

// lookaheadHeartbeats is the length of the period for which an idle member promises in advance to
// send no messages, in units of IdleHeartbeat. One interval lasts until the promise is renewed, and
// the rest covers network delay and clock skew.
const lookaheadHeartbeats = 3

// lookahead returns the length of the period for which the local member promises in advance to send
// no messages, so that others need not wait for it. It returns 0 if the member is likely to send
// next, because its next frame would otherwise get a timestamp as late as the other members'
// promises, and would have to wait for their responses.
func (e *Endpoint) lookahead() time.Duration {
	if e.cfg.DisableLookahead || e.now.Mono < e.sendsUntil || e.core.barrier.SentLast() {
		return 0
	}
	return lookaheadHeartbeats * e.cfg.IdleHeartbeat
}

// schedule updates the deadline.
func (e *Endpoint) schedule() {
	at := min(e.publishedAt+e.heartbeat, e.detector.Deadline())
	if e.retryAt != 0 {
		at = min(at, e.retryAt)
	}
	if e.proposer.dueAt != 0 {
		at = min(at, e.proposer.dueAt)
	}
	for _, p := range e.peers {
		if p.stall.suspectedUntil > e.now.Mono {
			at = min(at, p.stall.suspectedUntil)
		}
	}
	// stall checks are needed only while some peer is blocking progress
	if look := e.stallsCheckedAt + e.stallCheckEvery(); look < at && e.core.barrier.AnyBlocks() {
		at = look
	}
	e.deadline = max(at, e.now.Mono+time.Microsecond)
}
