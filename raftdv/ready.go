package raftdv

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
)

// Ready returns the channel that delivers the node's Readys. The program handles each one as it
// would one from raft, and then calls Advance. Messages is empty unless Config.Fallback is set,
// because the node sends the messages itself. The channel is never closed; see Done.
func (n *Node) Ready() <-chan raft.Ready { return n.ready }

// Advance reports that the last Ready's HardState, Entries and Snapshot are on stable storage. The
// node then sends the messages that depend on them, such as acknowledgements and votes. The
// committed entries may be applied later, so a program whose state machine is slow should call
// Advance first.
//
// The node fails if no Ready is outstanding, or if raft.Config.Storage lacks the Ready's Entries or
// Snapshot.
func (n *Node) Advance() {
	n.offering.Lock()
	rd, received := n.outstanding, len(n.ready) == 0
	n.outstanding = nil
	n.offering.Unlock()

	if rd == nil || !received {
		n.fail(errNoReady)
		return
	}
	if err := checkStored(n.storage, rd); err != nil {
		n.fail(err)
		return
	}
	chans.Signal(n.advanced)
}

var errNoReady = errors.New("raftdv: Advance was called without a Ready: call it once after each Ready")

// checkStored returns an error unless the log in s ends with the entries or the snapshot of rd.
func checkStored(s raft.Storage, rd *raft.Ready) error {
	index := rd.Snapshot.GetMetadata().GetIndex()
	term := rd.Snapshot.GetMetadata().GetTerm()
	if len(rd.Entries) > 0 {
		last := rd.Entries[len(rd.Entries)-1]
		index = last.GetIndex()
		term = last.GetTerm()
	}
	if index == 0 {
		return nil
	}

	stored, err := s.Term(index)
	switch {
	case err != nil && !errors.Is(err, raft.ErrUnavailable):
		return fmt.Errorf("raftdv: read the term of entry %d from raft.Config.Storage: %w", index, err)
	case err != nil || stored != term:
		// With another term, the storage still has the entry that this one replaces.
		return fmt.Errorf("raftdv: Advance was called, but raft.Config.Storage lacks entry %d of term %d: "+
			"store the Ready's Snapshot and Entries first", index, term)
	}
	return nil
}

// run runs raft, and passes its Readys to the program, one at a time, until the node stops.
func (n *Node) run() {
	defer chans.Drain(n.ready)
	defer n.reads.Stop()
	defer n.send(nil) // The program may have acknowledged a commit that the followers do not know of.

	for n.ctx.Err() == nil {
		wakeFor := forAppend
		var deadline <-chan time.Time

		n.advanceReads()
		held := n.pacer.prepare(n.raft)
		if n.raft.rn.HasReady() {
			if err := n.handle(new(n.raft.rn.Ready())); err != nil {
				n.fail(err)
				return
			}
			chans.Signal(n.raft.inbox.wake) // Raft may have another Ready, but the other cases get their turn.
		} else {
			n.send(nil)
			if held {
				wakeFor = forReady
				deadline = n.pacer.deadline()
			}
		}

		var err error
		select {
		case <-n.raft.inbox.listen(wakeFor):
		case <-deadline:
		case <-n.reads.due:
			// Raft may be idle, so finished reads get a Ready of their own.
			err = n.deliver(raft.Ready{})
		case <-n.outbox.filled:
			err = n.deliver(raft.Ready{})
		case s := <-n.snapshots.received:
			err = n.stepSnapshot(s)
		case <-n.cluster.urlsChanged:
			n.connect()
		case <-n.ctx.Done():
		}
		if err != nil {
			n.fail(err)
		}
	}
}

