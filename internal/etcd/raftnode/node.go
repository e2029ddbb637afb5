package raftnode

import (
	"context"
	"errors"
	"math"
	"runtime"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/pipeline"
)

// A Log is the write-ahead log of a Node. Its functions are never called concurrently.
type Log struct {
	// Save writes entries and a hard state, either of which may be empty, and syncs them if raft
	// requires it. A member cannot continue after a failed write, so Save must not return then.
	Save func(*raftpb.HardState, []*raftpb.Entry)
	// Synced is called with the entries of pipelined Readys, after they are synced and before they
	// are acknowledged.
	//
	// Flush and AwaitApplied wait for both functions, so neither may acquire a lock that a caller
	// of those methods holds.
	Synced func([]*raftpb.Entry)
}

// A Node is a raft.Node whose log is written in the background. It is safe for concurrent use.
//
// Raft has no goroutine of its own. It runs on the goroutine of each input, which also computes the
// next Ready if the loop is idle.
type Node struct {
	id      uint64
	logger  raft.Logger
	started time.Time
	log     Log
	ready   chan raft.Ready // has room for the only Ready that can be outstanding
	stop    chan struct{}   // closed by Stop
	writer  sync.WaitGroup

	mu        sync.Mutex // guards the fields below
	core      *pipeline.Core
	stopped   bool
	hasWrite  sync.Cond     // signaled when the Core has a write or the node has stopped
	wrote     sync.Cond     // broadcast after each write
	leader    uint64        // as of the last Ready
	hasLeader chan struct{} // closed when raft has a leader again; nil if no proposal is waiting
	rounds    []*round      // read index rounds that reads wait for, oldest first
	timer     *time.Timer   // fires at the Core's deadline
	timerAt   time.Duration // the deadline that the timer was last set for
}

var _ raft.Node = (*Node)(nil)

// A round is a read index request that any number of reads wait for.
type round struct {
	number uint64
	index  uint64 // valid once done is closed
	done   chan struct{}
}

// New returns a node, like raft.StartNode, or like raft.RestartNode if peers is empty. cfg.Logger
// must not be nil. Start must be called before the first Ready is handled.
func New(cfg *raft.Config, peers []raft.Peer) (*Node, error) {
	core, err := pipeline.New(cfg)
	if err != nil {
		return nil, err
	}
	if len(peers) > 0 {
		// raft.StartNode also only logs this error.
		if err := core.Raft().Bootstrap(peers); err != nil {
			cfg.Logger.Warningf("failed to bootstrap raft: %v", err)
		}
	}

	n := &Node{
		id:      cfg.ID,
		logger:  cfg.Logger,
		started: time.Now(),
		ready:   make(chan raft.Ready, 1),
		stop:    make(chan struct{}),
		core:    core,
	}
	n.hasWrite.L = &n.mu
	n.wrote.L = &n.mu

	// The timer does not fire until dispatch gives it a deadline.
	n.timer = time.AfterFunc(math.MaxInt64, n.wake)
	return n, nil
}

// Start starts the goroutine that writes to log, and produces the first Ready.
func (n *Node) Start(log Log) {
	n.log = log
	n.writer.Go(n.runWriter)
	n.wake()
}

// Stop writes what is queued and stops the node. The Ready loop must have ended. Stop may be called
// more than once.
func (n *Node) Stop() {
	n.mu.Lock()
	if !n.stopped {
		n.stopped = true
		close(n.stop)
		n.timer.Stop()
		n.core.Flush()
		n.hasWrite.Signal()
	}
	n.mu.Unlock()

	// The writer needs the lock to finish.
	n.writer.Wait()
}

// runWriter writes the log until the node has stopped and nothing is queued.
func (n *Node) runWriter() {
	n.mu.Lock()
	defer n.mu.Unlock()

	for {
		w, ok := n.core.NextWrite()
		if !ok {
			if n.stopped {
				return
			}
			n.hasWrite.Wait()
			continue
		}

		// Raft continues during the write, and what it saves meanwhile forms the next one.
		n.mu.Unlock()
		n.log.Save(w.HardState, w.Entries)
		if len(w.Entries) > 0 {
			n.log.Synced(w.Entries)
		}
		n.mu.Lock()

		n.core.Written()
		n.wrote.Broadcast()
		n.dispatch()
	}
}

