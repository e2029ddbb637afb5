package engine

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// Config holds the settings of an Engine. A zero value disables the feature unless a default is
// stated.
type Config struct {
	Self        fabric.MemberID
	Incarnation uint64
	// Ports lists this member's ports in order of preference. One of them must be the stream port.
	Ports []reach.Fabric
	// Rafthttp is true if raft messages can fall back to etcd's own HTTP transport when no port
	// reaches a peer. That transport carries only raft messages, not the state that members publish
	// to each other.
	Rafthttp bool
	// Elections configures the state machine that coordinates elections. If it is nil, raft runs
	// its elections unassisted.
	Elections *election.Config
	// Links enables the table of which members can reach each other directly. It is required for
	// relaying traffic through other members.
	Links *reach.LinkConfig
	// Order holds the settings of views and ordered delivery, except for the list of members. They
	// are used only after BeginViews.
	Order ordered.EndpointConfig
	// WarmUp is the period after a member's start during which failure detection is more tolerant,
	// and sets election.Config.WarmUp. Members that start together are busy, and have not yet
	// measured the delays from which failure detection derives its timeouts.
	WarmUp time.Duration
	// ElectionTimeout is raft's election timeout. A nonzero value enables disk rollback detection
	// (rollback.go), and the caller must then call Position and Stored.
	ElectionTimeout time.Duration
	// Recover makes a starting member wait for its peers before it acknowledges or votes, and makes
	// a leader transfer leadership so that a rolled-back member can catch up. Without it the engine
	// only reports that a disk was rolled back.
	Recover bool
	// RaftTimeout is raft's election timeout. It is required by QuorumReads, EarlyCommit and Confirm.
	RaftTimeout time.Duration
	// QuorumReads makes this member ask a majority for the index of its clients' reads (quorum_reads.go).
	// The caller must call Stored and Configured.
	QuorumReads bool
	// EarlyCommit lets followers determine on their own which entries are committed
	// (early_commit.go). The caller must call Stored and Configured, and must delay responses that
	// have to be current until the index that Floor returns is applied.
	EarlyCommit bool
	// Confirm makes this member take part in confirmations of the leader (leader_confirmation.go). The caller
	// must call Stored, Configured and Fence.
	Confirm bool
	// ProposalID returns the ID of an entry, or 0 if it has none. If it is set, a proposal can be
	// restricted to one term and retried when it is lost (write_retry.go), and the caller must call
	// Ready and Stepped.
	ProposalID func(*raftpb.Entry) uint64
	// Audit makes members sign statements about their actions and check those of their peers
	// (audit.go). The caller must call Stored, Configured, AuditFrame and Audited.
	Audit bool
	// IdleAfter is how long the short heartbeat interval is kept after the last sign of a failure
	// or the last ordered message, once the warm-up period is over. The default is 1s.
	IdleAfter time.Duration
}

// An Engine is the protocol state machine between one member's raft and its fabrics. It is not safe
// for concurrent use. The package documentation lists the duties of its caller.
type Engine struct {
	cfg    Config
	now    ordered.Instant
	stream int // index of the stream port in cfg.Ports
	peers  []*peer
	former []formerPeer

	merge     wire.Merger
	streams   [fabric.ClassSafe + 1]uint64 // last stream sequence number of each class
	rows      rows
	arbiter   *election.Arbiter // election state machine, or nil if Config.Elections is nil
	arbiterAt time.Duration     // when the election state machine's next timer is due, as of its last input
	wait      wait
	router    *reach.Router
	order     order
	proposals proposals
	early     *earlyState // nil if early commit and quorum reads are disabled
	rollback  *rollback   // nil if detection of rolled-back disks is disabled
	audit     *auditState // nil if the audit is disabled
	confirm   *confirmer  // nil if leader confirmation is disabled
	attempts  *attempts   // nil if proposal retry is disabled
	// voters lists the other voters of the applied configuration, and epoch identifies that
	// configuration.
	voters []fabric.MemberID
	epoch  uint64

	out       Output
	actions   []Action // pending port actions, oldest first
	broadcast bool     // this member's row (its published state) must be sent to all peers
}

