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
type disk struct {
	spot wire.LogPosition // how far this member is

	// The question, and what has come of it.
	began  time.Duration
	asking bool // it promises nothing
	start  wire.LogPosition
	had    wire.LogPosition
	back   bool // it came back with less than it had, and is not mended
	forgot bool // it came back with less
	// The others are told until then that it is mended, as they may not have heard yet that anything was wrong.
	mendedUntil time.Duration
	// bar is the greatest term that the others knew when they answered. A leader above it was elected since, and counts on
	// nothing that was forgotten.
	bar     uint64
	againAt time.Duration // when the row goes out again, while the others are to know of that; 0: they need not
	waitsAt time.Duration // it is not said before that others are missing
	askAt   time.Duration // a leader that is no peer is not asked before to hand over
	stock   uint64        // the term for which it was said that a stock member leads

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
	says, heard     wire.RollbackSection
}

const (
	// repeats is how often in an election timeout a row says that its owner asks, or is not mended.
	repeats = 10
	// calmTimeouts is how many election timeouts pass between two changes of leader for the sake of one member.
	calmTimeouts = 10
)

// isWhole reports whether this member may promise whatever raft does.
func (e *Engine) isWhole() bool {
	return e.disk == nil || !e.cfg.Recover || !e.disk.asking && !e.disk.back
}

// SetUnverified records whether the program doubts that its state machine belongs to the cluster's log. While it does, the member
// does not campaign, so that it cannot lead or send snapshots, and it tells no peer that it was rolled back, because what the member remembers may be of
// another history. It has no effect without Config.Recover.
func (e *Engine) SetUnverified(now ordered.Instant, unverified bool) {
	e.begin(now)
	if d := e.disk; d != nil && e.cfg.Recover && d.unverified != unverified {
		d.unverified, e.news = unverified, true
		e.abstain()
	}
}

// RolledBack reports whether this process is known to have started with less than an earlier one had.
func (e *Engine) RolledBack() bool { return e.disk != nil && e.disk.forgot }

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
func (p *peer) isStock() bool { return p.met && !p.can.Remembers }

// hasSaid reports whether nothing more is to be expected of a peer.
func (p *peer) hasSaid() bool { return p.answer != nil || p.isStock() }

// answer is what a peer said of itself when it was asked: the first time counts.
type answer struct {
	spot  wire.LogPosition
	epoch uint64
}

// takeAnswer takes what a peer says of this member's earlier processes.
func (e *Engine) takeAnswer(p *peer, a *wire.RollbackAnswer, own wire.LogPosition, epoch uint64) {
	d := e.disk
	p.answer = &answer{own, epoch}
	d.bar = max(d.bar, own.Term, a.Previous.Term, a.FenceTerm)
	if a.FenceTerm != 0 && (d.asking || d.spot.LastTerm <= a.FenceTerm) { // else it is mended already
		e.wentBack(a.Previous)
	}
}

// wentBack: this member had more than it came back with.
func (e *Engine) wentBack(had wire.LogPosition) {
	d := e.disk
	d.had, d.forgot = newer(d.had, had), true
	if !d.back {
		if d.back = true; !d.asking {
			e.tellBack()
		}
	}
}

func (e *Engine) tellBack() {
	d := e.disk
	e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskWentBack, Member: e.cfg.Self, Had: d.had, Has: d.start})
	e.news = true
	e.abstain()
}

// abstain tells the arbiter whether this member must stay out of elections now, and why.
func (e *Engine) abstain() {
	if e.arbiter == nil || !e.cfg.Recover {
		return
	}
	why := ""
	switch d := e.disk; {
	case d.asking:
		why = "asks"
	case d.back:
		why = "disk went back"
	case d.unverified:
		why = "database not verified"
	}
	e.arbiter.Abstain(e.now.Mono, why)
	e.takeArbiter()
}

