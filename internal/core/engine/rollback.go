package engine

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// rollback is the state of disk rollback detection and recovery for this member.
//
// A disk is rolled back when a backup is restored or writes are lost. Other members then rely on
// acks and votes that the member has forgotten. Each member therefore remembers the log position of
// its peers, and a starting member queries its peers before it acknowledges or votes.
//
// With Config.Recover, a rolled-back member does not respond to any leader that may rely on the
// lost state. The leader transfers leadership, and the new leader probes every follower's log
// afresh, so the member can catch up. Without Config.Recover the same query only reports the
// rollback. Raft messages then pass as usual, except for a heartbeat that would make raft panic.
//
// See docs/decisions/0010-disk-rollback.md for the rules and their rationale.
type rollback struct {
	position wire.LogPosition // current log position of this member

	// The following fields describe the query with which a starting member asks its peers whether
	// its disk was rolled back, and the result.
	began          time.Duration
	querying       bool // the member is still waiting for its peers' answers
	start          wire.LogPosition
	previous       wire.LogPosition
	rolledBack     bool // a disk rollback was detected and the member has not recovered yet
	everRolledBack bool // a disk rollback was detected in this process
	// announceUntil is the time until which this member announces a completed recovery, for peers
	// that have not yet learned that its disk was rolled back.
	announceUntil time.Duration
	// termBound is the highest term that the peers knew when they answered. A leader of a higher
	// term was elected after the restart and does not rely on the lost state.
	termBound uint64
	// when this member next resends its state, during the startup disk check or the recovery
	repeatAt     time.Duration
	reportWaitAt time.Duration // earliest time for the next RollbackWaiting event
	transferAt   time.Duration // earliest time for the next transfer request to an unknown leader
	reportedTerm uint64        // last term for which RollbackNoHandover was emitted

	// unverified is true while the application has not verified its state machine. See
	// SetUnverified.
	unverified bool
	// fatal describes the first heartbeat whose commit index was beyond this member's log, which
	// would have made raft panic. fatalReported is true once RollbackFatal was emitted for it.
	fatal         accepted
	fatalReported bool

	// The following fields describe leaders and their logs.
	accepted accepted // highest entry that this member has acknowledged to a leader
	vouched  accepted // commit index in the last heartbeat of a stock leader
	leads    uint64   // highest term in which this member was the leader
	commit   uint64   // highest commit index that this member has sent as the leader
	led      uint64   // highest term that is known to have a leader

	saveAt, savedAt time.Duration // next (0 if none is pending) and last save of the peer positions
	own, received   wire.RollbackSection
}

const (
	// repeatsPerTimeout is how many times per election timeout this member resends its published
	// state while it checks for a disk rollback or recovers from one.
	repeatsPerTimeout = 10
	// cooldownTimeouts is the minimum number of election timeouts between two leadership transfers
	// for the same rolled-back member.
	cooldownTimeouts = 10
)

// isTrusted reports whether this member may acknowledge and vote without restrictions.
func (e *Engine) isTrusted() bool {
	return e.rollback == nil || !e.cfg.Recover || !e.rollback.querying && !e.rollback.rolledBack
}

// SetUnverified records whether the application has yet to verify that its state machine matches
// the cluster's log. An unverified member does not campaign, so it cannot become the leader and
// send snapshots. It also reports no peer as rolled back, because the positions that it remembers
// may belong to another history. SetUnverified has no effect without Config.Recover.
func (e *Engine) SetUnverified(now ordered.Instant, unverified bool) {
	e.begin(now)
	if d := e.rollback; d != nil && e.cfg.Recover && d.unverified != unverified {
		d.unverified, e.broadcast = unverified, true
		e.abstain()
	}
}

// RolledBack reports whether this process is known to have started from a rolled-back disk.
func (e *Engine) RolledBack() bool { return e.rollback != nil && e.rollback.everRolledBack }

// otherVoters returns the voters other than this member, or nil if the configuration is not known
// yet.
func (e *Engine) otherVoters() []fabric.MemberID {
	if e.arbiter != nil {
		return e.voters
	}
	var ids []fabric.MemberID
	for _, p := range e.peers {
		ids = append(ids, p.id)
	}
	return ids
}

// isStock reports whether the peer lacks disk rollback detection, as unmodified etcd does, and so
// cannot answer this member's startup query.
func (p *peer) isStock() bool { return p.featuresKnown && !p.features.Rollback }

// hasAnswered reports whether the peer has answered this member's startup query about a disk
// rollback, or is unable to.
func (p *peer) hasAnswered() bool { return p.answer != nil || p.isStock() }

