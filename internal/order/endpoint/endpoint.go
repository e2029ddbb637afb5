package endpoint

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// An Instant is the time of an input on two clocks. Mono is the member's monotonic clock and is
// used for timeouts. Clock is the fabric's clock and is used for timestamps.
type Instant struct {
	Mono  time.Duration
	Clock fabric.Time
}

// never is the deadline of a timer that is not set.
const never = time.Duration(math.MaxInt64)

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
	cfg      Config
	core     *core
	detector *viewchange.Detector
	proposer proposer
	pace     pace
	probe    probe
	leader   fabric.MemberID // see SetLeader
	random   *rand.Rand

	withdrawn        bool // see SetWithdrawn
	keepsSuspectsOut bool // see KeepSuspectsOut

	now             Instant
	clock           clock
	startedAt       time.Duration
	deadline        time.Duration
	resumedAt       time.Duration // when the process was last found to have been paused
	stallsCheckedAt time.Duration
	staysCheckedIn  viewchange.ViewID
	ownCutLag       cutLag
	retryAt         time.Duration // time of the next retransmission, or never

	peers         []*peer
	peersRevision uint64 // revision of the view change's peer list that detector and peers reflect

	// These maps include non-members, which may join later.
	up            map[fabric.MemberID]bool          // links that the port reports as up
	notifyAgainAt map[fabric.MemberID]time.Duration // when a non-member may be sent the view again

	linkChanges uint64 // see LinkChanges

	// suspects, expelled and hears are the lists that updateSuspects last passed to the core.
	suspects        []fabric.MemberID
	expelled        []fabric.MemberID
	hears           []fabric.MemberID
	detectorChanges uint64        // value of detector.Changes when they were computed
	revision        uint64        // value of viewchange.Core.Revision when they were computed
	suspectsDueAt   time.Duration // latest time at which they must be recomputed

	faults []Fault // violations for the next Take
}

// pace holds the times that decide when the local member publishes its row and renews its promise.
type pace struct {
	heartbeat   time.Duration // current interval: Heartbeat or IdleHeartbeat
	activeAt    time.Duration // time of the last activity that requires the fast heartbeat
	publishedAt time.Duration
	promisedAt  time.Duration
	sendsUntil  time.Duration // the member counts as a sender until one Heartbeat after its last frame
}

// publishDueAt returns the time of the next heartbeat.
func (p *pace) publishDueAt() time.Duration {
	return p.publishedAt + p.heartbeat
}

// Actions lists the work that the caller must perform, in the order of the fields.
type Actions struct {
	// Save, unless it is nil, must be written to stable storage. See Endpoint.Saved.
	Save []byte
	// Events lists delivered messages and installed views, in order.
	Events []Event
	// Sends lists the frames to pass to the port.
	Sends []Send
	// Publish reports that the row must be published to all peers.
	Publish bool
	// PublishTo lists the members that are waiting for the row, because it acknowledges frames that
	// they sent.
	PublishTo []fabric.MemberID
	// Faults lists protocol violations. The offending members are suspected.
	Faults []Fault
}

// New returns the endpoint for a newly started process. See viewchange.New for the meaning of
// saved.
func New(cfg Config, saved []byte, now Instant) (*Endpoint, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	cfg.Now = now.Clock.Nanos

	c, err := newCore(cfg.Settings, saved)
	if err != nil {
		return nil, err
	}
	d, err := viewchange.NewDetector(cfg.Detector, cfg.Self, c.viewChange.Config(), now.Mono)
	if err != nil {
		return nil, err
	}

	e := &Endpoint{
		cfg:      cfg,
		core:     c,
		detector: d,
		proposer: proposer{wantedSince: now.Mono, progressAt: now.Mono},
		pace:     pace{heartbeat: cfg.Heartbeat, activeAt: now.Mono, publishedAt: now.Mono},
		// The seed differs between members, yet lets a simulation be replayed.
		random:          rand.New(rand.NewPCG(uint64(cfg.Self), cfg.Incarnation)),
		now:             now,
		startedAt:       now.Mono,
		stallsCheckedAt: now.Mono,
		retryAt:         never,
		up:              map[fabric.MemberID]bool{},
		notifyAgainAt:   map[fabric.MemberID]time.Duration{},
	}

	e.updatePeers()
	c.viewChange.SetHeartbeat(e.pace.heartbeat)
	e.schedule()
	return e, nil
}

// ViewChange returns the state machine that changes the views. The caller may query it, but all inputs
// must go through the Endpoint.
func (e *Endpoint) ViewChange() *viewchange.Core { return e.core.viewChange }