// Output holds the work that the engine requests from its caller, other than calls to ports. The
// caller may execute it after further inputs, but must keep the order in which Take returned it.
type Output struct {
	// Save holds this member's votes on membership views, which ordered delivery uses. The caller
	// must write them to stable storage and then call Saved. A later value replaces one that has
	// not been written yet.
	Save []byte
	// PeerPositions holds the log positions of the peers, to be written to stable storage. A later
	// value replaces an earlier one, and the write needs no confirmation.
	PeerPositions []byte
	// ProbeDisk asks the caller to write and sync a file on the disk of raft's log, and then to call DiskProbed.
	ProbeDisk bool
	// Audit is a batch of input for the auditor. The caller may process it asynchronously and must
	// then call Audited.
	Audit *audit.Input
	// Rollbacks lists events about members whose disks were rolled back.
	Rollbacks []RollbackEvent
	// Raft lists messages to pass to raft, in order and before the message that Receive has
	// admitted.
	Raft []ToRaft
	// Read is the result of a linearizable read that a majority has answered directly (a quorum
	// read), or zero if there is none. It also applies to all such reads that began earlier.
	Read ReadIndex
	// Confirm is set when the result of Engine.Confirm may have changed.
	Confirm bool
	// Lost lists the proposals that will certainly never be committed and can therefore be retried,
	// oldest first.
	Lost []LostAttempt
	// Discarded lists received messages that will never be passed to raft.
	Discarded []*raftpb.Message
	// Unreachable lists the peers that the caller must report to raft as unreachable.
	Unreachable []fabric.MemberID
	// Elections lists election events, and Order lists ordered deliveries and view changes.
	Elections []election.Event
	Order     []ordered.Event
	// Faults lists violations of the ordering protocol by peers.
	Faults []ordered.Fault
	// Routes lists route changes, and Links lists the peers whose direct or relayed connectivity
	// has changed.
	Routes []reach.RouteChange
	Links  []fabric.MemberID
}

// ToRaft is a message for raft: a delayed message, a synthetic heartbeat for an early commit, or an
// instruction to campaign. A message with Campaign set must be passed to raft promptly, because the
// other members wait for this member's campaign only for a limited time.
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
	e.stream = slices.IndexFunc(cfg.Ports, func(p reach.Fabric) bool { return p.Stream })
	e.rows.init(cfg.Self, len(cfg.Ports))
	e.proposals.init()
	e.order.init()
	e.wait.until = now.Mono + maxFirstAppend
	if cfg.QuorumReads || cfg.EarlyCommit {
		e.early = &earlyState{timeout: cfg.RaftTimeout}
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
	e.router = reach.NewRouter(reach.Config{
		Self:        cfg.Self,
		Ports:       cfg.Ports,
		Links:       cfg.Links,
		URLFallback: cfg.Rafthttp,
		IdleAfter:   cfg.IdleAfter,
		WarmUp:      cfg.WarmUp,
	}, now.Mono)
	if cfg.Elections == nil {
		// Without the election state machine the voters are unknown, so proposals are not delayed.
		e.wait.known = true
		return e, nil
	}
	elections := *cfg.Elections
	elections.WarmUp = cfg.WarmUp
	e.arbiter, err = election.New(elections, now.Mono)
	return e, err
}

// begin records the time of an input and keeps it monotonic.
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

// Idle reports whether Take would return an empty Output, as it does after most inputs.
func (e *Engine) Idle() bool {
	o := &e.out
	return o.Save == nil && o.PeerPositions == nil && o.Audit == nil && !o.ProbeDisk && o.Read.Question == 0 && !o.Confirm &&
		len(o.Rollbacks)|len(o.Raft)|len(o.Lost)|len(o.Discarded)|len(o.Unreachable)|len(o.Elections)|len(o.Order)|len(o.Faults)|len(o.Routes)|len(o.Links) == 0
}

