package reach

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// SuspectAfter is the shortest silence after which a member suspects that a peer has failed.
// Failover should take at most 60 ms, so this leaves 10 ms for the election and the first write.
//
// This is the only definition of the threshold of etcd-dv and raftdv.Node. In both, engine.Timers sets it in
// place of the defaults of 60ms in LinkConfig, election.Config, viewchange.DetectorConfig and endpoint.Config.
const SuspectAfter = 50 * time.Millisecond

const (
	// AckOverdueAfter is how long an ack from a peer may be outstanding before this member's row,
	// which serves as its heartbeat, also goes over the stream port. The peer would otherwise soon
	// suspect that this member has failed.
	AckOverdueAfter = SuspectAfter / 2

	// RouteProbation is how long after a route change the row also goes over the stream port, unless
	// the peer's row arrives over the new route first. The peer may not accept data on that route.
	RouteProbation = time.Second

	// MaxFormer limits the number of removed peers that are remembered.
	MaxFormer = 64
)

// never is the deadline of a timer that is not running.
const never time.Duration = math.MaxInt64

// Config holds the settings of a Router.
type Config struct {
	Self fabric.MemberID
	// Ports lists this member's ports in order of preference. A port is identified by its index.
	Ports []Fabric
	// Links enables the link table. If it is nil, relays are not used.
	Links *LinkConfig
	// URLFallback is true if the caller has a way of its own to send to a peer's URL when there is no
	// route. The stream port then stands for the direct link even if it is unlisted.
	URLFallback bool
	// FallbackAfter is how long a peer may leave all usable fabrics unacknowledged before it loses its route,
	// so that the caller uses a transport of its own. If it is 0, the route lasts until its link is down.
	FallbackAfter time.Duration
	// IdleAfter is how long the short heartbeat interval is kept after the last sign of a failure.
	// The default is 1s.
	IdleAfter time.Duration
	// WarmUp is the time until which WarmUpIdleAfter replaces IdleAfter.
	WarmUp time.Duration
}

// A Router chooses the routes and relays to all peers of a member. It is not safe for concurrent
// use. The package documentation lists the duties of its caller.
type Router struct {
	cfg    Config
	stream int           // index of the stream port, or None
	now    time.Duration // time of the latest input; never decreases

	peers  []*routedPeer // sorted by ID
	former []formerPeer  // oldest first; at most MaxFormer, and none of them is in peers
	table  *linkTable    // nil if relays are not used

	out Output
}

// routedPeer is the router's state for one peer.
type routedPeer struct {
	Peer
	id          fabric.MemberID
	incarnation uint64 // newest known incarnation, or 0 before the first handshake
	former      uint64 // incarnation at the time when the peer was last removed

	switchAt time.Duration // when Peer.advance must next be called, or never
	reported int           // the route as of the last RouteChange; equals Route() between inputs
	movedAt  time.Duration // when the route last changed, or 0 if never
	proven   bool          // a row of the peer has arrived over the current route
	silence  silence
	lateAck  lateAck

	// These fields belong to silent_peer.go.
	unackedSince time.Duration // since when no usable fabric has been acknowledged
	fallbackAt   time.Duration // when the peer loses its route for that reason, or 0
	wasOverdue   bool          // that time has been reached once, and was postponed

	links peerLinks
}

// formerPeer is the state that is kept for a removed peer. After applying a snapshot, a member
// may remove its peers and add them again, although they have not restarted.
type formerPeer struct {
	id          fabric.MemberID
	incarnation uint64
	everLinked  bool
}

// Output holds the results of a Router's inputs.
type Output struct {
	// Routes lists route changes, oldest first.
	Routes []RouteChange
	// Links lists the peers whose direct or relayed connectivity has changed. It may repeat a peer.
	Links []fabric.MemberID
	// Broadcast is true if this member's row must be sent to all peers.
	Broadcast bool
}

// A RouteChange reports that frames to a peer now use a different port.
type RouteChange struct {
	Peer  fabric.MemberID
	From  int // a port or None
	To    int // a port or None
	Cause Cause
}

// Cause is the reason for a RouteChange.
type Cause uint8

const (
	// CauseLink means that a port reported its link to the peer as up or down.
	CauseLink Cause = iota
	// CauseConnectivity means that the link table shows that the direct link to the peer has failed
	// or recovered.
	CauseConnectivity
	// CauseLosses means that many datagrams were lost, and a comparison of the ports' statistics
	// favored another port.
	CauseLosses
	// CauseSilence means that the peer stopped acknowledging on the route while another port still
	// works.
	CauseSilence
	// CauseFallback means that the peer has stopped acknowledging on all usable fabrics, or has resumed.
	// See Config.FallbackAfter.
	CauseFallback
)

