package simulate

import (
	"maps"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
	"github.com/raftdv/dv/internal/audit/byzantine"
	"github.com/raftdv/dv/internal/election"
	shipped "github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// engine is shipped.Engine, or a test's that breaks what goes into it or comes out.
type engine interface {
	Absent(ordered.Instant, fabric.MemberID)
	Advance(ordered.Instant)
	AddPeer(ordered.Instant, fabric.MemberID, bool)
	AgreedFrame(ordered.Instant, fabric.MemberID, *fabric.Frame)
	Arbiter() *election.Arbiter
	Audited(ordered.Instant, *audit.Output)
	BeginRead(ordered.Instant, bool) shipped.Read
	BeginViews(ordered.Instant, barrier.Config, []byte) error
	CaughtUp(ordered.Instant) time.Duration
	AuditFrame(ordered.Instant, fabric.MemberID, []byte, bool)
	Configured(ordered.Instant, election.Members)
	Confirm(ordered.Instant, time.Duration, bool) shipped.ConfirmResult
	Deadline() time.Duration
	RollbackState(fabric.MemberID) (shipped.RollbackState, bool)
	DiskProbed(ordered.Instant)
	Endpoint() *ordered.Endpoint
	Fence(ordered.Instant, uint64) time.Duration
	Gone(ordered.Instant, fabric.MemberID)
	MarkSent([]shipped.Frame)
	Heard(ordered.Instant, fabric.MemberID, fabric.Timestamp, bool)
	IsNew(fabric.MemberID, *wire.ProposalHeader) bool
	Link(ordered.Instant, fabric.MemberID, int, bool)
	Observe(ordered.Instant, []shipped.Activity)
	Lost(ordered.Instant, *shipped.Frame)
	Met(ordered.Instant, fabric.MemberID, uint64, shipped.Features)
	HasBroadcast() bool
	Next(ordered.Instant) (shipped.Action, bool)
	NextRow(ordered.Instant) (fabric.Row, int, []fabric.MemberID, bool)
	Position(term, lastTerm, lastIndex uint64)
	Propose(ordered.Instant, *raftpb.Entry, time.Duration, any, []shipped.Frame) (*raftpb.Message, []shipped.Frame, bool)
	Reach(fabric.MemberID) (shipped.Reach, bool)
	ReadStep(ordered.Instant, *shipped.Read, uint64) shipped.ReadStep
	Ready(ordered.Instant, *raft.Ready)
	Receive(ordered.Instant, fabric.MemberID, *raftpb.Message) bool
	Refused(ordered.Instant, *shipped.Frame, bool) bool
	Returned(ordered.Instant, fabric.MemberID, *raftpb.Message, time.Duration)
	Row(ordered.Instant, *fabric.Row, int, []*raftpb.Message) ([]*raftpb.Message, error)
	Saved(ordered.Instant)
	Send(ordered.Instant, []*raftpb.Message, []shipped.Frame) []shipped.Frame
	SendAgreed(ordered.Instant, fabric.Class, []byte) error
	SetMembers(ordered.Instant, election.Members) error
	SetMode(ordered.Instant, election.Mode)
	SetVoters(ordered.Instant, barrier.Config, bool) error
	Settled(ordered.Instant, fabric.MemberID, uint64, bool) bool
	Authenticated(fabric.MemberID, uint64)
	Stepped(*raftpb.Message)
	Stored(ordered.Instant, *raftpb.Snapshot, []*raftpb.Entry)
	Take() shipped.Output
}

// The ports of a node, as the engine names them.
const (
	directRoute = iota
	relayRoute
)

// driven is what a node keeps to drive its engine.
type driven struct {
	eng      engine
	relays   relayPort
	ports    []fabric.Port
	frames   []shipped.Frame
	batches  []wire.Batch
	rowMsgs  []*raftpb.Message
	rowIn    fabric.Row // that is being taken
	decoders []*wire.Decoder
	tickets  map[uint64]ticket
	settling bool
	wakeAt   time.Duration // a timer is set for then, by the member's clock; 0: none is
	kept     []keptMessage
	seen     orderRecord
	ordered  bool // this process uses ordered delivery
	chatter  *chatter
	auditor  func(*audit.Input) audit.Output
	liar     *byzantine.Liar // nil: it is honest
}

// ticket is what a frame's own ticket stands for: in a run each frame has one of its own, so that
// the checks know it.
type ticket struct {
	of       uint64 // the engine's
	snapshot bool
}

// keptMessage is a message that raft was not given yet.
type keptMessage struct {
	m     *raftpb.Message
	since time.Duration // by the member's clock
	pace  int64         // then: how many times the configured one Hold was
}

// The settings of arbiters and views that differ from the defaults: in every other seed suspicion
// takes four times as long, so that there are fewer rows, and more seeds.
const (
	electionHold     = 100 * time.Millisecond
	electionPatience = 20 * time.Millisecond
	// electionWindow is for how long attempts of a member's last incarnation may be on.
	electionWindow = 5 * electionPatience
	slowSuspicion  = 240 * time.Millisecond
	slowBeat       = 20 * time.Millisecond
	viewBeat       = 10 * time.Millisecond
	viewIdleBeat   = 100 * time.Millisecond
)

// memberConfig is what a node's engine is set to.
func (n *node) memberConfig() shipped.Config {
	c, max := &n.c.cfg, n.sim.Capabilities().MaxFrame
	cfg := shipped.Config{Self: n.m.id, Incarnation: n.inc, Ports: []shipped.Port{{Stream: true, MaxFrame: max}, {Relay: true, MaxFrame: max}}}
	cfg.Audit = c.Claims
	slow := c.lab == nil && c.Seed%2 == 1
	if c.Elections != election.Off {
		cfg.Elections = &election.Config{Self: n.m.id, PreVote: c.preVote(), CheckQuorum: c.checkQuorum(), Hold: electionHold, AttemptTimeout: electionPatience, ProbesDisk: true}
		if slow {
			cfg.Elections.SuspectAfter, cfg.Elections.Beat = slowSuspicion, slowBeat
		}
	}
	if c.Disks > 0 {
		cfg.ElectionTimeout, cfg.Recover = electionTicks*raftTick, true
	}
	cfg.RaftTimeout, cfg.Confirm = electionTicks*raftTick, c.Leases
	cfg.QuorumReads, cfg.EarlyCommit = n.m.isEarly(), n.m.isEarly()
	if n.m.retries() {
		cfg.ProposalID = proposalID
	}
	suspect := 60 * time.Millisecond
	if slow {
		suspect = slowSuspicion
	}
	if c.Relays {
		cfg.Links = &shipped.LinkConfig{SuspectAfter: suspect, Heartbeat: viewBeat, IdleHeartbeat: viewIdleBeat}
	}
	cfg.Order = ordered.EndpointConfig{
		Settings: ordered.Settings{Settings: barrier.Settings{Self: n.m.id, Incarnation: n.inc, ExternalConfig: true, NewMember: n.m.disk.votes == nil}},
		Detector: barrier.DetectorConfig{SuspectAfter: suspect}, Heartbeat: viewBeat, IdleHeartbeat: viewIdleBeat,
	}
	return cfg
}

// isEarly reports whether a member learns of commits early: in some seeds the first one does not, as a stock member.
func (m *member) isEarly() bool {
	return m.c.cfg.OneRoundTrip && (m.rank > 0 || m.c.cfg.Seed/4%4 != 3)
}

func (n *node) newEngine() error {
	direct := n.c.cfg.hooks.direct
	n.ordered = n.c.cfg.Ordered && (direct == nil || !direct(n.m))
	cfg := n.memberConfig()
	if h := n.c.cfg.hooks.member; h != nil {
		h(&cfg)
	}
	e, err := shipped.New(cfg, n.instant())
	if err != nil {
		return err
	}
	if n.m.disk.memory != nil {
		n.must(e.RestorePeerPositions(n.m.disk.memory))
	}
	n.newAuditor()
	n.eng, n.tickets = e, map[uint64]ticket{}
	if h := n.c.cfg.hooks.engine; h != nil {
		n.eng = h(n, e)
	}
	n.relays = relayPort{n: n, ends: map[*node]*relayed{}}
	n.ports, n.batches = []fabric.Port{n.port, &n.relays}, make([]wire.Batch, 2)
	for _, id := range n.c.others(n.m) {
		n.eng.AddPeer(n.instant(), id, true)
	}
	if cfg.Elections != nil {
		n.eng.SetMode(n.instant(), n.c.cfg.Elections)
	}
	index, err := n.log.LastIndex()
	n.must(err)
	term, err := n.log.Term(index)
	n.must(err)
	n.eng.Position(n.rn.BasicStatus().GetTerm(), term, index)
	return nil
}

// instant is now: no two members' clocks agree.
func (n *node) instant() ordered.Instant {
	now := n.m.clock()
	return ordered.Instant{Mono: now, Clock: fabric.Time{Nanos: int64(now) + int64(n.m.rank)*int64(time.Second), Logical: true}}
}

// reconfigured tells the engine of the configuration that the member has applied, and has it take part in
// views once there is one.
func (n *node) reconfigured() {
	conf := n.conf
	if conf == nil && n.c.cfg.Disks > 0 { // who joins asks the others for the members
		for _, o := range n.c.members {
			if !o.dead && o.node.conf != nil && n.eng.Arbiter() != nil {
				n.must(n.eng.SetMembers(n.instant(), election.MembersOf(o.node.conf)))
			}
		}
		return
	}
	if conf == nil || len(conf.GetVoters()) == 0 {
		return
	}
	for _, ids := range [][]uint64{conf.GetVoters(), conf.GetVotersOutgoing(), conf.GetLearners(), conf.GetLearnersNext()} {
		for _, id := range ids {
			n.meet(fabric.MemberID(id))
		}
	}
	if n.eng.Arbiter() != nil {
		m := election.MembersOf(conf)
		m.Epoch = 1 + n.state.confs
		if err := n.eng.SetMembers(n.instant(), m); err != nil {
			n.c.fail(checkElections, "%s: %v", n.m.id, err)
		}
	}
	n.tellConfigured()
	if !n.ordered {
		return
	}
	cfg := barrier.Config{Epoch: 1 + n.state.confs, Voters: memberIDs(conf.GetVoters()), Outgoing: memberIDs(conf.GetVotersOutgoing()), Learners: memberIDs(conf.GetLearners())}
	if n.eng.Endpoint() != nil {
		n.must(n.eng.SetVoters(n.instant(), cfg, false))
		return
	}
	if n.m.disk.votes == nil {
		b, err := barrier.InitialState(barrier.Settings{Self: n.m.id, Incarnation: n.inc, Config: cfg, ExternalConfig: true, NewMember: true})
		n.must(err)
		n.m.disk.votes = b
	}
	if err := n.eng.BeginViews(n.instant(), cfg, n.m.disk.votes); err != nil {
		n.c.fail(checkOrder, "%s: %v", n.m.id, err)
		return
	}
	if n.chatter == nil {
		n.seen, n.chatter = orderRecord{}, newChatter(n)
	}
}

// configuredEvery is how often the engine hears what is applied.
const configuredEvery = 250 * time.Millisecond

func (n *node) configured() {
	n.sim.After(configuredEvery, n.configured)
	n.tellConfigured()
	n.settle()
}

func (n *node) tellConfigured() {
	m := election.MembersOf(n.conf)
	m.Applied = n.applied
	n.eng.Configured(n.instant(), m)
}

func memberIDs(ids []uint64) (ms []fabric.MemberID) {
	for _, id := range ids {
		ms = append(ms, fabric.MemberID(id))
	}
	return ms
}

// meet has the engine know of a peer.
func (n *node) meet(id fabric.MemberID) {
	if _, known := n.eng.Reach(id); !known && id != n.m.id {
		n.eng.AddPeer(n.instant(), id, true)
	}
}

// settle does what waited for the end of a call, until nothing is left: what the engine wants done, and raft's
// loop.
func (n *node) settle() {
	if n.settling {
		return
	}
	n.settling = true
	for !n.m.dead {
		n.act()
		if !n.pump() && !n.eng.HasBroadcast() {
			break
		}
	}
	n.settling = false
	if !n.m.dead {
		n.rearm()
	}
}

// act does what the engine wants done.
func (n *node) act() {
	n.take()
	if n.eng.HasBroadcast() {
		n.eng.Observe(n.instant(), nil)
	}
	n.publish()
	n.take()
}

// take does what the engine says of ports, and then of raft, the disk and the checks, which are to know what was
// sent when it is delivered.
func (n *node) take() {
	for a, ok := n.eng.Next(n.instant()); ok; a, ok = n.eng.Next(n.instant()) {
		switch {
		case a.Frame != nil:
			n.transmit([]shipped.Frame{*a.Frame})
		case a.Audit != nil:
			n.name(a.Port, a.Audit, ticket{of: a.Audit.Ticket})
			n.refused(n.ports[a.Port].Send([]fabric.Outgoing{*a.Audit}))
		default:
			n.agreed(&a)
		}
	}
	out := n.eng.Take()
	if out.Save != nil {
		n.saveVotes(out.Save)
	}
	if out.PeerPositions != nil {
		n.m.disk.memory, n.m.disk.terms, n.m.disk.heard = out.PeerPositions, maps.Clone(n.terms), n.everHeard()
	}
	if out.ProbeDisk {
		n.sim.After(n.m.probeTime(), func() {
			n.eng.DiskProbed(n.instant())
			n.settle()
		})
	}
	if out.Audit != nil {
		n.audit(out.Audit)
	}
	for i := range out.Elections {
		n.c.happened(n, out.Elections[i])
	}
	for i := range out.Rollbacks {
		n.c.checks.disks.happened(n, &out.Rollbacks[i])
	}
	for _, m := range out.Discarded {
		n.unkept(m)
	}
	for _, m := range out.Raft {
		n.unkept(m.Message)
		n.step(m.Message)
	}
	for _, lost := range out.Lost {
		n.retry(lost)
	}
	if out.Read.Question != 0 {
		n.majority(out.Read)
	}
	for _, id := range out.Unreachable {
		n.c.report.Unreachable++
		n.rn.ReportUnreachable(uint64(id))
	}
	if n.eng.Endpoint() != nil {
		n.c.checks.orders.acted(n)
		for i := range out.Order {
			n.c.checks.orders.happened(n, &out.Order[i])
		}
		if len(out.Order) > 0 { // a new view may begin with frames that were here before it
			n.c.checks.orders.acted(n)
		}
		for i := range out.Order {
			n.deliverOrdered(&out.Order[i])
		}
	}
	for _, f := range out.Faults {
		n.c.fail(checkOrder, "%s: %s: %v", n.m.id, f.Member, f.Err) // nobody here lies
	}
	for _, id := range out.Links {
		n.relay(id)
	}
}

// rearm sets a timer for the engine's deadline.
func (n *node) rearm() {
	due := n.eng.Deadline()
	if due == math.MaxInt64 || n.wakeAt != 0 && n.wakeAt <= due {
		return
	}
	n.wakeAt = due
	wait := time.Duration(float64(due-n.m.clock())/n.m.pace()) + 1
	n.sim.After(max(1, wait), func() {
		if n.wakeAt != due {
			return // an earlier one was set
		}
		n.wakeAt = 0
		if n.m.clock() >= due {
			n.eng.Observe(n.instant(), nil)
			n.eng.Advance(n.instant())
		}
		n.settle()
	})
}

// saveVotes writes votes on views; what a crash finds under way is lost or not.
func (n *node) saveVotes(b []byte) {
	d := &n.m.disk
	d.pendingVotes = b
	n.sim.After(n.m.syncTime(), func() {
		d.votes, d.pendingVotes = b, nil
		n.eng.Saved(n.instant())
		n.settle()
	})
}

// outgoing are the messages that etcd sends: of several MsgAppResps of a Ready
// the last one says it all, and a snapshot is one of the newest state.
func (n *node) outgoing(msgs []*raftpb.Message) []*raftpb.Message {
	answered := false
	superseded := func(m *raftpb.Message) bool { return m.GetTo() == raft.None }
	for i, m := range slices.Backward(msgs) {
		switch {
		case m.GetType() == raftpb.MsgAppResp && answered:
			m.To = new(uint64(raft.None))
		case m.GetType() == raftpb.MsgAppResp:
			answered = true
		case m.GetType() == raftpb.MsgSnap:
			msgs[i] = n.freshSnapshot(m)
		}
	}
	return slices.DeleteFunc(msgs, superseded)
}

// freshSnapshot replaces the snapshot, which may be of before its receiver was
// a member, by one of what is applied.
func (n *node) freshSnapshot(m *raftpb.Message) *raftpb.Message {
	term, err := n.log.Term(n.applied)
	if err != nil { // applied ahead of its own disk
		return m
	}
	fresh := raftpb.Message{Type: m.Type, To: m.To, From: m.From, Term: m.Term}
	fresh.Snapshot = &raftpb.Snapshot{Data: n.state.encode(), Metadata: &raftpb.SnapshotMetadata{
		ConfState: n.conf, Index: new(n.applied), Term: new(term)}}
	return &fresh
}