// Take returns the output that has accumulated since the previous call.
func (e *Engine) Take() Output {
	out := e.out
	e.out = Output{}
	return out
}

// Deadline returns the latest time at which Advance must be called.
func (e *Engine) Deadline() time.Duration {
	due := e.rows.due()
	if e.arbiter != nil {
		due = min(due, e.arbiter.Deadline())
	}
	if o := e.order.endpoint; o != nil {
		due = min(due, o.Deadline())
	}
	due = min(due, e.proposals.due(), e.audit.due(), e.requestDue(), e.router.Deadline())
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

// Router returns the state machine that chooses routes and relays. The caller may only query it and
// call BulkLost.
func (e *Engine) Router() *reach.Router { return e.router }

// Advance runs the timers that are due. The caller must call Observe first.
func (e *Engine) Advance(now ordered.Instant) {
	e.begin(now)
	if e.arbiter != nil {
		e.arbiter.Advance(e.now.Mono)
		e.takeArbiter()
	}
	e.takeOrder()
	e.router.Advance(e.now.Mono)
	e.takeRouter()
	for _, p := range e.peers {
		if p.lost {
			e.unreachable(p)
		}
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

// HasBroadcast reports whether this member's published state (its row) must be sent to all peers.
// If so, the caller must call Observe before NextRow, so that peers whose route seems broken also
// get the row over another port.
func (e *Engine) HasBroadcast() bool { return e.broadcast }

// Observe records when the ports last received data and acks from each peer. It must be called
// before Advance, and whenever HasBroadcast is true.
func (e *Engine) Observe(now ordered.Instant, signs []reach.Activity) {
	e.begin(now)
	for i := range signs {
		e.observe(signs[i])
	}
	if e.broadcast {
		e.broadcast = false
		e.rowToAll()
	}
}

// observe records the activity of one peer. Partial frames count as signs of life, because on a
// slow link the peer's messages may be queued behind a large frame.
func (e *Engine) observe(s reach.Activity) {
	p := e.peer(s.Peer)
	if p == nil {
		return
	}
	if e.isQuarantined(p.id) {
		s.Heard = 0
	}
	if !p.features.Rows {
		s.UnackedSince = 0
	}
	// If the peer has sent data recently, notify the failure detectors whose deadline has passed,
	// so that they do not suspect it.
	if s.Receiving(e.now.Mono) {
		if e.arbiter != nil && e.now.Mono >= e.arbiter.Deadline() {
			e.arbiter.Receiving(e.now.Mono, p.id)
		}
		if o := e.endpointFor(p); o != nil && e.now.Mono >= o.Deadline() {
			o.Pending(e.now, p.id)
		}
	}
	e.router.Observe(e.now.Mono, s)
	e.takeRouter()
}

// Arbiter returns the election state machine, or nil if there is none. The caller may only query
// it, because all inputs must go through the engine.
func (e *Engine) Arbiter() *election.Arbiter { return e.arbiter }

// Endpoint returns the endpoint for views and ordered delivery, or nil if there is none. The caller
// may only query it.
func (e *Engine) Endpoint() *ordered.Endpoint { return e.order.endpoint }

// Pending records that messages from a peer are queued for raft. The peer must not be suspected
// then, because its newer messages wait behind them. The caller must call Pending before every
// other input until the queue is empty.
func (e *Engine) Pending(now ordered.Instant, id fabric.MemberID) {
	e.begin(now)
	if e.isQuarantined(id) {
		return
	}
	if e.arbiter != nil {
		e.arbiter.Pending(e.now.Mono, id)
	}
	e.router.Pending(e.now.Mono, id)
	if o := e.endpointFor(e.peer(id)); o != nil {
		o.Pending(e.now, id)
	}
}

// barrier returns the state machine that decides when ordered messages can be delivered, or nil if
// ordered delivery is not in use.
func (e *Engine) barrier() *barrier.Core {
	if e.order.endpoint == nil {
		return nil
	}
	return e.order.endpoint.Barrier()
}