// input calls f with the lock held and dispatches the Core's output. It returns raft.ErrStopped
// without calling f if the node has stopped.
func (n *Node) input(f func()) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped {
		return raft.ErrStopped
	}

	f()
	n.dispatch()
	return nil
}

func (n *Node) wake() { _ = n.input(func() {}) }

// dispatch passes the Core's output to the Ready loop, and to the proposals and reads that are
// waiting. The caller must hold n.mu.
func (n *Node) dispatch() {
	if n.stopped {
		return
	}

	now := time.Since(n.started)
	if rd, ok := n.core.Ready(now); ok {
		if rd.SoftState != nil {
			n.logLeader(rd.Lead)
		}
		// This cannot block, because the Core has no further Ready until this one is advanced.
		n.ready <- rd
	}

	if n.hasLeader != nil && n.core.Leader() != raft.None {
		close(n.hasLeader)
		n.hasLeader = nil
	}

	// A result also ends all earlier rounds.
	for _, result := range n.core.ReadIndexes() {
		for len(n.rounds) > 0 && n.rounds[0].number <= result.Round {
			n.rounds[0].index = result.Index
			close(n.rounds[0].done)
			n.rounds = n.rounds[1:]
		}
	}

	// The next round of reads must begin even if no further input arrives.
	if due := n.core.Deadline(); due != math.MaxInt64 && due != n.timerAt {
		n.timerAt = due
		n.timer.Reset(due - now)
	}
}

// logLeader logs a change of leader in the words of raft's own node, which operators search for.
func (n *Node) logLeader(leader uint64) {
	was := n.leader
	n.leader = leader

	term := n.core.Raft().BasicStatus().GetTerm()
	switch {
	case leader == was:
	case leader == raft.None:
		n.logger.Infof("raft.node: %x lost leader %x at term %d", n.id, was, term)
	case was == raft.None:
		n.logger.Infof("raft.node: %x elected leader %x at term %d", n.id, leader, term)
	default:
		n.logger.Infof("raft.node: %x changed leader from %x to %x at term %d", n.id, was, leader, term)
	}
}

// Ready implements raft.Node.
func (n *Node) Ready() <-chan raft.Ready { return n.ready }

// Save takes the place of the Ready loop's write. The arguments must be those of the current Ready.
// If the Ready is pipelined, Save queues them and returns at once, unless the disk is far behind.
// Otherwise it returns when they and all earlier writes are on disk.
func (n *Node) Save(hard *raftpb.HardState, entries []*raftpb.Entry) {
	n.mu.Lock()
	pipelined := n.core.Save()
	n.wakeWriter()
	for n.core.Blocked() {
		n.wrote.Wait()
	}
	n.mu.Unlock()

	// The writer is now idle, and only this loop could give it more work (invariant W2).
	if !pipelined {
		n.log.Save(hard, entries)
	}
}

// wakeWriter wakes the writer if it has work. The caller must hold n.mu.
func (n *Node) wakeWriter() {
	if n.core.HasWrite() {
		n.hasWrite.Signal()
	}
}

// Pipelined reports whether the entries of the current Ready may still be unsynced after Save.
func (n *Node) Pipelined() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.core.Pipelined()
}

// Advance implements raft.Node.
func (n *Node) Advance() {
	// Goroutines that are ready to propose get to run first, so that they share the next Ready.
	// Without this, a loop that never waits for the disk would handle proposals one by one.
	runtime.Gosched()
	_ = n.input(n.core.Advance)
}

// Flush returns when everything that was passed to Save has been written.
func (n *Node) Flush() { n.await(n.core.Flush) }

// AwaitApplied returns when all committed entries of the Readys so far are synced. The state
// machine calls it before it makes its own changes durable.
func (n *Node) AwaitApplied() { n.await(n.core.AppliedWrite) }

// await waits for the write whose number the function returns.
func (n *Node) await(number func() uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()

	write := number()
	n.wakeWriter()
	for !n.core.IsWritten(write) {
		n.wrote.Wait()
	}
}

// LeaderReadIndex returns an index at which a linearizable read may be served. Concurrent calls do
// not wait for each other's round trips. It returns 0 if this member is not the leader, loses
// leadership or stops, or if ctx is done.
func (n *Node) LeaderReadIndex(ctx context.Context) uint64 {
	var r *round
	err := n.input(func() {
		// All reads that arrive before a round begins share it.
		number := n.core.Read()
		if len(n.rounds) == 0 || n.rounds[len(n.rounds)-1].number != number {
			n.rounds = append(n.rounds, &round{number: number, done: make(chan struct{})})
		}
		r = n.rounds[len(n.rounds)-1]
	})
	if err != nil {
		return 0
	}

	select {
	case <-r.done:
		return r.index
	case <-ctx.Done():
	case <-n.stop:
	}
	return 0
}

