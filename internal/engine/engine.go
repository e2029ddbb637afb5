package engine

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/reach"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// Config holds an engine's settings. Zero stands for none, unless a default is named.
type Config struct {
	Self        fabric.MemberID
	Incarnation uint64
	// Ports are this member's, in the order of preference. One is the stream.
	Ports []Port
	// Rafthttp: a peer that no port reaches is reached all the same, without rows.
	Rafthttp bool
	// Elections are the arbiter's settings; nil: nobody says who the members are, and
	// elections are raft's own.
	Elections *election.Config
	// Links enables the link table, which relays require (links.go).
	Links *LinkConfig
	// Order holds the settings of views and ordered delivery, except for the configuration. They are
	// used only after BeginViews.
	Order ordered.EndpointConfig
	// WarmUp is the warm-up period after a member's start; it sets election.Config.WarmUp. Members
	// that start together are busy, and have not yet observed the delays that tell how long a
	// silence is too long.
	WarmUp time.Duration
	// ElectionTimeout is raft's. With it the engine sees to members whose disk went back (disk.go). Its caller owes Position
	// and Stored then. 0: it does not.
	ElectionTimeout time.Duration
	// Recover makes a member that starts wait for its peers before it promises anything, and makes a leader hand over so that a
	// rolled-back member can catch up. Without it the engine only reports rollbacks.
	Recover bool
	// RaftTimeout is raft's election timeout. It is required by QuorumReads, EarlyCommit and Confirm.
	RaftTimeout time.Duration
	// QuorumReads makes this member ask a majority for the index of its clients' reads (reads.go).
	// The caller must call Stored and Configured.
	QuorumReads bool
	// EarlyCommit lets followers find out by themselves what is committed (early.go). The caller
	// must call Stored and Configured, and must respect Floor.
	EarlyCommit bool
	// Confirm makes this member take part in confirmations of the leader (confirm.go). The caller
	// must call Stored, Configured and Fence.
	Confirm bool
	// ProposalID returns the ID of an entry, or 0 if it has none. If it is set, proposals can be bound
	// to a term and retried (attempts.go), and the caller must call Ready and Stepped.
	ProposalID func(*raftpb.Entry) uint64
	// Audit: members sign what they do, and check each other (audit.go). Its caller owes Stored, Configured, Claims and Audited then.
	Audit bool
	// IdleAfter is how long the short heartbeat is kept after the last sign of trouble or ordered
	// message, once the warm-up period is over. The default is 1s.
	IdleAfter time.Duration
}

// Engine is what one member does between its raft and the fabrics. It is not for concurrent
// use; see the package's comment for what its caller owes.
type Engine struct {
	cfg    Config
	now    ordered.Instant
	stream int // among Ports
	peers  []*peer
	former []formerPeer

	merge     wire.Merger
	streams   [fabric.ClassSafe + 1]uint64 // the last stream sequence of each class
	rows      rows
	arbiter   *election.Arbiter // nil: there is none
	arbiterAt time.Duration     // its deadline after the last input
	wait      wait
	links     *linkTable // nil if relays are not used
	order     order
	proposals proposals
	early     *early      // nil: off
	rollback  *rollback   // likewise
	audit     *auditState // likewise
	confirm   *confirmer  // likewise
	attempts  *attempts   // likewise
	// The voters that raft has applied, this member left out, and the epoch of that configuration.
	voters []fabric.MemberID
	epoch  uint64

	out       Output
	actions   []Action // for ports, oldest first
	broadcast bool     // the row is for everybody
}

// Output is what is to be done beside calling ports. All of it may be carried out after
// further inputs, in the order in which it was taken.
type Output struct {
	// Save are votes on views, for stable storage; a later one replaces those that are not
	// written yet. Then Saved is called.
	Save []byte
	// PeerPositions is what this member knows of others' earlier processes, for stable storage; a later one replaces it. Nothing is
	// owed when it is written.
	PeerPositions []byte
	// ProbeDisk asks the caller to write and sync a file on the disk of raft's log, and then to call DiskProbed.
	ProbeDisk bool
	// Audit is for the auditor, which may take its time. Then Audited is called.
	Audit *audit.Input
	// Rollbacks are what happened to members whose disks went back.
	Rollbacks []RollbackEvent
	// Raft is for raft, in this order; what Receive lets pass comes after it.
	Raft []ToRaft
	// Read is what a majority answered for reads; Question 0: nothing. A later one holds for earlier questions as well.
	Read ReadIndex
	// Confirm is set when Engine.Confirm may return another result than before.
	Confirm bool
	// Lost are the attempts that are lost for certain, the oldest first.
	Lost []LostAttempt
	// Discarded are messages that Receive did not let pass, and raft never gets.
	Discarded []*raftpb.Message
	// Unreachable are peers that raft is to be told are so.
	Unreachable []fabric.MemberID
	// Elections and Order are what happened; Order has what was delivered.
	Elections []election.Event
	Order     []ordered.Event
	// Faults name members that broke the rules of the order.
	Faults []ordered.Fault
	// Routes are those that have changed, Links the peers of which something else is known
	// than before: whether they hear this member directly, or through whom.
	Routes []RouteChange
	Links  []fabric.MemberID
}

