package simulate

import (
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// This file checks the invariants of the write pipeline. The checks compare what a node does with
// the contents of its disk, and do not rely on the pipeline's own record of its writes.

const (
	checkW1    = "W1"
	checkW2    = "W2"
	checkW3    = "W3"
	checkW4    = "W4"
	checkRound = "linearizable: read index of a round"

	// stallTicks is the number of raft ticks after which a write must block the Ready loop.
	stallTicks = 2
)

// checkAcknowledgment checks that a response to a peer promises only what is on disk (invariant W1).
func (n *node) checkAcknowledgment(m *raftpb.Message) {
	d := &n.m.disk
	// If the disk has a later term, another leader may have replaced the acknowledged entries.
	if n.pipe == nil || m.GetReject() || d.hard.GetTerm() > m.GetTerm() {
		return
	}

	switch m.GetType() {
	case raftpb.MsgVoteResp:
		if d.hard.GetTerm() != m.GetTerm() || d.hard.GetVote() != m.GetTo() {
			n.c.fail(checkW1, "%s votes for %x in term %d before the vote is on its disk",
				n.m.id, m.GetTo(), m.GetTerm())
		}
	case raftpb.MsgAppResp:
		if !n.hasSynced(m.GetIndex()) {
			n.c.fail(checkW1, "%s acknowledges index %d to %x, but its disk is at %v",
				n.m.id, m.GetIndex(), m.GetTo(), d.position())
		}
	}
}

// checkOwnAcknowledgment checks that a leader counts itself toward a commit only for the entries on
// its disk (invariant W1).
func (n *node) checkOwnAcknowledgment() {
	if !n.leads || n.rawNode().BasicStatus().RaftState != raft.StateLeader {
		return
	}

	n.rawNode().WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == uint64(n.m.id) && !n.hasSynced(pr.Match) {
			n.c.fail(checkW1, "leader %s acknowledges index %d to itself, but its disk is at %v",
				n.m.id, pr.Match, n.m.disk.position())
		}
	})
}

// hasSynced reports whether the entry that raft's log has at the given index is on disk.
func (n *node) hasSynced(index uint64) bool {
	// A compacted entry is in the snapshot on disk, whatever its term. A leader's write may end
	// before the loop has added its entries to raft's storage.
	term, err := n.log.Term(index)
	if errors.Is(err, raft.ErrUnavailable) {
		term = n.term
	}
	return n.m.disk.holds(index, term)
}

// checkQueuedWrite checks that a background write overlaps with no other write, and only appends
// entries and advances the commit index (invariant W2).
func (n *node) checkQueuedWrite(w *write) {
	d := &n.m.disk
	changesVote := w.hard != nil && (w.hard.GetTerm() != d.hard.GetTerm() || w.hard.GetVote() != d.hard.GetVote())

	switch {
	case d.pending != nil:
		n.c.fail(checkW2, "%s begins a background write during another write", n.m.id)
	case len(w.entries) > 0 && w.entries[0].GetIndex() != d.position().LastIndex+1:
		n.c.fail(checkW2, "%s writes index %d in the background, but its disk is at %v",
			n.m.id, w.entries[0].GetIndex(), d.position())
	case changesVote:
		n.c.fail(checkW2, "%s changes its hard state from %v to %v in the background", n.m.id, d.hard, w.hard)
	}
}

// checkLoopMayWrite checks that all entries of earlier Readys are on disk when the loop writes a
// Ready itself (invariant W2).
func (n *node) checkLoopMayWrite() {
	last, err := n.log.LastIndex()
	n.must(err)
	if n.m.disk.pending != nil || !n.hasSynced(last) {
		n.c.fail(checkW2, "the Ready loop of %s writes before the queued entries up to index %d are on disk",
			n.m.id, last)
	}
}

// checkDurableState checks that the log on disk contains the last entry of a state machine that
// becomes durable (invariant W3).
func (n *node) checkDurableState(index, term uint64) {
	if !n.m.disk.holds(index, term) {
		n.c.fail(checkW3, "%s makes its state at index %d durable, but its log on disk is at %v",
			n.m.id, index, n.m.disk.position())
	}
}

// checkSnapshotRecord checks that neither the entries nor the commit index in the log file are
// behind a snapshot that is added to it (invariant W3). etcd ignores such a snapshot at a restart.
func (n *node) checkSnapshotRecord(s *raftpb.Snapshot) {
	d := &n.m.disk
	index := s.GetMetadata().GetIndex()
	n.checkDurableState(index, s.GetMetadata().GetTerm())

	if commit := max(d.hard.GetCommit(), d.unsynced.GetCommit()); commit < index {
		n.c.fail(checkW3, "%s saves a snapshot at index %d, but has written only the commit index %d",
			n.m.id, index, commit)
	}
}

// checkLoopMayContinue checks that the loop does not finish a Ready while a write hangs (invariant
// W4).
func (n *node) checkLoopMayContinue() {
	if p := n.pipe; p.syncing && p.syncTicks >= stallTicks {
		n.c.fail(checkW4, "the Ready loop of %s continues, although its write began %d ticks ago", n.m.id, p.syncTicks)
	}
}

// knownCommitted returns a lower bound on the index of any read index round that begins later.
// Entries that followers commit early are excluded, because the engine waits for them (invariant C4).
func (n *node) knownCommitted() uint64 {
	if n.c.cfg.EarlyCommit {
		return n.applied
	}
	return n.c.checks.commits.last()
}

// checkRoundIndex checks that the index of a round covers all entries that were committed when r
// joined it. Clients rarely observe a violation, because a leader has usually applied more.
func (n *node) checkRoundIndex(r *read, index uint64) {
	if index < r.committed {
		n.c.fail(checkRound, "%s gives a get the read index %d, but index %d was committed before the get began",
			n.m.id, index, r.committed)
	}
}
