package ordered

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// Instant is the time of an input, on two clocks: the member's monotonic clock for timeouts, and
// the fabric's clock for stamps.
type Instant struct {
	Mono  time.Duration
	Clock fabric.Time
}

// Endpoint is a Core and everything that depends on time: whom to suspect, who proposes views and
// when, how often to publish the row, what to send again. It is a deterministic state machine:
// every input comes with its time.
//
// # What the caller has to do
//
//  1. Serialise all calls. Their Mono must not fall.
//  2. Call Take after each input, or after several, and at Deadline. Act on the result in the order
//     of its fields.
//  3. Write each Save to stable storage, one after the other, and then call Saved.
//  4. If Publish is set, publish the row with AppendSection's section to all peers at once; otherwise
//     to those in Answer. Its version is one higher than before.
//  5. Give Sends to the port in their order, on one lane. Call Lost for each destination that the
//     port refuses, or whose ticket is lost.
type Endpoint struct {
	cfg           EndpointConfig
	core          *core
	detector      *barrier.Detector
	peersRevision uint64 // of the barrier's peers that detector and peers know
	now           Instant
	clock         clock
	deadline      time.Duration

	peers           []*peer
	up              map[fabric.MemberID]bool // as the port says; also of non-members, which may become members
	relayed         map[fabric.MemberID]bool // likewise, through relays
	proposer        proposer
	suspects        []fabric.MemberID
	hears           []fabric.MemberID
	random          *rand.Rand
	activeAt        time.Duration // when something last happened that calls for the short beat
	heartbeat       time.Duration // in force
	publishedAt     time.Duration
	promisedAt      time.Duration // when the promise was last renewed
	sendsUntil      time.Duration // a Beat after the last own frame
	faults          []Fault
	stallsCheckedAt time.Duration
	retryAt         time.Duration // 0: nothing waits
	detectorChanges uint64        // detector.Changes when suspects were last computed
	revision        uint64        // likewise, the barrier's Revision

	lastSection []byte // the row's section as last appended

	notifyAgainAt map[fabric.MemberID]time.Duration // when a non-member may be sent the view again
	suspectsDueAt time.Duration                     // when suspects are computed at the latest
}

// Actions is what is to be done, in the order of the fields.
type Actions struct {
	Save    []byte
	Events  []Event
	Sends   []Send
	Publish bool
	// PublishTo lists the members that wait for the row, as their frames were taken.
	PublishTo []fabric.MemberID
	// Faults name members that broke the rules, and are suspected for it.
	Faults []Fault
}

// NewEndpoint returns the endpoint of a process that has just started; see barrier.New for saved.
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

// updatePeers follows the barrier's list of peers.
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

// Send sends an agreed or safe frame to all members of the view; see Core.Send.
func (e *Endpoint) Send(now Instant, class fabric.Class, body []byte) (seq uint64, err error) {
	e.setNow(now)
	seq, err = e.core.send(now.Clock.Nanos, class, body)
	if err == nil {
		e.activeAt, e.sendsUntil = now.Mono, now.Mono+e.cfg.Heartbeat
	}
	return seq, err
}

// Frame takes an agreed or safe frame from a peer. direct: it came by no relay. An error means that
// it broke the rules; the peer is suspected for that, unless it has only forwarded a well-formed frame.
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

// Row takes a peer's row. direct: it came from the peer itself, not through a relay. newer: it is
// newer than all before. Rows of non-members are ignored.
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
			return false, nil // late
		}
		e.Restarted(p.id) // only relayed rows named the higher incarnation
	}
	if row.Incarnation > p.incarnation {
		p.directVersion = 0
	}
	newerDirect := direct && row.Version > p.directVersion
	if newerDirect {
		p.directVersion = row.Version
	}
	if row.Incarnation == p.incarnation && row.Version <= p.version {
		if newerDirect { // a relay was faster with this version or a later one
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
			e.notifyNonMember(row) // its time may stem from a view that has ended, which it should know
		}
	}
	if err == nil {
		err = e.core.row(row.Owner, row.Incarnation, &raw)
	}
	e.detector.SetHeartbeat(row.Owner, e.core.barrier.PeerHeartbeat(row.Owner))
	e.blame(row.Owner, err)
	return true, err
}

// reportFault says that a peer broke the rules in a way that only the caller sees. It returns err.
func (e *Endpoint) reportFault(now Instant, id fabric.MemberID, err error) error {
	e.setNow(now)
	e.blame(id, err)
	return err
}

// Link says whether a port reaches a peer.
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

// Relay says whether a peer can be reached through others. That is no sign of life.
func (e *Endpoint) Relay(now Instant, peer fabric.MemberID, up bool) {
	e.setNow(now)
	setMember(e.relayed, peer, up)
	if up {
		e.retryAt = now.Mono
	}
}

func (e *Endpoint) canReach(id fabric.MemberID) bool { return e.up[id] || e.relayed[id] }

// Lost says that a send did not reach a destination: the port refused it, or its ticket was lost.
// It is sent again as long as that is of use.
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

// Heard says that a frame of another class arrived, which is a sign of life.
func (e *Endpoint) Heard(now Instant, from fabric.MemberID) {
	e.setNow(now)
	e.detector.Heard(now.Mono, from, true)
}