// answer holds a peer's log position and configuration epoch at the time when it first answered
// this member's startup query.
type answer struct {
	position wire.LogPosition
	epoch    uint64
}

// takeAnswer processes a peer's answer about this member's earlier incarnations.
func (e *Engine) takeAnswer(p *peer, a *wire.RollbackAnswer, own wire.LogPosition, epoch uint64) {
	d := e.rollback
	p.answer = &answer{own, epoch}
	d.termBound = max(d.termBound, own.Term, a.Previous.Term, a.FenceTerm)
	// A nonzero FenceTerm means that the peer considers this member's disk rolled back. Ignore that
	// if the member has since stored an entry of a later term, and so has recovered.
	if a.FenceTerm != 0 && (d.querying || d.position.LastTerm <= a.FenceTerm) {
		e.markRolledBack(a.Previous)
	}
}

// markRolledBack records that this member was rolled back from the position had.
func (e *Engine) markRolledBack(had wire.LogPosition) {
	d := e.rollback
	d.previous, d.everRolledBack = newer(d.previous, had), true
	if !d.rolledBack {
		if d.rolledBack = true; !d.querying {
			e.reportOwnRollback()
		}
	}
}

func (e *Engine) reportOwnRollback() {
	d := e.rollback
	e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackDetected, Member: e.cfg.Self, Previous: d.previous, Current: d.start})
	e.broadcast = true
	e.abstain()
}

// abstain tells the election state machine whether this member must stay out of elections, and why.
//
// That applies without Config.Recover too, although raft's own elections then continue. Raft's timer
// gives an existing leader the time to stop a rolled-back member before it votes, and a fast election
// would not.
func (e *Engine) abstain() {
	if e.arbiter == nil {
		return
	}
	why := ""
	switch d := e.rollback; {
	case d.querying:
		why = "rollback check"
	case d.rolledBack:
		why = "rolled back"
	case d.unverified:
		why = "database not verified"
	}
	e.arbiter.Abstain(e.now.Mono, why)
	e.takeArbiter()
}

// updateRollback ends the startup query and the recovery from a disk rollback when their conditions
// are met. It also reports a heartbeat that would have made raft panic.
func (e *Engine) updateRollback() {
	d := e.rollback
	if d == nil {
		return
	}
	if d.querying && (e.now.Mono >= d.began+e.cfg.ElectionTimeout || e.allAnswered()) {
		if d.querying = false; d.rolledBack {
			e.reportOwnRollback()
		} else {
			e.abstain()
		}
		_ = e.beginViews() // BeginViews has already returned any error.
	}
	if d.rolledBack && !d.querying && e.hasCaughtUp() {
		d.rolledBack, e.broadcast, d.announceUntil = false, true, e.now.Mono+cooldownTimeouts*e.cfg.ElectionTimeout
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackRecovered, Member: e.cfg.Self, Took: e.now.Mono - d.began})
		e.abstain()
	}
	if d.fatal.term != 0 && !d.fatalReported {
		// Wait for the leader's answer. The leader has then seen this member's position and reports
		// the disk rollback even after the member exits.
		if p := e.peer(d.fatal.leader); !d.querying || p == nil || p.hasAnswered() {
			d.fatalReported = true
			had := wire.LogPosition{Term: d.fatal.term, LastIndex: d.fatal.index}
			e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackFatal, Member: e.cfg.Self, Other: d.fatal.leader, Previous: had, Current: d.position})
		}
	}
}

// hasCaughtUp reports whether a rolled-back member has recovered.
func (e *Engine) hasCaughtUp() bool {
	d := e.rollback
	if d.position.LastTerm > d.termBound {
		return true
	}
	// Without Config.Recover no leader forces a new term, so it is enough that the log has reached
	// its previous position.
	return !e.cfg.Recover && d.start.Before(d.position) && !d.position.Before(d.previous)
}

// rollbackDue returns the time at which advanceRollback must be called.
func (e *Engine) rollbackDue() time.Duration {
	d, due := e.rollback, time.Duration(math.MaxInt64)
	if d.querying {
		due = d.began + e.cfg.ElectionTimeout
	}
	if d.querying || d.rolledBack {
		due = min(due, d.repeatAt)
	}
	if d.saveAt != 0 {
		due = min(due, d.saveAt)
	}
	return due
}

