package raftdv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/internal/transport/raftlog"
)

// A Node is a raft.Node that is connected to the other members of its cluster. It sends and
// receives raft's messages, and ticks, by itself. Its methods are safe for concurrent use, but one
// goroutine should receive from Ready and call Advance.
type Node struct {
	cfg       Config
	storage   raft.Storage
	reporter  ApplyReporter // the storage, or nil
	logger    *slog.Logger  // for the failure that stops the node, and for raft if it has no logger
	raft      *rawNode
	transport *transport.Transport
	cluster   *cluster
	reads     reads
	snapshots snapshots
	limit     uncommittedLimit
	outbox    outbox
	pacer     pacer

	ctx    context.Context // its cause is the result of Err
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
	done   chan struct{} // closed when all resources have been released

	ready       chan raft.Ready
	advanced    chan struct{}
	offering    sync.Mutex     // guards outstanding, and each send on ready
	outstanding *raft.Ready    // the Ready for which Advance is due, or nil
	offered     timing.Instant // when that Ready was offered to the program
	readmitted  chan struct{}  // signaled when a removed member has been readmitted
	catchingUp  chan struct{}  // holds a value while catchUp runs

	// After the start, only the goroutine of Node.run writes the fields below.
	leader    atomic.Pointer[leadership]
	term      atomic.Uint64 // of the last HardState in any Ready
	committed atomic.Uint64 // index of the last committed entry or snapshot in any Ready
	ledFrom   uint64        // index of the first entry of this member's term, or 0 unless it leads

	configured  wait.WaitTime // triggered with committed once the changes up to it are applied
	lastRemoval atomic.Uint64 // highest index of an entry or snapshot that may have removed a member
}

var _ raft.Node = (*Node)(nil)

// A leadership is the leader in one of raft's SoftStates.
type leadership struct {
	id      uint64        // raft.None if there is no leader
	self    bool          // this member leads
	changed chan struct{} // closed at the next SoftState
}

// ErrRemoved is the error of a Node that has stopped because a peer reported that this member
// was removed from the cluster. A peer does so only when a majority has confirmed its configuration.
var ErrRemoved = transport.ErrRemoved

// A RollbackError is the error of a Node that has stopped because the leader relies on entries that
// this member does not have. Either the member has lost entries that it had acknowledged, or the leader
// is faulty. Rule out the leader before you discard the member's data.
type RollbackError struct {
	Leader fabric.MemberID
	// Commit is the commit index that the leader sent.
	Commit uint64
	// LastIndex is the last index in this member's log.
	LastIndex uint64
}

// Error implements the error interface.
func (e *RollbackError) Error() string { return (*transport.RollbackError)(e).Error() }

// StartNode starts a member of a new cluster, like raft.StartNode. Every member of the new cluster
// must be given the same peers in the same order, and each needs a URL in cfg.Network.Peers. A member
// that joins an existing cluster must use [RestartNode] instead, or its log conflicts with the cluster's.
//
// A Node limits c.MaxInflightBytes to 64 MiB, or to 6 MiB with cfg.OrderedDelivery, but not below
// c.MaxSizePerMsg. Followers catch up more slowly if c.MaxSizePerMsg exceeds 2 MiB.
//
// StartNode returns an error if a setting is invalid or unsupported, if cfg.Dir is in use or
// belongs to another member, if the member has lost its log, or if it cannot listen.
// cfg.Network.Listener is closed then.
func StartNode(c *raft.Config, peers []raft.Peer, cfg Config) (*Node, error) {
	return start(c, peers, cfg, true)
}

// RestartNode starts a member from c.Storage, like raft.RestartNode. With an empty Storage, it starts
// a member that joins an existing cluster. The errors are those of [StartNode].
func RestartNode(c *raft.Config, cfg Config) (*Node, error) {
	return start(c, nil, cfg, false)
}

func start(c *raft.Config, peers []raft.Peer, cfg Config, bootstrap bool) (*Node, error) {
	n := &Node{
		cfg:       cfg.withDefaults(c),
		storage:   c.Storage,
		logger:    cmp.Or(cfg.Network.Logger, slog.Default()),
		done:      make(chan struct{}),
		ready:     make(chan raft.Ready, 1),
		advanced:  make(chan struct{}, 1),
		snapshots: snapshots{received: make(chan receivedSnapshot)},

		configured: wait.NewTimeList(),
		readmitted: make(chan struct{}, 1),
		catchingUp: make(chan struct{}, 1),
	}
	n.reporter, _ = c.Storage.(ApplyReporter)
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	n.leader.Store(&leadership{changed: make(chan struct{})})
	n.reads.init()
	n.pacer.init()
	if cfg.Fallback {
		n.outbox.filled = make(chan struct{}, 1)
		n.snapshots.received = make(chan receivedSnapshot, 1) // See offerSnapshot.
	}

	failures := make(chan error, 1)
	if err := n.open(*c, peers, bootstrap, failures); err != nil {
		n.cancel(err)
		if l := cfg.Network.Listener; l != nil {
			l.Close()
		}
		n.release()
		return nil, err
	}

	n.openReads()
	n.wg.Go(func() {
		n.run()
		n.raft.submitLastCalls()
	})
	n.wg.Go(n.reviewReadmissions)
	go n.supervise(failures)
	return n, nil
}