// UnorderedTimestamps returns stamps for n frames of other classes; see barrier.Core.StampUnordered.
func (e *Endpoint) UnorderedTimestamps(now Instant, n int) fabric.Timestamp {
	e.setNow(now)
	return e.core.barrier.UnorderedTimestamps(now.Clock.Nanos, n)
}

// ObserveTimestamp takes the stamp of a peer's frame of another class. It returns an error, and changes
// nothing, if the stamp is too far ahead.
func (e *Endpoint) ObserveTimestamp(now Instant, s fabric.Timestamp) error {
	e.setNow(now)
	err := e.checkSkew("a frame", s)
	if err == nil {
		e.core.barrier.ObserveTimestamp(s)
	}
	return err
}

// Published says that the row has just been published for another reason.
func (e *Endpoint) Published(now Instant) {
	e.setNow(now)
	e.publishedAt = e.now.Mono
}

// Pending says that something of a peer waits here to be processed, so the peer is not silent.
func (e *Endpoint) Pending(now Instant, from fabric.MemberID) {
	e.setNow(now)
	e.detector.Pending(now.Mono, from)
}

// Saved says that the last Actions.Save is on stable storage.
func (e *Endpoint) Saved(now Instant) {
	e.setNow(now)
	e.core.saved()
}

// SetConfig says which configuration this member has applied; see barrier.Core.SetConfig.
func (e *Endpoint) SetConfig(now Instant, cfg barrier.Config) error {
	e.setNow(now)
	return e.core.setConfig(cfg)
}

// SetIdleAfter replaces EndpointConfig.IdleAfter.
func (e *Endpoint) SetIdleAfter(now Instant, d time.Duration) {
	e.setNow(now)
	e.cfg.IdleAfter = d
}

// SetFull says whether there is no room for further deliveries; see Core.SetFull.
func (e *Endpoint) SetFull(now Instant, full bool) {
	e.setNow(now)
	e.core.setFull(full)
	e.suspectsDueAt = now.Mono
}

// Deadline is when Take has to be called at the latest.
func (e *Endpoint) Deadline() time.Duration { return e.deadline }

// Take lets time pass until now, and returns what is to be done since the last call.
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
		a.Publish = a.Publish || !e.core.barrier.Hears(id, e.cfg.Self) // others have to forward it
	}
	e.faults = nil
	if a.Publish {
		e.publishedAt = now.Mono
	}
	e.schedule()
	if len(o.Faults) > 0 {
		e.deadline = now.Mono // to publish that their senders are suspected
	}
	return a
}

// updateSuspects tells the core whom this member suspects and hears, when that changes.
func (e *Endpoint) updateSuspects() {
	b := e.core.barrier
	if e.detector.Changes() == e.detectorChanges && b.Revision() == e.revision && e.now.Mono < e.suspectsDueAt {
		return
	}
	e.detectorChanges, e.revision, e.suspectsDueAt = e.detector.Changes(), b.Revision(), e.now.Mono+e.cfg.Heartbeat
	suspects := e.detector.Suspects(b.Hears)
	if _, member := b.View(); e.core.full && !member || b.DiskStalled() {
		suspects = []fabric.MemberID{e.cfg.Self} // it should not be in a view while it can take or promise nothing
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

// isIsolated reports whether this member hears no majority; see barrier.Detector.Suspects.
func (e *Endpoint) isIsolated(suspects []fabric.MemberID) bool {
	return slices.Contains(suspects, e.cfg.Self)
}

// resend sends again what did not arrive, to peers that can be reached.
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

// sendViews sends the view to members that have been behind for longer than rows need to tell it.
// Members take turns: the first one of the view starts.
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

// updateHeartbeat decides how often the row is published, and renews the promise when it is due.
func (e *Endpoint) updateHeartbeat() {
	beat := e.cfg.IdleHeartbeat
	if e.now.Mono-e.activeAt < e.cfg.IdleAfter {
		beat = e.cfg.Heartbeat
	}
	if beat != e.heartbeat {
		e.heartbeat = beat
		e.core.barrier.SetHeartbeat(beat)
		e.publishedAt = e.now.Mono - beat // publish now: others have to know the new beat before they miss one
	}
	since := e.publishedAt
	if !e.cfg.DisableLookahead { // they run out, however often the row goes out for other reasons
		since = min(since, e.promisedAt)
	}
	if e.now.Mono >= since+e.heartbeat {
		e.promisedAt = e.now.Mono
		e.core.promise(e.now.Clock.Nanos, e.lookahead())
	}
}

// lookaheadHeartbeats is how far promises reach: one IdleBeat until the next is made, the rest for
// the network and for clocks that differ.
const lookaheadHeartbeats = 3

// lookahead is how far beyond its clock this member promises. Who is likely to send next promises nothing ahead: its
// frame would be stamped as late as all others have promised, and wait for their answers.
func (e *Endpoint) lookahead() time.Duration {
	if e.cfg.DisableLookahead || e.now.Mono < e.sendsUntil || e.core.barrier.SentLast() {
		return 0
	}
	return lookaheadHeartbeats * e.cfg.IdleHeartbeat
}

// schedule computes Deadline.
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
	if look := e.stallsCheckedAt + e.stallCheckEvery(); look < at && e.core.barrier.AnyBlocks() { // otherwise there is nothing to check
		at = look
	}
	e.deadline = max(at, e.now.Mono+time.Microsecond)
}