func (e *Engine) advanceRollback() {
	d := e.rollback
	if d == nil {
		return
	}
	e.updateRollback()
	if (d.querying || d.rolledBack) && e.now.Mono >= d.repeatAt {
		d.repeatAt, e.broadcast = e.now.Mono+e.cfg.ElectionTimeout/repeatsPerTimeout, true
	}
	if d.saveAt != 0 && e.now.Mono >= d.saveAt {
		d.saveAt, d.savedAt, e.out.PeerPositions = 0, e.now.Mono, e.PeerPositions()
	}
}

// allAnswered reports whether every other voter has answered the startup query about a disk
// rollback, cannot answer, or is down.
func (e *Engine) allAnswered() bool {
	voters := e.otherVoters()
	return voters != nil && !slices.ContainsFunc(voters, func(id fabric.MemberID) bool {
		p := e.peer(id)
		return p == nil || !p.absent && !p.hasAnswered()
	})
}

// isQuerying reports whether the startup query about a disk rollback is still running, or a
// reachable peer has not answered it yet.
func (e *Engine) isQuerying() bool {
	return e.rollback.querying || slices.ContainsFunc(e.peers, func(p *peer) bool { return p.route != reach.None && !p.hasAnswered() })
}

// stored updates the position after a snapshot or entries were written to disk.
func (d *rollback) stored(snapshot *raftpb.Snapshot, entries []*raftpb.Entry) {
	if s := snapshot.GetMetadata(); s.GetIndex() != 0 {
		d.position.LastTerm, d.position.LastIndex = s.GetTerm(), s.GetIndex()
	}
	if n := len(entries); n > 0 {
		d.position.LastTerm, d.position.LastIndex = entries[n-1].GetTerm(), entries[n-1].GetIndex()
	}
}

// filterOutgoing records raft's outgoing messages and returns those that may be sent.
func (e *Engine) filterOutgoing(msgs []*raftpb.Message) []*raftpb.Message {
	d := e.rollback
	for i, m := range msgs {
		switch m.GetType() {
		case raftpb.MsgPreVote, raftpb.MsgPreVoteResp: // Pre-votes carry a term that may never begin.
			continue
		case raftpb.MsgTimeoutNow:
			if e.cfg.Recover {
				msgs = slices.Clone(msgs)
				msgs[i] = e.toSuccessor(m)
			}
		case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
			d.leads, d.commit = max(d.leads, m.GetTerm()), max(d.commit, m.GetCommit())
			e.noteLeader(m.GetTerm())
		case raftpb.MsgAppResp:
			switch at := (accepted{fabric.MemberID(m.GetTo()), m.GetTerm(), m.GetIndex()}); {
			case !m.GetReject() && (at.term > d.accepted.term || at.term == d.accepted.term && at.index > d.accepted.index):
				d.accepted = at
			case m.GetReject() && at.term == d.vouched.term && at.index <= d.vouched.index:
				e.markRolledBack(wire.LogPosition{Term: at.term, LastIndex: d.vouched.index})
			}
		}
		d.position.Term = max(d.position.Term, m.GetTerm())
	}
	if !e.cfg.Recover || e.isTrusted() && !d.unverified && e.now.Mono >= d.began+e.cfg.ElectionTimeout {
		return msgs
	}
	return slices.DeleteFunc(slices.Clone(msgs), func(m *raftpb.Message) bool { return !e.maySend(m) })
}

// maySend reports whether the raft message m may be sent. A rolled-back member responds only to
// leaders that are known to have been elected after its restart, because other leaders would rely
// on the lost state. It does not even send rejections to those leaders, because they would ignore
// the rejection and resend the same append immediately.
func (e *Engine) maySend(m *raftpb.Message) bool {
	d, p := e.rollback, e.peer(fabric.MemberID(m.GetTo()))
	switch m.GetType() {
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		if d.rolledBack && !d.querying {
			return p != nil && p.answer != nil && m.GetTerm() > d.termBound
		}
		return e.mayPromiseTo(p)
	case raftpb.MsgVote:
		if d.unverified {
			return false
		}
		if d.rolledBack && !d.querying {
			return e.mayVote(m)
		}
		return e.mayPromiseTo(p)
	case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return !d.querying
	}
	// Other messages are neither acks nor votes, so they are safe to send. A pre-vote also lets
	// raft learn the cluster's term.
	return true
}

// mayPromiseTo reports whether this member, whose disk is not known to be rolled back, may send
// acks and votes to p. During the first election timeout, p must have answered the startup query
// about a disk rollback, even if that query ended without waiting for p.
func (e *Engine) mayPromiseTo(p *peer) bool {
	return !e.rollback.querying && (e.now.Mono >= e.rollback.began+e.cfg.ElectionTimeout || p != nil && p.hasAnswered())
}