// open locks the directory and starts raft and the transport. If it fails, the caller must call release.
func (n *Node) open(c raft.Config, peers []raft.Peer, bootstrap bool, failures chan error) error {
	pos, err := n.openStorage(&c, peers)
	if err != nil {
		return fmt.Errorf("raftdv: %w", err)
	}

	// A leader that is no longer a voter would answer reads alone if one voter remains.
	c.StepDownOnRemoval = true
	c.MaxSizePerMsg = min(c.MaxSizePerMsg, MaxProposal)
	engine.Options{Ordered: n.cfg.OrderedDelivery}.LimitInflight(&c)
	c.Logger = raftlog.NewLimiter(n.logger).Wrap(c.Logger)
	if !n.cfg.DisableRetry {
		n.limit = uncommittedLimit{max: c.MaxUncommittedEntriesSize, logger: c.Logger}
		c.MaxUncommittedEntriesSize = 0
	}
	c.Storage = wire.Placeholders{Storage: n.cluster.withRecoveredCommit(n.storage)}
	n.raft, err = newRawNode(&c, peers, bootstrap, n.ctx.Done())
	if err != nil {
		return fmt.Errorf("raftdv: %w", err)
	}

	// No Ready will contain the entries that are already applied, so nothing may wait for them.
	n.committed.Store(pos.applied)
	n.configured.Trigger(pos.applied)

	// The transport comes last, because it passes messages to raft as soon as it is open.
	cfg := n.cfg.transport(&c)
	cfg.Network.Peers = n.cluster.firstPeers()
	cfg.Members = n.cluster.members
	cfg.Log = n.storage
	cfg.Health = &transport.HealthConfig{Program: (*healthProgram)(n)}
	cfg.QueuesAttempts = true
	cfg.Submitter = (*submitter)(n)
	cfg.MaxRetryBytes = n.limit.max
	cfg.ReceiveSnapshot = n.receiveSnapshot
	cfg.IgnoreRollbacks = n.cfg.DisableRollbackDetection
	if n.cfg.Fallback {
		cfg.SendByProgram = n.outbox.add
	}
	cfg.LogPosition = func() (term, lastTerm, lastIndex uint64) {
		return pos.term, pos.lastTerm, pos.lastIndex
	}
	n.transport, err = transport.Open(fabric.MemberID(c.ID), n.cfg.Dir, cfg, (*receiver)(n), failures)
	n.raft.submit = n.transport.Submit
	n.raft.stepAttempts = func(attempts []*raftpb.Message) {
		n.transport.StepAttempts(attempts, c.MaxSizePerMsg, n.raft.step)
	}
	return err
}

// openStorage validates the settings, opens n.cluster from Config.Dir, and checks that raft's storage
// agrees with it.
func (n *Node) openStorage(c *raft.Config, peers []raft.Peer) (position, error) {
	if err := n.cfg.validate(c); err != nil {
		return position{}, err
	}
	n.cfg.warn()

	pos, err := positionOf(c, peers)
	if err != nil {
		return position{}, err
	}
	n.cluster, err = openCluster(c.ID, &n.cfg, c.Storage, pos)
	if err != nil {
		return position{}, err
	}

	lostLog := pos.isEmpty() && len(n.cluster.dir.Configs) > 0
	if lostLog {
		return position{}, fmt.Errorf("raft.Config.Storage is empty, "+
			"but Config.Dir %s shows that this member had a log, and a member that forgets its log can undo commits: "+
			"restore the log, or remove the member and add one with a new ID; "+
			"to start a new cluster, move the directories of all members away", n.cfg.Dir)
	}
	return pos, nil
}

// A position describes a member's storage at its start.
type position struct {
	term      uint64
	lastTerm  uint64
	lastIndex uint64
	applied   uint64            // raft delivers the committed entries after this index
	commit    uint64            // the entries up to this index are replayed
	conf      *raftpb.ConfState // the configuration with which raft starts
}

// isEmpty reports whether the storage has neither a term nor a log.
func (p position) isEmpty() bool {
	return p.term == 0 && p.lastIndex == 0
}

// positionOf reads the position of c.Storage. peers is the argument of StartNode, or nil.
func positionOf(c *raft.Config, peers []raft.Peer) (position, error) {
	hard, conf, stateErr := c.Storage.InitialState()
	first, firstErr := c.Storage.FirstIndex()
	last, lastErr := c.Storage.LastIndex()
	lastTerm, termErr := c.Storage.Term(last)
	if err := errors.Join(stateErr, firstErr, lastErr, termErr); err != nil {
		return position{}, fmt.Errorf("read raft.Config.Storage: %w", err)
	}

	pos := position{
		term:      hard.GetTerm(),
		lastTerm:  lastTerm,
		lastIndex: last,
		applied:   max(c.Applied, first-1), // Compacted entries count as applied.
		commit:    hard.GetCommit(),
		conf:      conf,
	}

	// Raft bootstraps the log with one committed entry for each peer.
	if last == 0 && len(peers) > 0 {
		pos.commit = uint64(len(peers))
		pos.conf = new(raftpb.ConfState)
		for _, p := range peers {
			pos.conf.Voters = append(pos.conf.Voters, p.ID)
		}
	}
	return pos, nil
}

