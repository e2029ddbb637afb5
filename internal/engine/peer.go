package engine

import (
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/reach"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// Features is what a peer's transport knows.
type Features struct {
	// Rows: it takes acks of raft from rows. Elections: it reads what rows say of elections.
	// Proposals: it takes proposals that come again, and hands raft each once.
	Rows, Elections, Proposals bool
	// QuorumReads, EarlyCommit and Confirms say which of Config's options of the same meaning the
	// peer has enabled.
	QuorumReads, EarlyCommit, Confirms bool
	// Attempts means that the peer accepts proposals that are bound to a term (attempts.go).
	Attempts bool
	// Rollback: it says what it knows of others' earlier processes, see disk.go.
	Rollback bool
	// Audit: it signs what it does, see audit.go.
	Audit bool
	// Ordered means that the peer has ordered delivery enabled (order.go).
	Ordered bool
}

// A Port is what has to be known of one of this member's ports, a Sample what one did for a peer.
type (
	Port   = reach.Fabric
	Sample = reach.Sample
)

// None is the route to a peer that no port reaches.
const None = reach.None

// peer is another member.
type peer struct {
	id          fabric.MemberID
	features    Features
	incarnation uint64 // newest one that it told; 0: it was never met
	paused      bool

	reach      reach.Peer
	next       time.Duration // when reach wants to be asked again; 0: it does not
	route      int
	movedAt    time.Duration // when route changed last; 0: never
	rowPort    int           // the route, if a row has come by it since
	ackOverdue bool          // by route it has acked nothing for a while
	links      peerLinks
	link       link // as last reported to reach
	orderUp    bool // the ordering endpoint was told that the peer is reachable

	reader        *wire.RowReader
	appends       appends
	authenticated *incarnations
	former        uint64 // the incarnation that was known when it was removed
	// fullUntil: a port took no proposal for it. Others are not tried before.
	fullUntil time.Duration
	heardAt   time.Duration // when a frame last counted as a sign of life
	lost      bool          // raft is to hear that it is unreachable,
	reportAt  time.Duration // not before
	early     earlyPeer
	audit     auditPeer
	promise   wire.Confirmation // its latest promise to this member

	met     bool // it is known what it can do
	absent  bool // nobody answers under its URL
	answer  *answer
	history *peerHistory
}

// reportEvery bounds how often raft is told that a peer is unreachable: once is enough to make it
// probe, and the last loss of a burst is always reported.
const reportEvery = 50 * time.Millisecond

// maxFormer bounds the peers that are remembered after they were removed.
const maxFormer = 64

// formerPeer is one that was removed. A member that has applied a snapshot removes all its peers and
// adds them again, while their processes go on.
type formerPeer struct {
	id            fabric.MemberID
	knew          bool // see reach.Peer
	incarnation   uint64
	authenticated *incarnations
	history       *peerHistory
}

// AddPeer adds a peer that nothing is known of, or what was known when it was removed. same: it is
// reached under the same URLs.
func (e *Engine) AddPeer(now ordered.Instant, id fabric.MemberID, same bool) {
	e.begin(now)
	p := &peer{id: id, reach: reach.New(e.cfg.Ports), route: None, rowPort: None, reader: wire.NewRowReader(e.cfg.Self, id), authenticated: new(incarnations), history: new(peerHistory)}
	if i := slices.IndexFunc(e.former, func(f formerPeer) bool { return f.id == id }); i >= 0 {
		p.authenticated, p.former, p.history = e.former[i].authenticated, e.former[i].incarnation, e.former[i].history
		if same {
			p.reach.Know(e.former[i].knew)
		}
		e.former = slices.Delete(e.former, i, i+1)
	}
	i, _ := e.find(id)
	e.peers = slices.Insert(e.peers, i, p)
	e.linkPeersChanged()
}

// RemovePeer forgets a peer.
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
	e.former = append(e.former, formerPeer{id, p.reach.Knew(), max(p.incarnation, p.former), p.authenticated, p.history})
	e.rows.forget(id)
	e.proposals.forget(p)
	e.linkPeersChanged()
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
	for _, p := range e.peers { // a few
		if p.id == id {
			return p
		}
	}
	return nil
}

// Met takes what a peer's process said of itself. It is called before the first frame of that
// process is taken.
func (e *Engine) Met(now ordered.Instant, id fabric.MemberID, incarnation uint64, can Features) {
	e.begin(now)
	if p := e.peer(id); p != nil {
		p.features, p.met, p.absent = can, true, false
		if incarnation > p.incarnation {
			p.audit = auditPeer{}
			if p.incarnation = incarnation; incarnation != p.former {
				p.reach.Met()
			}
		}
		e.updateOrderLink(p)
		e.updateRollback()
	}
}

// Authenticated is told of a process of a peer that has shown itself: it has answered under the peer's URL,
// by a relay or not. Only of such proposals are taken.
func (e *Engine) Authenticated(id fabric.MemberID, incarnation uint64) {
	if p := e.peer(id); p != nil {
		p.authenticated.add(incarnation)
	}
}