// Stats returns the statistics of the pipeline.
func (n *Node) Stats() pipeline.Stats {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.core.Stats()
}

// propose passes a proposal to raft and returns raft's result. Like raft's own node, it first waits
// until there is a leader.
func (n *Node) propose(ctx context.Context, m *raftpb.Message) (result error) {
	m.From = new(n.id)
	for ctx.Err() == nil {
		var hasLeader chan struct{}
		err := n.input(func() {
			if n.core.Leader() != raft.None {
				result = n.core.Step(m)
				return
			}

			// Raft would drop the proposal now. All that wait for a leader share one channel.
			if n.hasLeader == nil {
				n.hasLeader = make(chan struct{})
			}
			hasLeader = n.hasLeader
		})
		if err != nil {
			return err
		}
		if hasLeader == nil {
			return result
		}

		select {
		case <-hasLeader:
		case <-n.stop:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// Propose implements raft.Node.
func (n *Node) Propose(ctx context.Context, data []byte) error {
	return n.propose(ctx, &raftpb.Message{Type: raftpb.MsgProp.Enum(), Entries: []*raftpb.Entry{{Data: data}}})
}

// ProposeConfChange implements raft.Node.
func (n *Node) ProposeConfChange(ctx context.Context, cc raftpb.ConfChangeI) error {
	typ, data, err := raftpb.MarshalConfChange(cc)
	if err != nil {
		return err
	}
	entry := &raftpb.Entry{Type: typ.Enum(), Data: data}
	return n.Step(ctx, &raftpb.Message{Type: raftpb.MsgProp.Enum(), Entries: []*raftpb.Entry{entry}})
}

// Step implements raft.Node. Like raft's own node, it does not report that raft dropped a message.
func (n *Node) Step(ctx context.Context, m *raftpb.Message) error {
	switch {
	case m == nil:
		return errors.New("cannot step a nil raft message")
	case raft.IsLocalMsg(m.GetType()):
		return nil // Only the Core may report that entries are stored or applied.
	case m.GetType() != raftpb.MsgProp:
		return n.input(func() { _ = n.core.Step(m) })
	}

	if err := n.propose(ctx, m); !errors.Is(err, raft.ErrProposalDropped) {
		return err
	}
	return nil
}

// Tick implements raft.Node.
func (n *Node) Tick() { _ = n.input(n.core.Tick) }

// Campaign implements raft.Node.
func (n *Node) Campaign(context.Context) error {
	return n.input(func() { _ = n.core.Raft().Campaign() })
}

// ForgetLeader implements raft.Node.
func (n *Node) ForgetLeader(context.Context) error {
	return n.input(func() { _ = n.core.Raft().ForgetLeader() })
}

// ReadIndex implements raft.Node.
func (n *Node) ReadIndex(_ context.Context, request []byte) error {
	return n.input(func() { n.core.Raft().ReadIndex(request) })
}

// TransferLeadership implements raft.Node.
func (n *Node) TransferLeadership(ctx context.Context, lead, transferee uint64) {
	// Raft takes the sender of this message to be the successor.
	_ = n.Step(ctx, &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: &transferee, To: &lead})
}

// ApplyConfChange implements raft.Node. It returns nil if the node has stopped.
func (n *Node) ApplyConfChange(cc raftpb.ConfChangeI) (state *raftpb.ConfState) {
	_ = n.input(func() { state = n.core.Raft().ApplyConfChange(cc) })
	return state
}

// ReportUnreachable implements raft.Node.
func (n *Node) ReportUnreachable(id uint64) {
	_ = n.input(func() { n.core.Raft().ReportUnreachable(id) })
}

// ReportSnapshot implements raft.Node.
func (n *Node) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	_ = n.input(func() { n.core.Raft().ReportSnapshot(id, status) })
}

// Status implements raft.Node. It returns the zero status if the node has stopped.
func (n *Node) Status() (s raft.Status) {
	_ = n.input(func() { s = n.core.Raft().Status() })
	return s
}
