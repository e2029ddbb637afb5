package engine

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// A member's disk may go back: a backup is put in its place, or writes were lost. What it had acknowledged, and the votes it gave,
// others count on, and it knows nothing of them. So the others remember how far each member has come, and one that starts
// asks them before it promises anything. If it has less than it had it answers no leader that may count on what it forgot,
// until somebody was elected in a later term: a new leader asks each follower anew what it has. The leader sees to that.
//
// That is Config.Recover. Without it members ask and answer in the same way, but only to report the rollback: raft's messages
// pass as they would without the question, except for the heartbeat that would make raft panic.
//
// docs/decisions/0010-disk-rollback.md has the rules, and why each is needed.
type rollback struct {
	position wire.LogPosition // how far this member is

	// The question, and what has come of it.
	began          time.Duration
	querying       bool // it promises nothing
	start          wire.LogPosition
	previous       wire.LogPosition
	rolledBack     bool // it came back with less than it had, and is not mended
	everRolledBack bool // it came back with less
	// The others are told until then that it is mended, as they may not have heard yet that anything was wrong.
	announceUntil time.Duration
	// termBound is the greatest term that the others knew when they answered. A leader above it was elected since, and counts on
	// nothing that was forgotten.
	termBound    uint64
	repeatAt     time.Duration // when the row goes out again, while the others are to know of that; 0: they need not
	reportWaitAt time.Duration // it is not said before that others are missing
	transferAt   time.Duration // a leader that is no peer is not asked before to hand over
	reportedTerm uint64        // the term for which it was said that a stock member leads

	// unverified is true while the program doubts its state machine; see SetUnverified.
	unverified bool
	// fatal is the first heartbeat that would have made raft panic, and fatalReported is true once DiskFatal was emitted for it.
	fatal         accepted
	fatalReported bool

	// Of the logs of leaders.
	accepted accepted // so much of a leader's log is here
	vouched  accepted // so much of it was here, says a leader that cannot remember
	leads    uint64   // the greatest term in which this member led
	commit   uint64   // what it has committed as a leader
	led      uint64   // the greatest term that has a leader

	saveAt, savedAt time.Duration // when what is known of others is saved next, 0: it is; and when it was
	own, received   wire.RollbackSection
}

const (
	// repeatsPerTimeout is how often in an election timeout a row says that its owner asks, or is not mended.
	repeatsPerTimeout = 10
	// cooldownTimeouts is how many election timeouts pass between two changes of leader for the sake of one member.
	cooldownTimeouts = 10
)

// isTrusted reports whether this member may promise whatever raft does.
func (e *Engine) isTrusted() bool {
	return e.rollback == nil || !e.cfg.Recover || !e.rollback.querying && !e.rollback.rolledBack
}

// SetUnverified records whether the program doubts that its state machine belongs to the cluster's log. While it does, the member
// does not campaign, so that it cannot lead or send snapshots, and it tells no peer that it was rolled back, because what the member remembers may be of
// another history. It has no effect without Config.Recover.
func (e *Engine) SetUnverified(now ordered.Instant, unverified bool) {
	e.begin(now)
	if d := e.rollback; d != nil && e.cfg.Recover && d.unverified != unverified {
		d.unverified, e.broadcast = unverified, true
		e.abstain()
	}
}

// RolledBack reports whether this process is known to have started with less than an earlier one had.
func (e *Engine) RolledBack() bool { return e.rollback != nil && e.rollback.everRolledBack }

// otherVoters are those that are asked; nil: nobody knows yet who they are.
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

// isStock reports whether a peer cannot answer.
func (p *peer) isStock() bool { return p.met && !p.features.Rollback }

// hasAnswered reports whether nothing more is to be expected of a peer.
func (p *peer) hasAnswered() bool { return p.answer != nil || p.isStock() }

// answer is what a peer said of itself when it was asked: the first time counts.
type answer struct {
	position wire.LogPosition
	epoch    uint64
}

// takeAnswer takes what a peer says of this member's earlier processes.
func (e *Engine) takeAnswer(p *peer, a *wire.RollbackAnswer, own wire.LogPosition, epoch uint64) {
	d := e.rollback
	p.answer = &answer{own, epoch}
	d.termBound = max(d.termBound, own.Term, a.Previous.Term, a.FenceTerm)
	if a.FenceTerm != 0 && (d.querying || d.position.LastTerm <= a.FenceTerm) { // else it is mended already
		e.markRolledBack(a.Previous)
	}
}

// markRolledBack: this member had more than it came back with.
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

// abstain tells the arbiter whether this member must stay out of elections now, and why.
func (e *Engine) abstain() {
	if e.arbiter == nil || !e.cfg.Recover {
		return
	}
	why := ""
	switch d := e.rollback; {
	case d.querying:
		why = "asks"
	case d.rolledBack:
		why = "disk went back"
	case d.unverified:
		why = "database not verified"
	}
	e.arbiter.Abstain(e.now.Mono, why)
	e.takeArbiter()
}