// Restarted: the process with this incarnation is the peer's, whatever numbers others have said.
func (e *Engine) Restarted(now ordered.Instant, id fabric.MemberID, incarnation uint64) {
	e.begin(now)
	p := e.peer(id)
	if p == nil {
		return
	}
	p.incarnation, p.reader = incarnation, wire.NewRowReader(e.cfg.Self, id)
	p.audit = auditPeer{}
	p.history.position, p.history.termBound = wire.LogPosition{}, 0 // somebody else may have said that
	if e.arbiter != nil {
		e.arbiter.Restarted(id)
	}
	e.forgetLinks(p)
	if o := e.order.endpoint; o != nil {
		o.Restarted(id)
	}
}

// Pause has nothing pass to and from a peer, or ends that.
func (e *Engine) Pause(id fabric.MemberID, on bool) {
	if p := e.peer(id); p != nil {
		p.paused = on
	}
}

// Gone: a peer's process has ended.
func (e *Engine) Gone(now ordered.Instant, id fabric.MemberID) {
	e.begin(now)
	if e.arbiter != nil {
		e.arbiter.Down(e.now.Mono, id)
		e.takeArbiter()
	}
}

// A RouteChange says that messages to a peer go by another port than before; None: by none.
type RouteChange struct {
	Peer     fabric.MemberID
	From, To int
	Cause    Cause
}

// Cause is why a route changed.
type Cause uint8

const (
	// CauseLink: a port said that it reaches the peer, or does not.
	CauseLink Cause = iota
	// CauseApart: the two do not hear each other directly, or do again.
	CauseApart
	// CauseLosses: many datagrams are lost, and ports are compared.
	CauseLosses
	// CauseSilence: nothing is acknowledged any more, while the next port works.
	CauseSilence
)

// Link takes a port's word on whether it reaches a peer.
func (e *Engine) Link(now ordered.Instant, id fabric.MemberID, port int, up bool) {
	e.begin(now)
	p := e.peer(id)
	if p == nil {
		return
	}
	relay := e.cfg.Ports[port].Relay
	was := p.reach.IsUp(port)
	e.updateRoute(p, CauseLink, func(now time.Duration) { p.reach.Link(now, port, up) })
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
		} else if !p.reach.Reached(false) {
			t.detector.Down(e.now.Mono, id)
		}
		e.advanceLinks()
	}
	e.updateOrderLink(p)
}

// Sample takes what a port did for a peer since the last sample.
func (e *Engine) Sample(now ordered.Instant, id fabric.MemberID, port int, s Sample) {
	e.begin(now)
	if p := e.peer(id); p != nil {
		e.updateRoute(p, CauseLosses, func(now time.Duration) { p.reach.Sample(now, port, s) })
	}
}

// updateRoute gives reach an input and follows it to another route, if it has one.
func (e *Engine) updateRoute(p *peer, why Cause, input func(now time.Duration)) {
	apart := p.reach.Apart()
	input(e.now.Mono + 1) // to reach 0 is never
	if p.reach.Apart() != apart {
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
		if e.rollback != nil { // one of the two may have started
			e.rows.promptOn(next, p.id)
		}
		e.proposals.routeChanged(p)
		if e.cfg.Ports[next].Relay { // the peer is to hear of this member at once
			e.broadcast = true
		}
	}
}

func (e *Engine) advancePeer(p *peer) {
	e.updateRoute(p, CauseApart, func(now time.Duration) { p.next = p.reach.Advance(now) })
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

// unreachable has raft hear of a loss, once for each burst.
func (e *Engine) unreachable(p *peer) {
	if p.lost = e.now.Mono < p.reportAt; !p.lost {
		p.reportAt = e.now.Mono + reportEvery
		e.out.Unreachable = append(e.out.Unreachable, p.id)
	}
}

// Reach is how a peer is reached now.
type Reach struct {
	Route int
	// Up says which ports reach it.
	Up []bool
	// Apart: it is to be reached by relays. Direct: the two hear each other without, since Since.
	Apart, Direct bool
	Since         time.Duration
	// Relays are members through which it can be reached, nearest first.
	Relays []fabric.MemberID
}

// Reach says how a peer is reached; false: it is none.
func (e *Engine) Reach(id fabric.MemberID) (r Reach, ok bool) {
	p := e.peer(id)
	if p == nil {
		return r, false
	}
	r = Reach{Route: p.route, Apart: p.reach.Apart()}
	r.Direct, r.Since = p.reach.Direct()
	for i := range e.cfg.Ports {
		r.Up = append(r.Up, p.reach.IsUp(i))
	}
	r.Relays = e.relaysTo(id)
	return r, true
}

// PortFor is the port for a frame of a size to a peer: the route, or the next one that takes it.
func (e *Engine) PortFor(id fabric.MemberID, size int) int {
	if p := e.peer(id); p != nil && p.route != None {
		return p.reach.For(size)
	}
	return None
}

// AnswerPort is PortFor for what has to get there whatever else is said: any port that is up will do.
func (e *Engine) AnswerPort(id fabric.MemberID, size int) int {
	if p := e.peer(id); p != nil {
		return p.reach.Any(size)
	}
	return None
}

// BulkPort is the port for a frame of a snapshot.
func (e *Engine) BulkPort(now ordered.Instant, id fabric.MemberID, size int) int {
	if p := e.peer(id); p != nil {
		return p.reach.Bulk(now.Mono+1, size)
	}
	return None
}

// BulkLost: the stream lost a frame of a snapshot.
func (e *Engine) BulkLost(now ordered.Instant, id fabric.MemberID) {
	if p := e.peer(id); p != nil {
		p.reach.BulkLost(now.Mono + 1)
	}
}