// supervise ticks raft until the node stops, and then releases its resources.
func (n *Node) supervise(failures <-chan error) {
	defer close(n.done)
	ticker := time.NewTicker(n.cfg.TickInterval)
	defer ticker.Stop()

	for {
		select {
		case <-ticker.C:
			n.raft.Tick()
		case err := <-failures:
			n.fail(err)
		case <-n.ctx.Done():
			n.release()
			return
		}
	}
}

// release stops whatever open has started. n.ctx must be done.
func (n *Node) release() {
	n.wg.Wait()

	// The directory stays locked for as long as the transport may write to it.
	if n.transport != nil {
		n.transport.Stop()
	}

	// The transport has ended the transfers. The storage is not used after they have been closed.
	n.snapshots.settle(nil)
	n.snapshots.wg.Wait()
	if n.cluster != nil {
		n.cluster.close()
	}
}

// fail stops the node with err. It also logs err, because the program may not watch Done.
func (n *Node) fail(err error) {
	// The program cannot name the transport's type.
	if rollback, ok := errors.AsType[*transport.RollbackError](err); ok {
		err = (*RollbackError)(rollback)
	}

	if n.ctx.Err() == nil {
		self := fabric.MemberID(n.cluster.self)
		n.logger.Error("the member stops", slog.String("local-member-id", self.String()), slog.Any("error", err))
		n.cancel(err)
	}
}

// Stop stops the node, closes its connections and its listener, and unlocks Config.Dir. It may be
// called more than once.
func (n *Node) Stop() {
	n.cancel(raft.ErrStopped)
	<-n.done
}

// Done returns a channel that is closed when the node has stopped, because Stop was called or
// because it has failed. No Ready follows.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns nil while the node runs, and raft.ErrStopped after Stop. If the node has failed, it
// returns the reason: [ErrRemoved], a [*RollbackError], an I/O error, or a description of the
// duty that the program has neglected. A failure is also written to Config.Network.Logger, or to
// slog.Default if there is none, and is returned by Propose, ProposeConfChange and ReadIndex.
//
// A Node fails, for example, if its network listener or its storage fails, or if Advance is called twice for
// one Ready.
func (n *Node) Err() error { return context.Cause(n.ctx) }

// Tick does nothing, because the node ticks itself every Config.TickInterval.
func (n *Node) Tick() {}

// Campaign starts an election, as raft.Node.Campaign does.
func (n *Node) Campaign(ctx context.Context) error { return n.raft.Campaign(ctx) }

// TransferLeadership asks the leader lead to hand over to transferee, as
// raft.Node.TransferLeadership does. Any member may ask, and nothing limits how often, so a faulty
// member can cause any number of elections this way.
//
// With Config.PlaceLeader, transferee then leads for ten minutes if it stays healthy, whatever its priority and
// distance. Use Config.LeaderPriority for a lasting preference.
//
// A leader that is about to stop, and should lead again afterwards, can simply call Stop.
func (n *Node) TransferLeadership(ctx context.Context, lead, transferee uint64) {
	end := n.transport.BeginTransferRequest(ctx, transferee, true)
	defer end()
	n.raft.TransferLeadership(ctx, lead, transferee)
}

// ForgetLeader makes a follower forget its leader, as raft.Node.ForgetLeader does.
func (n *Node) ForgetLeader(ctx context.Context) error { return n.raft.ForgetLeader(ctx) }

// Status returns raft's status, which is the zero value once the node has stopped. It waits for raft, so neither
// raft.Config.Storage nor a logger may call it.
func (n *Node) Status() raft.Status { return n.raft.Status() }

// A receiver is the view of a Node that the transport calls.
type receiver Node

func (r *receiver) Process(ctx context.Context, m *raftpb.Message) error {
	if m.GetType() == raftpb.MsgSnap {
		return (*Node)(r).offerSnapshot(ctx, m)
	}

	// This member's own proposals were admitted by Propose. Raft, too, drops the others without an error, but the
	// transport must know that an attempt is not queued.
	forwarded := m.GetType() == raftpb.MsgProp && m.GetFrom() != r.cluster.self
	if forwarded || m.GetType() == raftpb.MsgReadIndex {
		r.pacer.asked.Set(time.Now())
	}
	if (*Node)(r).hasNoRoomFor(m) || (forwarded && !r.limit.admitEach(m)) {
		if engine.IsAttempt(m) {
			return raft.ErrProposalDropped
		}
		return nil
	}
	return r.raft.Step(ctx, m)
}

func (r *receiver) IsIDRemoved(id uint64) bool { return (*Node)(r).confirmRemoval(id) }

func (r *receiver) ReportUnreachable(id uint64) { r.raft.ReportUnreachable(id) }

func (r *receiver) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	r.raft.ReportSnapshot(id, status)
}