// handle takes one of raft's Readys through the program and the transport, and advances raft.
func (n *Node) handle(rd *raft.Ready) error {
	if rd.SoftState != nil {
		n.send(nil) // The transport must get a leader's notices before it learns of a new role.
	}

	n.snapshots.settle(rd.Snapshot)
	n.observe(rd)
	changes, err := n.cluster.expect(rd)
	if err != nil {
		return err
	}

	// Raft's ReadStates answer the node's own requests. The program's are added by deliver.
	forProgram := *rd
	forProgram.Messages = nil
	forProgram.ReadStates = nil

	// Messages wait for the program only if they depend on its disk. A leader's do not, because raft
	// counts the leader's own copy of an entry only after Advance (section 10.2.1 of the Raft thesis).
	writes := rd.MustSync || !raft.IsEmptySnap(rd.Snapshot)
	leads := n.leader.Load().self
	if !writes {
		n.transport.Stored(rd)
	}

	// A leader that has removed itself has no later chance to announce that commit. Nor has one that stops, if only
	// the program carries its messages. A follower's quorum read waits for commits without asking the leader.
	description := n.describe(rd)
	urgent := changes || n.cfg.Fallback || n.cfg.QuorumReads
	kept := !urgent && n.pacer.keepNotices(description, rd.Messages)
	if (!writes || leads) && !kept {
		n.send(rd.Messages)
	}

	offered := n.pacer.now()
	if err := n.deliver(forProgram); err != nil {
		return err
	}
	n.pacer.advanced(description, offered)

	if writes {
		n.transport.Stored(rd)
		if !leads {
			n.send(rd.Messages)
		}
	}

	// Raft takes Advance to mean that its configuration is up to date, and would campaign or accept
	// the next change with the old one.
	if changes {
		if err := n.awaitConfChanges(); err != nil {
			return err
		}
	}

	membersChanged := n.cluster.publish(n.committed.Load())
	if membersChanged {
		n.connect()
		n.transport.MembersChanged()
	}
	n.configured.Trigger(n.committed.Load())

	n.raft.rn.Advance(*rd)

	// The responses get a Ready of their own, because raft's next one would delay them by another sync.
	if n.cfg.Fallback {
		return n.deliver(raft.Ready{})
	}
	return nil
}

// connect brings the transport's peers up to date. Raft runs meanwhile, because the removal of a peer waits for
// callbacks of Config.Network, which may call Status.
func (n *Node) connect() {
	done := make(chan struct{})
	n.wg.Go(func() {
		defer close(done)
		n.cluster.connect(n.transport)
	})
	if !n.raft.serveUntil(done) {
		<-done
	}
}

// send sends the pacer's notices, and then msgs.
func (n *Node) send(msgs []*raftpb.Message) {
	msgs = n.pacer.afterNotices(n.startSnapshots(msgs))
	if len(msgs) > 0 {
		n.transport.Send(msgs)
	}
}

// observe records the term, the leader, the commits, the removals and the read indexes in rd.
func (n *Node) observe(rd *raft.Ready) {
	n.limit.observe(rd, n.raft.heldBytes)
	n.noteRemovals(rd)
	if !raft.IsEmptyHardState(rd.HardState) {
		n.term.Store(rd.HardState.GetTerm())
	}
	if rd.SoftState != nil {
		n.observeLeader(rd)
	}

	if !raft.IsEmptySnap(rd.Snapshot) {
		n.committed.Store(rd.Snapshot.GetMetadata().GetIndex())
	}
	if k := len(rd.CommittedEntries); k > 0 {
		n.committed.Store(rd.CommittedEntries[k-1].GetIndex())
	}

	n.raiseReadIndexes(rd)
	n.observeReads(rd)
}

// observeLeader records the SoftState of rd, and wakes the requests that wait for a change of leader.
func (n *Node) observeLeader(rd *raft.Ready) {
	leads := rd.RaftState == raft.StateLeader
	previous := n.leader.Swap(&leadership{
		id:      rd.Lead,
		self:    leads,
		changed: make(chan struct{}),
	})
	close(previous.changed)

	// These are the lines of a raft.Node.
	switch r, term := n.raft, n.raft.rn.BasicStatus().GetTerm(); {
	case rd.Lead == previous.id:
	case rd.Lead == raft.None:
		r.logger.Infof("raft.node: %x lost leader %x at term %d", r.id, previous.id, term)
	case previous.id == raft.None:
		r.logger.Infof("raft.node: %x elected leader %x at term %d", r.id, rd.Lead, term)
	default:
		r.logger.Infof("raft.node: %x changed leader from %x to %x at term %d", r.id, previous.id, rd.Lead, term)
	}

	n.ledFrom = 0
	if leads {
		// A new leader appends an empty entry at once, so its term begins in this Ready.
		n.ledFrom = firstOfLastTerm(rd.Entries)
	}
}