// judge ends what is over: the question, and the time in which this member may promise little.
func (e *Engine) judge() {
	d := e.disk
	if d == nil {
		return
	}
	if d.asking && (e.now.Mono >= d.began+e.cfg.ElectionTimeout || e.haveSaid()) {
		if d.asking = false; d.back {
			e.tellBack()
		} else {
			e.abstain()
		}
		_ = e.beginViews() // BeginViews has tried
	}
	if d.back && !d.asking && e.hasCaughtUp() {
		d.back, e.news, d.mendedUntil = false, true, e.now.Mono+calmTimeouts*e.cfg.ElectionTimeout
		e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskMended, Member: e.cfg.Self, Took: e.now.Mono - d.began})
		e.abstain()
	}
	if d.fatal.term != 0 && !d.fatalReported {
		// A leader that has answered has seen this member's position, and so names it after it has exited.
		if p := e.peer(d.fatal.leader); !d.asking || p == nil || p.hasSaid() {
			d.fatalReported = true
			had := wire.LogPosition{Term: d.fatal.term, LastIndex: d.fatal.index}
			e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskFatal, Member: e.cfg.Self, Other: d.fatal.leader, Had: had, Has: d.spot})
		}
	}
}

// hasCaughtUp reports whether a rolled-back member has made up for its loss.
func (e *Engine) hasCaughtUp() bool {
	d := e.disk
	if d.spot.LastTerm > d.bar {
		return true
	}
	// Without recovery nobody arranges a new term, so it is enough that the log has grown to what it was.
	return !e.cfg.Recover && d.start.Before(d.spot) && !d.spot.Before(d.had)
}

// dueDisk is when advanceDisk has something to do.
func (e *Engine) dueDisk() time.Duration {
	d, due := e.disk, time.Duration(math.MaxInt64)
	if d.asking {
		due = d.began + e.cfg.ElectionTimeout
	}
	if d.asking || d.back {
		due = min(due, d.againAt)
	}
	if d.saveAt != 0 {
		due = min(due, d.saveAt)
	}
	return due
}

func (e *Engine) advanceDisk() {
	d := e.disk
	if d == nil {
		return
	}
	e.judge()
	if (d.asking || d.back) && e.now.Mono >= d.againAt {
		d.againAt, e.news = e.now.Mono+e.cfg.ElectionTimeout/repeats, true
	}
	if d.saveAt != 0 && e.now.Mono >= d.saveAt {
		d.saveAt, d.savedAt, e.out.Memory = 0, e.now.Mono, e.Memory()
	}
}

// haveSaid reports whether nobody has to be waited for.
func (e *Engine) haveSaid() bool {
	voters := e.otherVoters()
	return voters != nil && !slices.ContainsFunc(voters, func(id fabric.MemberID) bool {
		p := e.peer(id)
		return p == nil || !p.absent && !p.hasSaid()
	})
}

// asks reports whether somebody is there that has not answered.
func (e *Engine) asks() bool {
	return e.disk.asking || slices.ContainsFunc(e.peers, func(p *peer) bool { return p.route != None && !p.hasSaid() })
}

// stored takes what is on disk now.
func (d *disk) stored(snapshot *raftpb.Snapshot, entries []*raftpb.Entry) {
	if s := snapshot.GetMetadata(); s.GetIndex() != 0 {
		d.spot.LastTerm, d.spot.LastIndex = s.GetTerm(), s.GetIndex()
	}
	if n := len(entries); n > 0 {
		d.spot.LastTerm, d.spot.LastIndex = entries[n-1].GetTerm(), entries[n-1].GetIndex()
	}
}

// mayBeSent takes what raft sends, and returns what of it may be sent.
func (e *Engine) mayBeSent(msgs []*raftpb.Message) []*raftpb.Message {
	d := e.disk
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
				e.wentBack(wire.LogPosition{Term: at.term, LastIndex: d.vouched.index})
			}
		}
		d.spot.Term = max(d.spot.Term, m.GetTerm())
	}
	if !e.cfg.Recover || e.isWhole() && !d.unverified && e.now.Mono >= d.began+e.cfg.ElectionTimeout {
		return msgs
	}
	return slices.DeleteFunc(slices.Clone(msgs), func(m *raftpb.Message) bool { return !e.maySay(m) })
}