// admits reports whether m may be passed to raft. It lowers the commit index of a heartbeat to the
// prefix that this member's log is known to share with the leader's. This changes nothing unless
// the disk was rolled back, because a leader never sends a commit index above what the follower has
// acknowledged.
func (e *Engine) admits(m *raftpb.Message) bool {
	d := e.rollback
	if d == nil {
		return true
	}
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap:
		e.observeStockLeader(m)
		e.noteLeader(m.GetTerm())
	case raftpb.MsgHeartbeat:
		e.observeStockLeader(m)
		e.observeUnknownLeader(m)
		e.reportNoHandover(m)
		e.noteLeader(m.GetTerm())
		if !e.cfg.Recover && m.GetCommit() > d.position.LastIndex && m.GetTerm() >= max(d.position.Term, d.led) {
			// This proves that the disk was rolled back, because a leader's commit index never
			// exceeds the follower's ack and committed entries are never truncated.
			if d.fatal.term == 0 {
				d.fatal = accepted{fabric.MemberID(m.GetFrom()), m.GetTerm(), m.GetCommit()}
			}
			e.updateRollback()
			return false
		}
		shared := uint64(0)
		if d.position.LastTerm == m.GetTerm() {
			shared = d.position.LastIndex
		}
		if d.accepted.term == m.GetTerm() {
			shared = max(shared, d.accepted.index)
		}
		if m.GetCommit() > shared {
			m.Commit = &shared
		}
	}
	if !e.cfg.Recover {
		return true
	}
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		return e.admitsVoteRequest(m)
	case raftpb.MsgVoteResp:
		// Accept a vote only if this member may request it. Raft campaigns even if its requests are
		// withheld, and would count a delayed vote that was granted before this member restarted.
		return m.GetReject() || e.maySend(&raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: m.To, To: m.From, Term: m.Term, LogTerm: new(d.position.LastTerm), Index: new(d.position.LastIndex),
		})
	case raftpb.MsgTimeoutNow:
		return e.acceptHandover(m) && e.isTrusted() && !d.unverified
	}
	return true
}

// admitsVoteRequest reports whether a vote or pre-vote request may be passed to raft, which might
// grant it.
func (e *Engine) admitsVoteRequest(m *raftpb.Message) bool {
	d, p := e.rollback, e.peer(fabric.MemberID(m.GetFrom()))
	switch {
	case d.querying || !d.rolledBack:
		return e.mayPromiseTo(p)
	case m.GetTerm() > d.termBound:
		return e.mayVote(m)
	case m.GetType() == raftpb.MsgPreVote && p != nil:
		// This member may already have voted in terms up to termBound. Reject the pre-vote with
		// that term, so that the candidate advances past it.
		e.sendOwn(p, &raftpb.Message{Type: raftpb.MsgPreVoteResp.Enum(), From: m.To, To: m.From, Term: new(d.termBound), Reject: new(true)})
	}
	return false
}

// mayVote reports whether a rolled-back member may vote for the candidate of m, which may be the
// member itself. That is safe if all other voters have answered and the candidate's log is at least
// as up to date as theirs. Without this exception a cluster of two would never elect a leader
// again.
func (e *Engine) mayVote(m *raftpb.Message) bool {
	d, voters := e.rollback, e.otherVoters()
	if m.GetTerm() <= d.termBound || voters == nil {
		return false
	}
	var missing []fabric.MemberID
	last := wire.LogPosition{LastTerm: m.GetLogTerm(), LastIndex: m.GetIndex()}
	for _, id := range voters {
		p := e.peer(id)
		switch {
		case p != nil && p.isStock() && uint64(id) == m.GetFrom():
			// The candidate runs stock etcd and cannot answer the query, but its vote request shows
			// its log position.
		case p == nil || p.isStock() || p.answer == nil:
			missing = append(missing, id)
		case e.epoch != 0 && p.answer.epoch > e.epoch:
			// The peer has a newer configuration, so the list of voters may be incomplete.
			return false
		case last.Before(p.answer.position):
			return false
		}
	}
	// Report only after the others have had time to elect a leader without this member.
	if len(missing) > 0 && e.now.Mono >= max(d.reportWaitAt, d.began+2*e.cfg.ElectionTimeout) {
		d.reportWaitAt = e.now.Mono + cooldownTimeouts*e.cfg.ElectionTimeout
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackWaiting, Member: e.cfg.Self, Missing: missing})
	}
	return len(missing) == 0
}