// ToRaft is a message that was held, a heartbeat that says what is committed, or the word to campaign. That is good for as long as the arbiter's
// Patience: then others do not wait for this member any more.
type ToRaft struct {
	*raftpb.Message
	Campaign bool
}

// New returns the engine of a process that starts at now.
func New(cfg Config, now ordered.Instant) (*Engine, error) {
	if cfg.IdleAfter == 0 {
		cfg.IdleAfter = time.Second
	}
	e := &Engine{cfg: cfg, now: now, arbiterAt: math.MaxInt64}
	e.stream = slices.IndexFunc(cfg.Ports, func(p Port) bool { return p.Stream })
	e.rows.init(cfg.Self, len(cfg.Ports))
	e.proposals.init()
	e.order.init()
	e.wait.until = now.Mono + maxFirstAppend
	if cfg.QuorumReads || cfg.EarlyCommit {
		e.early = &early{timeout: cfg.RaftTimeout}
	}
	if cfg.Confirm {
		e.confirm = new(confirmer)
	}
	if cfg.ProposalID != nil {
		e.attempts = newAttempts()
	}
	if cfg.Audit {
		e.audit = &auditState{at: now.Mono + auditEvery}
	}
	var err error
	if cfg.Links != nil {
		if e.links, err = newLinkTable(*cfg.Links, cfg.Self, now.Mono); err != nil {
			return nil, err
		}
	}
	if cfg.Elections == nil {
		e.wait.known = true // nobody says whether there are other voters
		return e, nil
	}
	elections := *cfg.Elections
	elections.WarmUp = cfg.WarmUp
	e.arbiter, err = election.New(elections, now.Mono)
	return e, err
}

// begin takes the time of an input, which never falls.
func (e *Engine) begin(now ordered.Instant) {
	now.Mono = max(now.Mono, e.now.Mono)
	e.now = now
	e.notePause()
	if !e.order.warmedUp && !e.isWarmingUp() && e.order.endpoint != nil {
		e.order.warmedUp = true
		e.order.endpoint.SetIdleAfter(now, e.cfg.IdleAfter)
	}
}

func (e *Engine) isWarmingUp() bool { return e.now.Mono < e.cfg.WarmUp }

// Idle reports whether Take has nothing, as after most inputs.
func (e *Engine) Idle() bool {
	o := &e.out
	return o.Save == nil && o.PeerPositions == nil && o.Audit == nil && !o.ProbeDisk && o.Read.Question == 0 && !o.Confirm &&
		len(o.Rollbacks)|len(o.Raft)|len(o.Lost)|len(o.Discarded)|len(o.Unreachable)|len(o.Elections)|len(o.Order)|len(o.Faults)|len(o.Routes)|len(o.Links) == 0
}

// Take returns what is to be done since it was called last.
func (e *Engine) Take() Output {
	out := e.out
	e.out = Output{}
	return out
}

// Deadline is when Advance has to be called at the latest.
func (e *Engine) Deadline() time.Duration {
	due := e.rows.due()
	if e.arbiter != nil {
		due = min(due, e.arbiter.Deadline())
	}
	if o := e.order.endpoint; o != nil {
		due = min(due, o.Deadline())
	}
	due = min(due, e.proposals.due(), e.audit.due(), e.requestDue(), e.linksDue())
	if e.early != nil && e.early.questions.nextAt != 0 {
		due = min(due, e.early.questions.nextAt)
	}
	if e.rollback != nil {
		due = min(due, e.rollbackDue())
	}
	for _, p := range e.peers {
		due = min(due, p.due())
	}
	return due
}

