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

// peer holds the engine's state for another member.
type peer struct {
	id          fabric.MemberID
	features    Features
	incarnation uint64 // newest known incarnation, or 0 before the first handshake
	paused      bool

	reach   *reach.Peer // owned by the router
	route   int
	orderUp bool // the ordering endpoint was told that the peer is reachable

	reader        *wire.RowReader
	appends       appends
	authenticated *incarnations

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

// formerPeer holds the state that is kept for a removed peer. After applying a snapshot, a member
// removes all its peers and adds them again, although they have not restarted.
type formerPeer struct {
	id            fabric.MemberID
	authenticated *incarnations
	history       *peerHistory
}

// AddPeer adds a peer, and restores its state if it was removed earlier. same is true if the peer
// has the same URLs as before.
func (e *Engine) AddPeer(now ordered.Instant, id fabric.MemberID, same bool) {
	e.begin(now)
	e.router.AddPeer(e.now.Mono, id, same)
	p := &peer{id: id, reach: e.router.Peer(id), route: reach.None, reader: wire.NewRowReader(e.cfg.Self, id), authenticated: new(incarnations), history: new(peerHistory)}
	if i := slices.IndexFunc(e.former, func(f formerPeer) bool { return f.id == id }); i >= 0 {
		p.authenticated, p.history = e.former[i].authenticated, e.former[i].history
		e.former = slices.Delete(e.former, i, i+1)
	}
	i, _ := e.find(id)
	e.peers = slices.Insert(e.peers, i, p)
	e.takeRouter()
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
	if len(e.former) >= reach.MaxFormer {
		e.former = slices.Delete(e.former, 0, 1)
	}
	e.former = append(e.former, formerPeer{id, p.authenticated, p.history})
	e.rows.forget(id)
	e.proposals.forget(p)
	e.router.RemovePeer(e.now.Mono, id)
}

// ForgetPeer discards what the engine remembers of a removed peer, so that a later peer with the
// same ID does not inherit it.
func (e *Engine) ForgetPeer(id fabric.MemberID) {
	e.router.ForgetPeer(id)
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
			p.incarnation = incarnation
		}
		e.router.Handshake(id, incarnation)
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
	e.router.Restarted(e.now.Mono, id, incarnation)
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

// Link records that a port's link to a peer has come up or gone down.
func (e *Engine) Link(now ordered.Instant, id fabric.MemberID, port int, up bool) {
	e.begin(now)
	p := e.peer(id)
	if p == nil {
		return
	}
	relay := e.cfg.Ports[port].Relay
	changed := e.router.Link(e.now.Mono, id, port, up)
	e.takeRouter()
	if !changed {
		return
	}
	if up && !relay && e.arbiter != nil && !e.isQuarantined(id) {
		e.arbiter.Up(e.now.Mono, id)
		e.takeArbiter()
	}
	e.updateOrderLink(p)
}

// Sample records a port's traffic statistics for a peer since the previous sample.
func (e *Engine) Sample(now ordered.Instant, id fabric.MemberID, port int, s reach.Sample) {
	e.begin(now)
	e.router.Sample(e.now.Mono, id, port, s)
	e.takeRouter()
}

// wakeLinks switches to the short heartbeat, so that peers notice a cut link sooner.
func (e *Engine) wakeLinks() {
	e.router.Wake(e.now.Mono)
	e.takeRouter()
}

// takeRouter moves the router's pending output into the engine's output.
func (e *Engine) takeRouter() {
	out := e.router.Take()
	e.broadcast = e.broadcast || out.Broadcast
	e.out.Routes = append(e.out.Routes, out.Routes...)
	e.out.Links = append(e.out.Links, out.Links...)
	for _, c := range out.Routes {
		e.routeChanged(e.peer(c.Peer), c.To)
	}
	for _, id := range out.Links {
		if p := e.peer(id); p.lost {
			e.unreachable(p)
		}
	}
}

func (e *Engine) routeChanged(p *peer, next int) {
	p.route = next
	p.appends.lost()
	e.repeatAck(p)
	if next != reach.None {
		// Send this member's state at once, because either member may have just started and be
		// waiting to learn whether its disk was rolled back.
		if e.rollback != nil {
			e.rows.promptOn(next, p.id)
		}
		e.proposals.routeChanged(p)
	}
}

func (p *peer) due() time.Duration {
	due := time.Duration(math.MaxInt64)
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