// NewRouter returns a router without peers that starts at time now.
func NewRouter(cfg Config, now time.Duration) *Router {
	cfg.IdleAfter = cmp.Or(cfg.IdleAfter, time.Second)
	r := &Router{
		cfg:    cfg,
		stream: slices.IndexFunc(cfg.Ports, func(f Fabric) bool { return f.Stream }),
		now:    now,
	}
	if cfg.Links != nil {
		r.table = newLinkTable(cfg, now)
	}
	return r
}

// peerTime converts a time to the clock of a Peer, on which 0 means never.
func peerTime(t time.Duration) time.Duration { return t + 1 }

// begin records the time of an input and keeps it monotonic.
func (r *Router) begin(now time.Duration) {
	r.now = max(r.now, now)
}

func (r *Router) peer(id fabric.MemberID) *routedPeer {
	for _, p := range r.peers { // A linear search is fastest for a few peers.
		if p.id == id {
			return p
		}
	}
	return nil
}

// search returns the position that the peer id has, or would have, in peers.
func search(peers []*routedPeer, id fabric.MemberID) (i int, found bool) {
	return slices.BinarySearchFunc(peers, id, func(p *routedPeer, id fabric.MemberID) int {
		return cmp.Compare(p.id, id)
	})
}

// Take returns the output that has accumulated since the previous call.
func (r *Router) Take() Output {
	out := r.out
	r.out = Output{}
	return out
}

// AddPeer adds a new peer, with all its links down. same is true if the peer was removed earlier
// and has the same URLs as then.
func (r *Router) AddPeer(now time.Duration, id fabric.MemberID, same bool) {
	r.begin(now)

	p := &routedPeer{Peer: newPeer(r.cfg.Ports), id: id, switchAt: never, reported: None}
	if i := slices.IndexFunc(r.former, func(f formerPeer) bool { return f.id == id }); i >= 0 {
		p.former = r.former[i].incarnation
		p.everLinked = same && r.former[i].everLinked
		r.former = slices.Delete(r.former, i, i+1)
	}

	i, _ := search(r.peers, id)
	r.peers = slices.Insert(r.peers, i, p)
	r.peersChanged()
}

// RemovePeer removes a peer without reporting a route change.
func (r *Router) RemovePeer(now time.Duration, id fabric.MemberID) {
	r.begin(now)
	i, found := search(r.peers, id)
	if !found {
		return
	}

	p := r.peers[i]
	if len(r.former) >= MaxFormer {
		r.former = slices.Delete(r.former, 0, 1)
	}
	r.former = append(r.former, formerPeer{
		id:          id,
		incarnation: max(p.incarnation, p.former),
		everLinked:  p.everLinked,
	})

	r.peers = slices.Delete(r.peers, i, i+1)
	r.peersChanged()
}

// ForgetPeer discards what the router remembers of a removed peer, so that a later peer with the
// same ID does not inherit it.
func (r *Router) ForgetPeer(id fabric.MemberID) {
	r.former = slices.DeleteFunc(r.former, func(f formerPeer) bool { return f.id == id })
}

func (r *Router) peersChanged() {
	if r.table == nil {
		return
	}
	if len(r.peers) <= MaxLinkPeers {
		r.table.setPeers(r.now, r.peers)
		return
	}

	// The table no longer fits into a row. Declare all links direct, which ends all relaying.
	r.table = nil
	for _, p := range r.peers {
		r.setConnectivity(p, true, false)
	}
}

// Handshake records the incarnation from a peer's handshake. It ignores older incarnations.
func (r *Router) Handshake(id fabric.MemberID, incarnation uint64) {
	p := r.peer(id)
	if p == nil || incarnation <= p.incarnation {
		return
	}

	p.incarnation = incarnation

	// A peer that was removed and added again repeats its handshake with the same incarnation. If that
	// counted as a restart, a cut link to it would wait for StartupRelayDelay instead of minRelayDelay.
	if incarnation != p.former {
		p.restarted()
	}
}

// Restarted makes incarnation the peer's current one, even if a higher number was seen before.
func (r *Router) Restarted(now time.Duration, id fabric.MemberID, incarnation uint64) {
	r.begin(now)
	p := r.peer(id)
	if p == nil {
		return
	}

	p.incarnation = incarnation
	if r.table != nil {
		r.table.forget(&p.links)
	}
}