// A Sign is what ports know of a peer, on the clock of inputs; 0: never.
type Activity struct {
	Peer fabric.MemberID
	// Heard is when anything came from it last, a part of a frame included.
	Heard time.Duration
	// Acked is when it last acknowledged something by a port that is no relay, AckedElse the
	// same without Route.
	Acked, AckedElsewhere time.Duration
	// Owes is since when it owes an ack by Route, 0: it does not.
	Route        int
	UnackedSince time.Duration
}

// Advance lets time pass, after Look.
func (e *Engine) Advance(now ordered.Instant) {
	e.begin(now)
	if e.arbiter != nil {
		e.arbiter.Advance(e.now.Mono)
		e.takeArbiter()
	}
	e.advanceLinks()
	e.takeOrder()
	for _, p := range e.peers {
		e.advancePeer(p)
	}
	e.rows.advance(e.now.Mono)
	if e.early != nil && e.early.questions.nextAt != 0 && e.now.Mono >= e.early.questions.nextAt {
		e.askNext()
	}
	if e.now.Mono >= e.requestDue() {
		e.requestPromises()
	}
	e.resendProposals()
	e.advanceRollback()
	e.advanceAudit()
}

// HasBroadcast reports whether the row has something for all members. Then Look is called before NextRow: those who hear
// nothing by their route are sent the row by another one as well.
func (e *Engine) HasBroadcast() bool { return e.broadcast }

// Observe takes what ports know of peers. It is called before Advance, and when there is News.
func (e *Engine) Observe(now ordered.Instant, signs []Activity) {
	e.begin(now)
	for i := range signs {
		e.observe(&signs[i])
	}
	if e.broadcast {
		e.broadcast = false
		e.rowToAll()
	}
}

// observe: what a peer says may be behind a large frame on a slow link,
// and is not there until all of that is: it is not silent.
func (e *Engine) observe(s *Activity) {
	p := e.peer(s.Peer)
	if p == nil {
		return
	}
	if s.Heard != 0 && e.now.Mono-s.Heard < SuspectAfter/2 && !e.isQuarantined(p.id) { // it counts only when silence would
		if e.arbiter != nil && e.now.Mono >= e.arbiter.Deadline() {
			e.arbiter.Receiving(e.now.Mono, p.id)
		}
		if e.links != nil && e.now.Mono >= e.linksDue() {
			e.links.detector.Pending(e.now.Mono, p.id)
		}
		if o := e.endpointFor(p); o != nil && e.now.Mono >= o.Deadline() {
			o.Pending(e.now, p.id)
		}
	}
	p.reach.Acked(s.Acked)
	owes := s.UnackedSince != 0 && s.Route == p.route && p.features.Rows
	p.ackOverdue = owes && e.now.Mono-s.UnackedSince > ackOverdueAfter
	if owes && e.now.Mono-s.UnackedSince >= reach.Silence {
		e.updateRoute(p, CauseSilence, func(now time.Duration) { p.reach.Owes(now, s.UnackedSince, s.AckedElsewhere) })
	}
}

// SuspectAfter is the least silence after which members suspect each other: it leaves ten
// milliseconds of sixty for an election and the first write.
const SuspectAfter = 50 * time.Millisecond

// ackOverdueAfter: a peer that has acknowledged nothing for so long is sent the row by the stream as
// well. It would take this member for silent soon.
const ackOverdueAfter = SuspectAfter / 2

// Arbiter is the arbiter, nil if there is none. Only its questions may be asked: inputs go
// through the engine.
func (e *Engine) Arbiter() *election.Arbiter { return e.arbiter }

// Endpoint is that of views and of the agreed order, nil if there is none. Only its questions may
// be asked.
func (e *Engine) Endpoint() *ordered.Endpoint { return e.order.endpoint }

// Pending: messages of a peer wait for raft. It is not silent: what it says next waits behind them. To be called before
// each other input, for as long as that is so.
func (e *Engine) Pending(now ordered.Instant, id fabric.MemberID) {
	e.begin(now)
	if e.isQuarantined(id) {
		return
	}
	if e.arbiter != nil {
		e.arbiter.Pending(e.now.Mono, id)
	}
	if e.links != nil {
		e.links.detector.Pending(e.now.Mono, id)
	}
	if o := e.endpointFor(e.peer(id)); o != nil {
		o.Pending(e.now, id)
	}
}

// barrier is the shared table; nil if there is none.
func (e *Engine) barrier() *barrier.Core {
	if e.order.endpoint == nil {
		return nil
	}
	return e.order.endpoint.Barrier()
}