// maySay reports whether raft's word may go out. A member that is not mended answers only leaders that were elected since it
// came back, and are known to be: others would count on what it has forgotten. To them it sends no rejection either, as they
// know better, and send the same again at once.
func (e *Engine) maySay(m *raftpb.Message) bool {
	d, p := e.disk, e.peer(fabric.MemberID(m.GetTo()))
	switch m.GetType() {
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		if d.back && !d.asking {
			return p != nil && p.answer != nil && m.GetTerm() > d.bar
		}
		return e.owesNothing(p)
	case raftpb.MsgVote:
		if d.unverified {
			return false
		}
		if d.back && !d.asking {
			return e.mayVote(m)
		}
		return e.owesNothing(p)
	case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return !d.asking
	}
	return true // a pre-vote promises nothing, and teaches raft the others' term
}

// owesNothing reports whether a whole member may make promises to a peer: who comes late is heard first, for as long as all are.
func (e *Engine) owesNothing(p *peer) bool {
	return !e.disk.asking && (e.now.Mono >= e.disk.began+e.cfg.ElectionTimeout || p != nil && p.hasSaid())
}

// admits reports whether raft may have a message. It lowers the commit index of a heartbeat to what this member's log is known
// to share with that leader. That changes nothing where no disk went back: leaders name no more than was accepted.
func (e *Engine) admits(m *raftpb.Message) bool {
	d := e.disk
	if d == nil {
		return true
	}
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap:
		e.hearStock(m)
		e.noteLeader(m.GetTerm())
	case raftpb.MsgHeartbeat:
		e.hearStock(m)
		e.hearStranger(m)
		e.reportNoHandover(m)
		e.noteLeader(m.GetTerm())
		if !e.cfg.Recover && m.GetCommit() > d.spot.LastIndex && m.GetTerm() >= max(d.spot.Term, d.led) {
			// A leader commits no more at a follower than the follower has acknowledged, and committed entries are never cut.
			if d.fatal.term == 0 {
				d.fatal = accepted{fabric.MemberID(m.GetFrom()), m.GetTerm(), m.GetCommit()}
			}
			e.judge()
			return false
		}
		shared := uint64(0)
		if d.spot.LastTerm == m.GetTerm() {
			shared = d.spot.LastIndex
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
		return e.mayHearOf(m)
	case raftpb.MsgVoteResp: // raft campaigns also when its requests stay here, and would count a late vote for an earlier process
		return m.GetReject() || e.maySay(&raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: m.To, To: m.From, Term: m.Term, LogTerm: new(d.spot.LastTerm), Index: new(d.spot.LastIndex),
		})
	case raftpb.MsgTimeoutNow:
		return e.succeeds(m) && e.isWhole() && !d.unverified
	}
	return true
}

// mayHearOf reports whether raft may hear of a campaign, which it would vote for.
func (e *Engine) mayHearOf(m *raftpb.Message) bool {
	d, p := e.disk, e.peer(fabric.MemberID(m.GetFrom()))
	switch {
	case d.asking || !d.back:
		return e.owesNothing(p)
	case m.GetTerm() > d.bar:
		return e.mayVote(m)
	case m.GetType() == raftpb.MsgPreVote && p != nil: // or it would never come beyond that term
		e.sendOwn(p, &raftpb.Message{Type: raftpb.MsgPreVoteResp.Enum(), From: m.To, To: m.From, Term: new(d.bar), Reject: new(true)})
	}
	return false
}

// mayVote reports whether a member that is not mended may vote all the same, or campaign. It may if all others have said what
// they know, and the candidate has all that they have: else two members would never have a leader again.
func (e *Engine) mayVote(m *raftpb.Message) bool {
	d, voters := e.disk, e.otherVoters()
	if m.GetTerm() <= d.bar || voters == nil {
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
		case last.Before(p.answer.spot):
			return false
		}
	}
	if len(missing) > 0 && e.now.Mono >= max(d.waitsAt, d.began+2*e.cfg.ElectionTimeout) { // others may do without this member
		d.waitsAt = e.now.Mono + calmTimeouts*e.cfg.ElectionTimeout
		e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskWaits, Member: e.cfg.Self, Missing: missing})
	}
	return len(missing) == 0
}