// updateRollback ends what is over: the question, and the time in which this member may promise little.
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
		_ = e.beginViews() // BeginViews has tried
	}
	if d.rolledBack && !d.querying && e.hasCaughtUp() {
		d.rolledBack, e.broadcast, d.announceUntil = false, true, e.now.Mono+cooldownTimeouts*e.cfg.ElectionTimeout
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackRecovered, Member: e.cfg.Self, Took: e.now.Mono - d.began})
		e.abstain()
	}
	if d.fatal.term != 0 && !d.fatalReported {
		// A leader that has answered has seen this member's position, and so names it after it has exited.
		if p := e.peer(d.fatal.leader); !d.querying || p == nil || p.hasAnswered() {
			d.fatalReported = true
			had := wire.LogPosition{Term: d.fatal.term, LastIndex: d.fatal.index}
			e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackFatal, Member: e.cfg.Self, Other: d.fatal.leader, Previous: had, Current: d.position})
		}
	}
}

// hasCaughtUp reports whether a rolled-back member has made up for its loss.
func (e *Engine) hasCaughtUp() bool {
	d := e.rollback
	if d.position.LastTerm > d.termBound {
		return true
	}
	// Without recovery nobody arranges a new term, so it is enough that the log has grown to what it was.
	return !e.cfg.Recover && d.start.Before(d.position) && !d.position.Before(d.previous)
}

// rollbackDue is when advanceDisk has something to do.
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

// allAnswered reports whether nobody has to be waited for.
func (e *Engine) allAnswered() bool {
	voters := e.otherVoters()
	return voters != nil && !slices.ContainsFunc(voters, func(id fabric.MemberID) bool {
		p := e.peer(id)
		return p == nil || !p.absent && !p.hasAnswered()
	})
}

// isQuerying reports whether somebody is there that has not answered.
func (e *Engine) isQuerying() bool {
	return e.rollback.querying || slices.ContainsFunc(e.peers, func(p *peer) bool { return p.route != None && !p.hasAnswered() })
}

// stored takes what is on disk now.
func (d *rollback) stored(snapshot *raftpb.Snapshot, entries []*raftpb.Entry) {
	if s := snapshot.GetMetadata(); s.GetIndex() != 0 {
		d.position.LastTerm, d.position.LastIndex = s.GetTerm(), s.GetIndex()
	}
	if n := len(entries); n > 0 {
		d.position.LastTerm, d.position.LastIndex = entries[n-1].GetTerm(), entries[n-1].GetIndex()
	}
}

// filterOutgoing takes what raft sends, and returns what of it may be sent.
func (e *Engine) filterOutgoing(msgs []*raftpb.Message) []*raftpb.Message {
	d := e.rollback
	for i, m := range msgs {
		switch m.GetType() {
		case raftpb.MsgPreVote, raftpb.MsgPreVoteResp: // of a term that may never be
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

// maySend reports whether raft's word may go out. A member that is not mended answers only leaders that were elected since it
// came back, and are known to be: others would count on what it has forgotten. To them it sends no rejection either, as they
// know better, and send the same again at once.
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
	return true // a pre-vote promises nothing, and teaches raft the others' term
}

// mayPromiseTo reports whether a whole member may make promises to a peer: who comes late is heard first, for as long as all are.
func (e *Engine) mayPromiseTo(p *peer) bool {
	return !e.rollback.querying && (e.now.Mono >= e.rollback.began+e.cfg.ElectionTimeout || p != nil && p.hasAnswered())
}

// admits reports whether raft may have a message. It lowers the commit index of a heartbeat to what this member's log is known
// to share with that leader. That changes nothing where no disk went back: leaders name no more than was accepted.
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
			// A leader commits no more at a follower than the follower has acknowledged, and committed entries are never cut.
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
	case raftpb.MsgVoteResp: // raft campaigns also when its requests stay here, and would count a late vote for an earlier process
		return m.GetReject() || e.maySend(&raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: m.To, To: m.From, Term: m.Term, LogTerm: new(d.position.LastTerm), Index: new(d.position.LastIndex),
		})
	case raftpb.MsgTimeoutNow:
		return e.acceptHandover(m) && e.isTrusted() && !d.unverified
	}
	return true
}

// admitsVoteRequest reports whether raft may hear of a campaign, which it would vote for.
func (e *Engine) admitsVoteRequest(m *raftpb.Message) bool {
	d, p := e.rollback, e.peer(fabric.MemberID(m.GetFrom()))
	switch {
	case d.querying || !d.rolledBack:
		return e.mayPromiseTo(p)
	case m.GetTerm() > d.termBound:
		return e.mayVote(m)
	case m.GetType() == raftpb.MsgPreVote && p != nil: // or it would never come beyond that term
		e.sendOwn(p, &raftpb.Message{Type: raftpb.MsgPreVoteResp.Enum(), From: m.To, To: m.From, Term: new(d.termBound), Reject: new(true)})
	}
	return false
}

// mayVote reports whether a member that is not mended may vote all the same, or campaign. It may if all others have said what
// they know, and the candidate has all that they have: else two members would never have a leader again.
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
		case p != nil && p.isStock() && uint64(id) == m.GetFrom(): // its request tells its log
		case p == nil || p.isStock() || p.answer == nil:
			missing = append(missing, id)
		case e.epoch != 0 && p.answer.epoch > e.epoch: // without a disk it was told of the members by the others
			return false
		case last.Before(p.answer.position):
			return false
		}
	}
	if len(missing) > 0 && e.now.Mono >= max(d.reportWaitAt, d.began+2*e.cfg.ElectionTimeout) { // others may do without this member
		d.reportWaitAt = e.now.Mono + cooldownTimeouts*e.cfg.ElectionTimeout
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackWaiting, Member: e.cfg.Self, Missing: missing})
	}
	return len(missing) == 0
}
