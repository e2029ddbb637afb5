package engine

import (
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// Features lists the optional features that a peer's transport supports.
type Features struct {
	// Rows means that the peer accepts raft acks as part of this member's published state (its
	// row), and Elections that it reads the election section of that row. Proposals means that it
	// deduplicates resent proposals.
	Rows, Elections, Proposals bool
	// QuorumReads, EarlyCommit and Confirms mean that the peer has enabled the corresponding option
	// of Config.
	QuorumReads, EarlyCommit, Confirms bool
	// Attempts means that the peer accepts proposals that are restricted to one term, so that they
	// can be retried safely (write_retry.go).
	Attempts bool
	// Rollback means that the peer remembers the log positions of other members (rollback.go).
	Rollback bool
	// Audit means that the peer signs statements about its actions (audit.go).
	Audit bool
	// Ordered means that the peer has ordered delivery enabled (order.go).
	Ordered bool
}

// A Port describes one of this member's ports, and a Sample holds a port's traffic statistics for
// one peer.
type (
	Port   = reach.Fabric
	Sample = reach.Sample
)

// None is the route to a peer that no port reaches.
const None = reach.None

// peer holds the engine's state for another member.
type peer struct {
	id          fabric.MemberID
	features    Features
	incarnation uint64 // newest known incarnation, or 0 before the first handshake
	paused      bool

	reach   reach.Peer
	next    time.Duration // when reach.Advance must next be called, or 0 if never
	route   int
	movedAt time.Duration // when route last changed, or 0 if never
	// port on which the peer's published state (its row) is known to arrive; equals route once a
	// row has arrived over it
	rowPort    int
	ackOverdue bool // an ack on route has been outstanding for ackOverdueAfter
	links      peerLinks
	link       link // state of the direct link, as last passed to the field reach
	orderUp    bool // the ordering endpoint was told that the peer is reachable

	reader        *wire.RowReader
	appends       appends
	authenticated *incarnations
	former        uint64 // incarnation at the time when the peer was last removed
	// fullUntil is the time until which no proposals are resent, because a port has refused one.
	fullUntil time.Duration
	heardAt   time.Duration // when a frame last counted as a sign of life
	lost      bool          // a report to raft that the peer is unreachable is pending
	reportAt  time.Duration // earliest time for that report
	early     earlyPeer
	audit     auditPeer
	promise   wire.Confirmation // the peer's latest promise to support this member as the leader

	featuresKnown bool // a handshake has taken place, so features is valid
	absent        bool // no process answers at the peer's URL
	answer        *answer
	history       *peerHistory
}

// reportEvery is the minimum interval between reports to raft that a peer is unreachable. One
// report is enough to make raft probe, and the last loss of a burst is always reported.
const reportEvery = 50 * time.Millisecond

// maxFormer limits the number of removed peers that are remembered.
const maxFormer = 64

// formerPeer holds the state that is kept for a removed peer. After applying a snapshot, a member
// removes all its peers and adds them again, although they have not restarted.
type formerPeer struct {
	id            fabric.MemberID
	knew          bool // whether a direct link to the peer had ever worked (reach.Peer.EverLinked)
	incarnation   uint64
	authenticated *incarnations
	history       *peerHistory
}

// AddPeer adds a peer, and restores its state if it was removed earlier. same is true if the peer
// has the same URLs as before.
func (e *Engine) AddPeer(now ordered.Instant, id fabric.MemberID, same bool) {
	e.begin(now)
	p := &peer{id: id, reach: reach.New(e.cfg.Ports), route: None, rowPort: None, reader: wire.NewRowReader(e.cfg.Self, id), authenticated: new(incarnations), history: new(peerHistory)}
	if i := slices.IndexFunc(e.former, func(f formerPeer) bool { return f.id == id }); i >= 0 {
		p.authenticated, p.former, p.history = e.former[i].authenticated, e.former[i].incarnation, e.former[i].history
		if same {
			p.reach.SetEverLinked(e.former[i].knew)
		}
		e.former = slices.Delete(e.former, i, i+1)
	}
	i, _ := e.find(id)
	e.peers = slices.Insert(e.peers, i, p)
	e.linkPeersChanged()
}

// RemovePeer removes a peer. It does nothing if the peer is unknown.
func (e *Engine) RemovePeer(now ordered.Instant, id fabric.MemberID) {
	e.begin(now)
	i, known := e.find(id)
	if !known {
		return
	}
	p := e.peers[i]
	e.peers = slices.Delete(e.peers, i, i+1)
	if len(e.former) >= maxFormer {
		e.former = slices.Delete(e.former, 0, 1)
	}
	e.former = append(e.former, formerPeer{id, p.reach.EverLinked(), max(p.incarnation, p.former), p.authenticated, p.history})
	e.rows.forget(id)
	e.proposals.forget(p)
	e.linkPeersChanged()
}

// ForgetPeer discards what the engine remembers of a removed peer, so that a later peer with the
// same ID does not inherit it.
func (e *Engine) ForgetPeer(id fabric.MemberID) {
	e.former = slices.DeleteFunc(e.former, func(f formerPeer) bool { return f.id == id })
}

func (e *Engine) find(id fabric.MemberID) (int, bool) {
	return slices.BinarySearchFunc(e.peers, id, func(p *peer, id fabric.MemberID) int {
		if p.id < id {
			return -1
		}
		return int(min(p.id-id, 1))
	})
}

func (e *Engine) peer(id fabric.MemberID) *peer {
	for _, p := range e.peers { // A linear search is fastest for a few peers.
		if p.id == id {
			return p
		}
	}
	return nil
}

// Handshake records the incarnation and features from a peer's handshake. It must be called before
// the first frame of that incarnation is processed.
func (e *Engine) Handshake(now ordered.Instant, id fabric.MemberID, incarnation uint64, can Features) {
	e.begin(now)
	if p := e.peer(id); p != nil {
		p.features, p.featuresKnown, p.absent = can, true, false
		if incarnation > p.incarnation {
			p.audit = auditPeer{}
			if p.incarnation = incarnation; incarnation != p.former {
				p.reach.Restarted()
			}
		}
		e.updateOrderLink(p)
		e.updateRollback()
	}
}

// Authenticated records that an incarnation of a peer has answered at the peer's URL, directly or
// through a relay. Numbered proposals are accepted only from such incarnations.
func (e *Engine) Authenticated(id fabric.MemberID, incarnation uint64) {
	if p := e.peer(id); p != nil {
		p.authenticated.add(incarnation)
	}
}

// Restarted makes incarnation the peer's current one, even if a higher number was seen before.
func (e *Engine) Restarted(now ordered.Instant, id fabric.MemberID, incarnation uint64) {
	e.begin(now)
	p := e.peer(id)
	if p == nil {
		return
	}
	p.incarnation, p.reader = incarnation, wire.NewRowReader(e.cfg.Self, id)
	p.audit = auditPeer{}
	// Forget the peer's recorded log position, which may have come from an impostor that used a
	// higher incarnation.
	p.history.position, p.history.termBound = wire.LogPosition{}, 0
	if e.arbiter != nil {
		e.arbiter.Restarted(id)
	}
	e.forgetLinks(p)
	if o := e.order.endpoint; o != nil {
		o.Restarted(id)
	}
}

// Pause suspends traffic to and from a peer if on is true, and resumes it otherwise.
func (e *Engine) Pause(id fabric.MemberID, on bool) {
	if p := e.peer(id); p != nil {
		p.paused = on
	}
}

// Gone records that a peer's process has exited.
func (e *Engine) Gone(now ordered.Instant, id fabric.MemberID) {
	e.begin(now)
	if e.arbiter != nil {
		e.arbiter.Down(e.now.Mono, id)
		e.takeArbiter()
	}
}

// A RouteChange reports that messages to a peer now use a different port. From and To are port
// indexes or None.
type RouteChange struct {
	Peer     fabric.MemberID
	From, To int
	Cause    Cause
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
)

// Link records that a port's link to a peer has come up or gone down.
func (e *Engine) Link(now ordered.Instant, id fabric.MemberID, port int, up bool) {
	e.begin(now)
	p := e.peer(id)
	if p == nil {
		return
	}
	relay := e.cfg.Ports[port].Relay
	was := p.reach.IsUp(port)
	e.updateRoute(p, CauseLink, func(now time.Duration) { p.reach.SetLink(now, port, up) })
	if was == up {
		return
	}
	if up && !relay && e.arbiter != nil && !e.isQuarantined(id) {
		e.arbiter.Up(e.now.Mono, id)
		e.takeArbiter()
	}
	if t := e.links; t != nil && !relay {
		if up {
			t.detector.Up(e.now.Mono, id)
		} else if !p.reach.Reachable(false) {
			t.detector.Down(e.now.Mono, id)
		}
		e.advanceLinks()
	}
	e.updateOrderLink(p)
}

// Sample records a port's traffic statistics for a peer since the previous sample.
func (e *Engine) Sample(now ordered.Instant, id fabric.MemberID, port int, s Sample) {
	e.begin(now)
	if p := e.peer(id); p != nil {
		e.updateRoute(p, CauseLosses, func(now time.Duration) { p.reach.Sample(now, port, s) })
	}
}

// updateRoute passes an input to p.reach and switches to the resulting route if it has changed.
func (e *Engine) updateRoute(p *peer, why Cause, input func(now time.Duration)) {
	neededRelay := p.reach.NeedsRelay()
	input(e.now.Mono + 1) // Add 1 because package reach treats time 0 as never.
	if p.reach.NeedsRelay() != neededRelay {
		e.out.Links = append(e.out.Links, p.id)
	}
	next := p.reach.Route()
	if next == p.route {
		return
	}
	e.out.Routes = append(e.out.Routes, RouteChange{p.id, p.route, next, why})
	p.route, p.movedAt, p.rowPort = next, e.now.Mono, None
	p.appends.lost()
	e.repeatAck(p)
	if next != None {
		// Send this member's state at once, because either member may have just started and be
		// waiting to learn whether its disk was rolled back.
		if e.rollback != nil {
			e.rows.promptOn(next, p.id)
		}
		e.proposals.routeChanged(p)
		// Publish this member's state at once, so that the peer learns that this member is alive.
		if e.cfg.Ports[next].Relay {
			e.broadcast = true
		}
	}
}

func (e *Engine) advancePeer(p *peer) {
	e.updateRoute(p, CauseConnectivity, func(now time.Duration) { p.next = p.reach.Advance(now) })
	if p.lost {
		e.unreachable(p)
	}
}

func (p *peer) due() time.Duration {
	due := time.Duration(math.MaxInt64)
	if p.next != 0 {
		due = p.next - 1
	}
	if p.lost {
		due = min(due, p.reportAt)
	}
	return due
}

// unreachable reports a lost message to raft, at most once per reportEvery.
func (e *Engine) unreachable(p *peer) {
	if p.lost = e.now.Mono < p.reportAt; !p.lost {
		p.reportAt = e.now.Mono + reportEvery
		e.out.Unreachable = append(e.out.Unreachable, p.id)
	}
}

// Reach describes how a peer is currently reached.
type Reach struct {
	Route int
	// Up reports for each port whether its link to the peer is up.
	Up []bool
	// NeedsRelay is true if the peer should be reached through a relay. Direct is true if the
	// direct link works in both directions, and Since is when that last changed.
	NeedsRelay, Direct bool
	Since              time.Duration
	// Relays lists the members that can relay to the peer, those closest to it first.
	Relays []fabric.MemberID
}

// Reach returns how a peer is currently reached. ok is false if the peer is unknown.
func (e *Engine) Reach(id fabric.MemberID) (r Reach, ok bool) {
	p := e.peer(id)
	if p == nil {
		return r, false
	}
	r = Reach{Route: p.route, NeedsRelay: p.reach.NeedsRelay()}
	r.Direct, r.Since = p.reach.Direct()
	for i := range e.cfg.Ports {
		r.Up = append(r.Up, p.reach.IsUp(i))
	}
	r.Relays = e.relaysTo(id)
	return r, true
}

// PortFor returns the port for a frame of the given size to a peer. That is the current route, or
// the next port that accepts the size, or None.
func (e *Engine) PortFor(id fabric.MemberID, size int) int {
	if p := e.peer(id); p != nil && p.route != None {
		return p.reach.RouteFor(size)
	}
	return None
}

// AnswerPort is like PortFor, but returns any port whose link is up, even if the peer has no route.
func (e *Engine) AnswerPort(id fabric.MemberID, size int) int {
	if p := e.peer(id); p != nil {
		return p.reach.AnyRouteFor(size)
	}
	return None
}

// BulkPort returns the port for a snapshot frame of the given size, or None.
func (e *Engine) BulkPort(now ordered.Instant, id fabric.MemberID, size int) int {
	if p := e.peer(id); p != nil {
		return p.reach.BulkRoute(now.Mono+1, size)
	}
	return None
}

// BulkLost records that the stream port has lost a snapshot frame.
func (e *Engine) BulkLost(now ordered.Instant, id fabric.MemberID) {
	if p := e.peer(id); p != nil {
		p.reach.BulkLost(now.Mono + 1)
	}
}