// updatePeers synchronizes the peers and the failure detector with the view change's peer list.
func (e *Endpoint) updatePeers() {
	vc := e.core.viewChange
	if vc.PeersRevision() == e.peersRevision {
		return
	}

	old := e.peers
	e.peers = nil
	e.peersRevision = vc.PeersRevision()
	e.detector.SetMembers(e.now.Mono, vc.Config(), vc.Peers()...)

	for _, id := range vc.Peers() {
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
	e.core.viewChange.SetNow(now.Clock.Nanos)
}

// Send sends a copy of body as an agreed or safe frame to all members of the view, including the
// local one, and returns the frame's sequence number. It fails with ErrClass, ErrBusy,
// viewchange.ErrNotMember or viewchange.ErrWedged.
func (e *Endpoint) Send(now Instant, class fabric.Class, body []byte) (seq uint64, err error) {
	if e.core.full {
		return 0, ErrQueueFull
	}
	return e.SendWhileFull(now, class, body)
}

// SendWhileFull is like Send, but also sends while the event queue is full. The body is the concatenation
// of the parts.
func (e *Endpoint) SendWhileFull(now Instant, class fabric.Class, parts ...[]byte) (seq uint64, err error) {
	e.setNow(now)
	opensTurn := !e.core.viewChange.InTurn()
	seq, err = e.core.send(now.Clock.Nanos, class, parts...)
	if err != nil {
		return 0, err
	}

	if e.cfg.Turns {
		e.follow(seq, opensTurn)
	} else {
		e.pace.activeAt = now.Mono
		e.pace.sendsUntil = now.Mono + e.cfg.Heartbeat
	}
	return seq, nil
}

// LastSent returns the timestamp of the frame that Send last accepted.
func (e *Endpoint) LastSent() fabric.Timestamp { return e.core.lastSent }

// WindowHalfFull reports whether the frames in flight take half of the window or more.
func (e *Endpoint) WindowHalfFull() bool { return e.core.isWindowHalfFull() }

// Frame processes an agreed or safe frame from a peer, and retains its body. direct reports whether
// the frame arrived without a relay. Frame returns an error if the frame violates the protocol. The
// peer is then suspected, unless it merely forwarded a well-formed frame.
func (e *Endpoint) Frame(now Instant, from fabric.MemberID, f *fabric.Frame, direct bool) error {
	e.setNow(now)
	e.detector.Heard(now.Mono, from, direct)
	if !e.cfg.Turns {
		e.pace.activeAt = now.Mono
	}

	// Check before the core sees the timestamp, because the logical clock never goes back.
	err := e.checkSkew("a frame", f.Timestamp)
	if err == nil {
		err = e.core.frame(from, f)
		e.noteForwarded(f)
	}

	if err != nil && !isForwarded(from, f) {
		e.Blame(from, err)
	}
	return err
}

// Row processes a peer's row and reports whether it is newer than all earlier rows of that peer.
// direct reports whether the row arrived without a relay. Rows of non-members are ignored.
func (e *Endpoint) Row(now Instant, row *fabric.Row, direct bool) (newer bool, err error) {
	e.setNow(now)
	e.updatePeers()
	if e.isForeign(row) {
		return false, nil
	}

	p := e.peer(row.Owner)
	if p == nil {
		e.notifyNonMember(row)
		return false, nil
	}

	if row.Incarnation < p.incarnation {
		if !direct || p.directVersion > 0 {
			return false, nil // delayed row of an earlier incarnation
		}
		// The higher incarnation was seen only in relayed rows, which can be forged, so trust this
		// one instead.
		e.Restarted(p.id)
	}
	if row.Incarnation > p.incarnation {
		// Each incarnation counts its own versions.
		p.directVersion = 0
		p.earlierVersions = [2]uint64{}
		e.noteRestart(p)
	}

	newerDirect := direct && row.Version > p.directVersion
	if newerDirect {
		p.directVersion = row.Version
	}
	if row.Incarnation == p.incarnation && row.Version <= p.version {
		// A relay was faster. The row still shows that the direct link works, unless it is so late that the group
		// should keep using the relay.
		if newerDirect && row.Version >= p.earlierVersions[0] {
			e.detector.Heard(now.Mono, row.Owner, true)
		}
		return false, nil
	}

	p.incarnation = row.Incarnation
	p.version = row.Version
	e.detector.Heard(now.Mono, row.Owner, direct)

	// Most rows repeat the previous section.
	raw, ok := fabric.FindSection(row.Sections, sectionid.Barrier)
	if !ok || e.core.viewChange.HasRow(row.Owner, row.Incarnation, &raw) {
		return true, nil
	}

	err = e.applySection(p, row, &raw)
	e.detector.SetHeartbeat(row.Owner, e.core.viewChange.PeerHeartbeat(row.Owner))
	e.Blame(row.Owner, err)
	return true, err
}

// isForeign reports whether a row comes from another group. It must not even count as a heartbeat then.
func (e *Endpoint) isForeign(row *fabric.Row) bool {
	if e.cfg.ExternalConfig {
		return false
	}
	raw, ok := fabric.FindSection(row.Sections, sectionid.Barrier)
	if !ok {
		return false
	}

	view, known := viewchange.SectionView(&raw)
	return known && e.core.viewChange.IsForeign(view)
}

// applySection passes the section of a peer's newest row to the core, unless its timestamps are too
// far ahead.
func (e *Endpoint) applySection(p *peer, row *fabric.Row, raw *fabric.Section) error {
	latest, err := viewchange.LatestTimestamp(raw)
	if err != nil {
		return err
	}

	// Record the time before checking it. If most voters are this far ahead, checkSkew follows them.
	p.latestTime = latest.Time
	if err := e.checkSkew("a row", latest); err != nil {
		// The peer's time may stem from an obsolete view, so send it the current one.
		e.notifyNonMember(row)
		return err
	}

	return e.core.row(row.Owner, row.Incarnation, raw)
}

// reportFault records a protocol violation that the caller detected, and returns err.
func (e *Endpoint) reportFault(now Instant, id fabric.MemberID, err error) error {
	e.setNow(now)
	e.Blame(id, err)
	return err
}

// Link records whether the port's link to a peer is up.
func (e *Endpoint) Link(now Instant, peer fabric.MemberID, up bool) {
	e.setNow(now)
	e.linkChanges++

	if up {
		e.up[peer] = true
		e.detector.Up(now.Mono, peer)
		e.retryAt = now.Mono // Frames may have been waiting for this link.
	} else {
		delete(e.up, peer) // The map must not grow as members are replaced.
		e.detector.Down(now.Mono, peer)
	}
}

// Suspect suspects a peer until it is heard again. With Turns the heartbeat stays slow, so a caller
// that has a faster failure detector should pass on its suspicions.
func (e *Endpoint) Suspect(now Instant, peer fabric.MemberID) {
	e.setNow(now)
	e.detector.Suspect(now.Mono, peer)
}

// Rerouted retransmits the frames that a peer lacks. Call it when frames to the peer take another
// path, because the port may need seconds to report the loss of those on the former one.
func (e *Endpoint) Rerouted(now Instant, peer fabric.MemberID) {
	e.setNow(now)
	if e.core.viewChange.Wedged() {
		e.core.repair(peer)
	} else {
		e.core.resend(peer, e.core.rank, MaxWindow)
	}
}

func (e *Endpoint) canReach(id fabric.MemberID) bool {
	return e.up[id]
}

// retryAfter is the delay before a rejected or lost frame is retransmitted.
const retryAfter = 2 * time.Millisecond

// maxRetries limits the frames that are retransmitted to one peer at a time, if Turns is set.
const maxRetries = 32

// Lost records that the port rejected a frame or reported it lost. The frame is retransmitted for
// as long as the destination needs it.
func (e *Endpoint) Lost(now Instant, to fabric.MemberID, s Send) {
	e.setNow(now)
	p := e.peer(to)
	if p == nil {
		return
	}

	p.unsent = append(p.unsent, s)
	if e.retryAt == never {
		// A port refuses frames after Take has computed the deadline, so bring it forward here.
		e.retryAt = now.Mono + retryAfter
		e.deadline = min(e.deadline, e.retryAt)
	}
}

// Heard records the arrival of a FIFO or unordered frame, which shows that its sender is alive.
func (e *Endpoint) Heard(now Instant, from fabric.MemberID) {
	e.setNow(now)
	e.detector.Heard(now.Mono, from, true)
}

// Published records that the caller has just published the row without being asked to by
// Actions.Publish. This postpones the next heartbeat.
func (e *Endpoint) Published(now Instant) {
	e.setNow(now)
	e.pace.publishedAt = e.now.Mono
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
// viewchange.Core.SetConfig.
func (e *Endpoint) SetConfig(now Instant, cfg viewchange.Config) error {
	e.setNow(now)
	return e.core.setConfig(cfg)
}

// SetIdleAfter replaces Config.IdleAfter.
func (e *Endpoint) SetIdleAfter(now Instant, d time.Duration) {
	e.setNow(now)
	e.cfg.IdleAfter = d
}

// SetFull records whether the application's event queue is full. While it is, the endpoint admits
// no frames and Send fails with ErrBusy. The other members wait, and exclude the local member
// after StallAfter.
func (e *Endpoint) SetFull(now Instant, full bool) {
	e.setNow(now)
	e.core.setFull(full)
	e.suspectsDueAt = now.Mono
}

// SetWithdrawn records whether the local member asks to stay out of the view, because it would block
// the others.
func (e *Endpoint) SetWithdrawn(withdrawn bool) {
	if withdrawn != e.withdrawn {
		e.withdrawn = withdrawn
		e.suspectsDueAt = e.now.Mono
	}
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

	// In this order, a stall can lead to a suspicion and then to a ballot within one call.
	e.checkProbe()
	e.checkStalls()
	e.checkStays()
	e.updateSuspects()
	e.checkInsistence()
	e.propose()

	e.resend()
	e.updateHeartbeat()
	e.sendViews()

	a := e.core.take()
	coreFaults := a.Faults
	for _, f := range coreFaults {
		e.Blame(f.Member, f.Err)
	}
	a.Publish = a.Publish || now.Mono >= e.pace.publishDueAt() || e.needsForwarding(a.PublishTo)
	a.Faults = e.faults
	e.faults = nil
	if a.Publish {
		e.pace.publishedAt = now.Mono
	}

	e.schedule()
	if len(coreFaults) > 0 {
		e.deadline = now.Mono // run again immediately to publish the new suspicions
	}
	return a
}

// Recycle removes the events from the result of the latest Take, and reuses their storage. It is
// optional, and saves an allocation if it is called before the next input.
func (e *Endpoint) Recycle(a *Actions) {
	if !e.HasEvents() {
		clear(a.Events)
		e.core.output.Events = a.Events[:0]
	}
	a.Events = nil
}

// needsForwarding reports whether one of the members does not hear the local one directly. The row
// must then be published to all, so that another member can forward it.
func (e *Endpoint) needsForwarding(to []fabric.MemberID) bool {
	if e.cfg.Turns {
		return false
	}
	for _, id := range to {
		if !e.core.viewChange.Hears(id, e.cfg.Self) {
			return true
		}
	}
	return false
}

// suspectsStale reports whether the detector or the view change has changed since updateSuspects last
// consulted them.
func (e *Endpoint) suspectsStale() bool {
	return e.detector.Changes() != e.detectorChanges || e.core.viewChange.Revision() != e.revision
}

// updateSuspects passes changes in the failure detector's state to the core.
func (e *Endpoint) updateSuspects() {
	if !e.suspectsStale() && e.now.Mono < e.suspectsDueAt {
		return
	}

	vc := e.core.viewChange
	e.detectorChanges = e.detector.Changes()
	e.revision = vc.Revision()
	e.suspectsDueAt = e.now.Mono + e.cfg.Heartbeat

	suspects := e.detector.Suspects(vc.Hears)
	_, member := vc.View()
	tooFullToJoin := e.core.full && !member
	if tooFullToJoin || e.withdrawn || vc.DiskStalled() {
		// A member with a full event queue or a stalled disk would block the group, so it suspects
		// itself to stay out of the view.
		suspects = []fabric.MemberID{e.cfg.Self}
	}

	// A member that suspects itself is in no position to accuse others.
	var expelled []fabric.MemberID
	if !e.isIsolated(suspects) {
		suspects, expelled = e.addStalled(suspects)
	}

	if !slices.Equal(expelled, e.expelled) {
		e.expelled = expelled
		vc.SetExpelled(expelled)
	}
	if !slices.Equal(suspects, e.suspects) {
		e.suspects = suspects
		e.pace.activeAt = e.now.Mono
		e.core.setSuspects(suspects)
	}

	if hears := e.detector.Hears(); !slices.Equal(hears, e.hears) {
		e.hears = hears
		e.core.setHears(hears)
	}
}

// isIsolated reports whether the local member has lost contact with a majority. See
// viewchange.Detector.Suspects.
func (e *Endpoint) isIsolated(suspects []fabric.MemberID) bool {
	return slices.Contains(suspects, e.cfg.Self)
}

// resend retransmits lost frames to the peers that are reachable.
func (e *Endpoint) resend() {
	if e.now.Mono < e.retryAt {
		return
	}

	e.retryAt = never
	for _, p := range e.peers {
		unsent := p.unsent
		p.unsent = nil

		// With turns the window is large, and a congested port would refuse all of it again and again.
		if e.cfg.Turns && len(unsent) > maxRetries && e.canReach(p.id) {
			p.unsent = unsent[maxRetries:]
			unsent = unsent[:maxRetries]
			e.retryAt = e.now.Mono + retryAfter
		}

		for i := range unsent {
			if e.canReach(p.id) {
				e.core.lost(p.id, &unsent[i])
			} else if e.core.needs(p.id, &unsent[i]) {
				// This needs no timer: Link and Relay set retryAt when the peer becomes reachable.
				p.unsent = append(p.unsent, unsent[i])
			}
		}
	}
}

// sendViews sends the current view to members that are still in an older one after a heartbeat
// interval. Each sender waits in proportion to its position in the view, so that they do not all
// send at once.
func (e *Endpoint) sendViews() {
	v, member := e.core.viewChange.View()
	rank := slices.IndexFunc(v.Members, func(m viewchange.Instance) bool { return m.Member == e.cfg.Self })
	if !member || rank < 0 {
		rank = len(v.Members) // Non-members go last.
	}
	wait := e.cfg.Heartbeat * time.Duration(1+rank)

	for _, p := range e.peers {
		switch {
		case !e.core.viewChange.Behind(p.id):
			p.isBehind = false
		case !p.isBehind:
			// The peer usually learns the view from the rows, so give it time.
			p.isBehind = true
			p.behindSince = e.now.Mono
		case e.now.Mono-p.behindSince >= wait && e.canReach(p.id):
			p.behindSince = e.now.Mono
			e.core.sendView(p.id)
		}
	}
}

// updateHeartbeat selects the fast or the idle heartbeat interval, and renews the local member's
// promise once per interval.
func (e *Endpoint) updateHeartbeat() {
	beat := e.cfg.IdleHeartbeat
	if e.now.Mono-e.pace.activeAt < e.cfg.IdleAfter {
		beat = e.cfg.Heartbeat
	}
	if beat != e.pace.heartbeat {
		e.pace.heartbeat = beat
		e.core.viewChange.SetHeartbeat(beat)
		// Publish now, so that peers learn the new interval before they miss a heartbeat.
		e.pace.publishedAt = e.now.Mono - beat
	}

	// A promise with lookahead must be renewed on schedule, even if the row is often published for
	// other reasons. So must the reservation with turns, where no other input need arrive for hours.
	since := e.pace.publishedAt
	if !e.cfg.DisableLookahead || e.cfg.Turns {
		since = min(since, e.pace.promisedAt)
	}
	if e.now.Mono >= since+e.pace.heartbeat {
		e.pace.promisedAt = e.now.Mono
		e.core.promise(e.now.Clock.Nanos, e.lookahead())
	}
}

// lookaheadHeartbeats is how far an idle member promises ahead of its clock, in units of
// IdleHeartbeat. One interval lasts until the promise is renewed, and the rest covers network delay
// and clock skew.
const lookaheadHeartbeats = 3

// lookahead returns how far the local member promises ahead of its clock, so that others need not
// wait for it.
func (e *Endpoint) lookahead() time.Duration {
	// A member that is likely to send next uses none. Its frame would otherwise get a timestamp as
	// late as the other members' promises, and would have to wait for their responses.
	if e.cfg.DisableLookahead || e.now.Mono < e.pace.sendsUntil || e.core.viewChange.SentLast() {
		return 0
	}
	return lookaheadHeartbeats * e.cfg.IdleHeartbeat
}

// schedule updates the deadline.
func (e *Endpoint) schedule() {
	at := min(e.pace.publishDueAt(), e.detector.Deadline(), e.retryAt)
	if e.probe.seq != 0 && !e.probe.stalled {
		at = min(at, e.probeDueAt())
	}
	if e.proposer.dueAt != 0 {
		at = min(at, e.proposer.dueAt)
	}
	for _, p := range e.peers {
		if p.stall.suspected(e.now.Mono) {
			at = min(at, p.stall.suspectedUntil)
		}
	}

	// Stall checks need a timer only while some peer is blocking progress.
	checkAt := e.stallsCheckedAt + e.stallCheckEvery()
	if checkAt < at && e.core.viewChange.AnyBlocks() {
		at = checkAt
	}

	// A deadline that is not in the future would make the caller spin.
	e.deadline = max(at, e.now.Mono+time.Microsecond)
}