// Link records that a port's link to a peer is up or down, and reports whether that is a change.
func (r *Router) Link(now time.Duration, id fabric.MemberID, port int, up bool) (changed bool) {
	r.begin(now)
	p := r.peer(id)
	if p == nil {
		return false
	}

	changed = p.isUp(port) != up
	p.setLink(peerTime(r.now), port, up)
	if isUsable := up && !r.cfg.Ports[port].Unlisted; changed && isUsable && p.silent {
		r.setSilent(p, false) // Some ports report no acks.
	}
	r.reportRoute(p, CauseLink)

	// The link table describes only direct links, of which any one is enough.
	if changed && r.table != nil && !r.cfg.Ports[port].Relay {
		if up {
			r.table.detector.Up(r.now, id)
		} else if !p.Reachable(false) {
			r.table.detector.Down(r.now, id)
		}
		r.advanceTable()
	}
	if changed && r.cfg.Ports[port].Relay {
		r.advancePeer(p)
	}
	return changed
}

// Row records a peer's row, which arrived on port, as a sign of life, and reads the peer's links
// from it. The same row may arrive over several ports. An error means that the row is malformed.
func (r *Router) Row(now time.Duration, row *fabric.Row, port int) error {
	r.begin(now)
	r.RowArrived(row.Owner, port)

	p := r.peer(row.Owner)
	if p == nil || r.table == nil {
		return nil
	}

	direct := !r.cfg.Ports[port].Relay
	fresh, err := r.table.row(r.now, &p.links, row, direct)
	if !fresh {
		return err
	}

	r.advanceTable()
	if direct {
		p.heard(peerTime(r.now))
	}
	return err
}

// RowArrived replaces Row for a peer that the caller distrusts. It records only that port works.
func (r *Router) RowArrived(id fabric.MemberID, port int) {
	if p := r.peer(id); p != nil && port == p.Route() {
		p.proven = true
	}
}

// Heard records that frames from a peer have arrived without a relay. A call every few
// milliseconds is enough.
func (r *Router) Heard(now time.Duration, id fabric.MemberID) {
	r.begin(now)
	if r.table != nil {
		r.table.detector.Heard(r.now, id, true)
		r.advanceTable()
	}
}

// Pending records that input from a peer is queued locally, so the peer must not count as silent.
func (r *Router) Pending(now time.Duration, id fabric.MemberID) {
	r.begin(now)
	if r.table != nil {
		r.table.detector.Pending(r.now, id)
	}
}

// Sample records a port's traffic statistics for a peer since the previous sample.
func (r *Router) Sample(now time.Duration, id fabric.MemberID, port int, s Sample) {
	r.begin(now)
	if p := r.peer(id); p != nil {
		p.sample(peerTime(r.now), port, s)
		r.reportRoute(p, CauseLosses)
	}
}

// Activity describes when the ports last received data and acks from a peer. Its times use the
// clock of the router's inputs, and 0 means never.
type Activity struct {
	Peer fabric.MemberID
	// Route is the peer's route at the time of the measurement.
	Route int
	// Heard is when data last arrived from the peer, even if it was only part of a frame.
	Heard time.Duration
	// Acked is when the peer last acknowledged data on any port other than a relay.
	Acked time.Duration
	// AckedUsable is like Acked, for the ports that can be the route: it includes relays, and no unlisted port.
	AckedUsable time.Duration
	// AckedElsewhere is like Acked, but also excludes Route.
	AckedElsewhere time.Duration
	// UnackedSince is the time since which an ack has been outstanding on Route, or 0 if none is.
	UnackedSince time.Duration
	// LoadDelay is how long the caller's load may keep either member from responding, or 0 if unknown.
	// A shorter silence changes no route.
	LoadDelay time.Duration
	// StreamBacksOff is true if the stream has not recovered from an [Outage]. BulkPort then does not prefer it.
	StreamBacksOff bool
}

// Receiving reports whether data has arrived so recently that the peer must not be suspected.
// Partial frames count, because on a slow link the peer's rows may be queued behind a large frame.
func (a *Activity) Receiving(now time.Duration) bool {
	return a.Heard != 0 && now-a.Heard < SuspectAfter/2
}