// firstOfLastTerm returns the index of the first entry that has the term of the last one, or 0.
func firstOfLastTerm(entries []*raftpb.Entry) uint64 {
	for _, e := range entries {
		if e.GetTerm() == entries[len(entries)-1].GetTerm() {
			return e.GetIndex()
		}
	}
	return 0
}

// raiseReadIndexes makes the read indexes in rd cover the first entry of this leader's term. Raft
// does that itself unless there is only one voter, whose commit index may be outdated after a
// restart.
func (n *Node) raiseReadIndexes(rd *raft.Ready) {
	for i := range rd.ReadStates {
		rd.ReadStates[i].Index = max(rd.ReadStates[i].Index, n.ledFrom)
	}

	// A learner gets its read index in a message.
	for _, m := range rd.Messages {
		if m.GetType() == raftpb.MsgReadIndexResp && m.GetIndex() < n.ledFrom {
			m.Index = new(n.ledFrom)
		}
	}
}

// deliver adds the finished reads and the outbox to rd, passes it to the program unless it is empty, and
// waits for Advance.
func (n *Node) deliver(rd raft.Ready) error {
	rd.ReadStates = n.reads.Take()
	rd.Messages = n.outbox.take()
	if isEmpty(&rd) {
		return nil
	}

	n.offered.Set(time.Now())
	defer n.offered.Clear()

	// The channel has room, because Advance has checked that the last Ready was received.
	n.offering.Lock()
	n.outstanding = new(rd)
	n.ready <- rd
	n.offering.Unlock()

	if !n.raft.serveUntil(n.advanced) {
		return n.Err()
	}
	return nil
}

// isEmpty reports whether rd has nothing for the program.
func isEmpty(rd *raft.Ready) bool {
	toStore := !raft.IsEmptyHardState(rd.HardState) || !raft.IsEmptySnap(rd.Snapshot) || len(rd.Entries) > 0
	toApply := len(rd.CommittedEntries) > 0 || len(rd.ReadStates) > 0
	return rd.SoftState == nil && !toStore && !toApply && len(rd.Messages) == 0
}

// awaitConfChanges waits until the program has applied the last Ready's configuration changes.
func (n *Node) awaitConfChanges() error {
	timeout := time.NewTimer(n.cfg.ConfChangeTimeout)
	defer timeout.Stop()

	for index := n.cluster.nextChange(); index != 0; index = n.cluster.nextChange() {
		select {
		case <-n.raft.inbox.listen(atOnce):
			n.raft.drain()
		case <-timeout.C:
			return fmt.Errorf("raftdv: the configuration change at index %d was not applied within %v: %s",
				index, n.cfg.ConfChangeTimeout, applyAdvice)
		case <-n.ctx.Done():
			return n.Err()
		}
	}
	return nil
}

const applyAdvice = "pass every committed change to ApplyConfChange once, in log order, with a NodeId of 0 to reject it"

// ApplyConfChange applies a committed configuration change and returns the resulting configuration,
// as raft.Node.ApplyConfChange does. The node connects to added members and disconnects from
// removed ones.
//
// The program must call it for every committed entry of type EntryConfChange or EntryConfChangeV2,
// in log order. To reject a change, pass new(raftpb.ConfChange), whose NodeId is 0. The call may
// follow Advance, but no further Ready is delivered until then. The node fails if cc is not the next
// committed change, or if the call is overdue; see Config.ConfChangeTimeout. A node that has stopped
// returns its last configuration.
//
// The node rejects a change that would leave no voter; [Node.TryApplyConfChange] reports that.
func (n *Node) ApplyConfChange(cc raftpb.ConfChangeI) *raftpb.ConfState {
	conf, _ := n.TryApplyConfChange(cc) // It logs the error, or fails the node.
	return conf
}

// AddPeer sets the URL at which this member reaches member id, until the node stops. Use it when
// a member has moved, or before adding one whose URL is not in the configuration change; see
// [Node.ProposeConfChange]. It returns an error if the URL is malformed, or if id is 0, this member
// or a removed member. It does not change raft's configuration.
func (n *Node) AddPeer(id fabric.MemberID, url string) error {
	return n.cluster.setURL(uint64(id), url)
}