// Observe records the activity of one peer.
func (r *Router) Observe(now time.Duration, a Activity) {
	r.begin(now)
	p := r.peer(a.Peer)
	if p == nil {
		return
	}

	// The Advance that follows may be about to suspect the peer, although its row is only queued behind
	// a large frame that is still arriving.
	if a.Receiving(r.now) && r.now >= r.tableDeadline() {
		r.Pending(r.now, p.id)
	}
	p.acked(a.Acked)
	p.loadDelay = a.LoadDelay
	p.streamBacksOff = a.StreamBacksOff
	r.observeSilence(p, &a)
	r.observeFallback(p, &a)
}

// BulkLost records that the stream port has lost a frame of a bulk transfer. For a minute,
// BulkPort then does not prefer the stream.
func (r *Router) BulkLost(now time.Duration, id fabric.MemberID) {
	if p := r.peer(id); p != nil {
		p.bulkLost(peerTime(now))
	}
}

// Wake switches to the short heartbeat interval, so that peers notice a cut link sooner.
func (r *Router) Wake(now time.Duration) {
	r.begin(now)
	if r.table == nil {
		return
	}

	r.table.activeAt = r.now
	if r.table.idle() {
		r.advanceTable()
	}
}

// Published records that this member's row has gone to all peers, which postpones its heartbeat.
func (r *Router) Published(now time.Duration) {
	r.begin(now)
	if r.table != nil {
		r.table.publishedAt = r.now
	}
}

// Deadline returns the latest time at which Advance must be called, or math.MaxInt64 if no timer is
// running. Any input may change it.
func (r *Router) Deadline() time.Duration {
	due := r.tableDeadline()
	for _, p := range r.peers {
		due = min(due, p.switchAt, cmp.Or(p.silence.checkAt, never), cmp.Or(p.fallbackAt, never))
	}
	return due
}

func (r *Router) tableDeadline() time.Duration {
	if r.table == nil || len(r.peers) == 0 {
		return never
	}
	return r.table.deadline(r.now)
}

// Advance runs the timers that are due.
func (r *Router) Advance(now time.Duration) {
	r.begin(now)
	if r.table != nil {
		// This also postpones the detector's deadline, which thus needs no wake-up of its own.
		r.table.detector.Advance(r.now)
		r.advanceTable()
	}
	for _, p := range r.peers {
		r.advancePeer(p)
		if r.now >= p.silence.checkAt {
			p.silence.checkAt = 0
		}
		if r.now >= p.fallbackAt {
			p.fallbackAt = 0
		}
	}
}

// advanceTable updates this member's entry in the link table, and then the connectivity of the
// peers if the table has changed.
func (r *Router) advanceTable() {
	publish := r.table.advance(r.now)
	if publish {
		r.out.Broadcast = true
	}
	if !r.table.dirty {
		return
	}

	r.table.dirty = false
	g := r.table.graphOf(r.peers)
	self := len(r.peers)
	reachable := g.reachable(self)
	for i, p := range r.peers {
		direct := g.linked(self, i)
		relayable := !direct && reachable>>i&1 != 0
		r.setConnectivity(p, direct, relayable)
	}
}

func (r *Router) setConnectivity(p *routedPeer, direct, relayable bool) {
	if p.known && p.direct == direct && p.relayable == relayable {
		return
	}

	p.SetConnectivity(peerTime(r.now), direct, relayable)
	r.out.Links = append(r.out.Links, p.id)
	r.advancePeer(p) // This starts or stops the timer. The route changes only when it expires.
}

// advancePeer switches p to or from relays if the time has come.
func (r *Router) advancePeer(p *routedPeer) {
	if r.table != nil {
		p.ownDelay = r.table.ownDelay.at(r.now)
	}

	neededRelay := p.needsRelay()
	next := p.advance(peerTime(r.now))

	p.switchAt = never
	if next != 0 {
		p.switchAt = next - peerTime(0)
	}

	if p.needsRelay() != neededRelay {
		r.out.Links = append(r.out.Links, p.id)
	}
	r.reportRoute(p, CauseConnectivity)
}

// reportRoute adds a RouteChange to the output if an input has changed the route to p.
func (r *Router) reportRoute(p *routedPeer, cause Cause) {
	route := p.Route()
	if route == p.reported {
		return
	}

	r.out.Routes = append(r.out.Routes, RouteChange{Peer: p.id, From: p.reported, To: route, Cause: cause})
	p.reported = route
	p.movedAt = r.now
	p.proven = false
	p.silence = silence{}

	// The peer has not heard this member since the direct link failed, so show that it is alive.
	if route != None && r.cfg.Ports[route].Relay {
		r.out.Broadcast = true
	}
}
