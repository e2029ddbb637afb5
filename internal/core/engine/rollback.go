package engine

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

// Rollback detects rolled-back disks.
//
// A disk is rolled back when a backup is restored or writes are lost. Other members then rely on
// acks and votes that the member has forgotten. Each member therefore remembers the log position of
// its peers, and a starting member queries them. An answer that shows a rollback is reported, even if
// it arrives after the query has ended. The member then stays out of fast elections until raft has
// brought it up to date. Raft's messages pass as usual, except for a heartbeat that would make raft
// panic, which stops the member.
//
// This file holds the query. rollback_messages.go follows raft's messages, and rollback_peers.go
// answers the peers. See docs/design/integrity.md for the rules and their rationale.
type Rollback struct {
	*env
	enabled bool // beginQuery has started the detection

	// position holds the highest term in which raft has sent a message, and the last entry on disk.
	// The last entry can move backwards, when a leader truncates the log.
	//
	// Invariant: position.Term >= startPosition.Term.
	position wire.LogPosition
	// startPosition is the position that this process found on its disk.
	startPosition wire.LogPosition

	// voters lists the other voters of the applied configuration.
	voters []fabric.MemberID

	query   startupQuery
	loss    loss
	leaders knownLeaders

	abstentionChanged bool          // the result of takeAbstention may differ from the last one
	repeatAt          time.Duration // when the row is next sent while inDoubt is true

	// fatal describes the first heartbeat whose commit index was beyond this member's log, which
	// would have made raft panic. fatalReported is true once RollbackFatal was emitted for it.
	fatal         leaderIndex
	fatalReported bool

	// The positions of current and former peers.
	histories perPeer[peerHistory]
	nextSave  time.Duration // when they are next saved, or 0 if no save is pending
	lastSave  time.Duration

	own      wire.RollbackSection
	received wire.RollbackSection // buffer for row
}

// A startupQuery asks the peers what they remember of this member's earlier incarnations.
type startupQuery struct {
	// open is true while the member waits for answers. A query never reopens, but answers that arrive
	// after its end still count.
	open    bool
	beganAt time.Duration
	answers perPeer[answer]
}

// A loss holds what the peers have revealed about this member's disk.
type loss struct {
	// pending is true from the detection of a rollback until the member has caught up. detected stays
	// true for the rest of the process.
	//
	// Invariant: pending implies detected.
	pending  bool
	detected bool
	previous wire.LogPosition // the latest position that the member is known to have had before
	// witness is the first peer whose answer has shown the rollback, or 0. Nothing can verify its word.
	witness fabric.MemberID

	// fenceTerm is the highest term that the peers knew when they answered. The member may have
	// forgotten acks and votes in any term up to it. A leader of a higher term was elected after the
	// restart and does not rely on them. Answers raise it even if they show no rollback.
	//
	// Invariant: fenceTerm never decreases.
	fenceTerm uint64

	// announceUntil is the time until which this member announces its rollback after it has caught
	// up, for peers that have not learned of it yet.
	announceUntil time.Duration
}

// knownLeaders holds what raft's messages have shown this process about leaders and their logs.
type knownLeaders struct {
	latestTerm uint64      // highest term that is known to have a leader
	accepted   leaderIndex // highest entry that this member has acknowledged to a leader
	vouched    leaderIndex // commit index in the last heartbeat of a stock leader
}

// answer is a peer's part in this member's startup query.
type answer struct {
	absent   bool // no process answers at the peer's URL
	given    bool
	position wire.LogPosition // of the peer when it first answered
}

const (
	// repeatsPerTimeout is how many times per election timeout this member sends its row while
	// inDoubt is true.
	repeatsPerTimeout = 10
	// announceTimeouts is for how many election timeouts a member that has caught up still announces
	// its rollback.
	announceTimeouts = 10
)

// queryDeadline returns the time after which this member waits for no more answers.
func (r *Rollback) queryDeadline() time.Duration { return r.query.beganAt + r.cfg.RaftTimeout }

// isBehind reports whether the query has found a rollback, and this member has not caught up since.
func (r *Rollback) isBehind() bool { return r.loss.pending && !r.query.open }

// inDoubt reports whether this member may lack state on which its peers rely.
func (r *Rollback) inDoubt() bool { return r.query.open || r.loss.pending }

func (r *Rollback) emit(event RollbackEvent) {
	r.out.Rollbacks = append(r.out.Rollbacks, event)
}

// beginQuery starts the detection, if it is configured, for a member that starts at position start.
func (r *Rollback) beginQuery(start wire.LogPosition) {
	if !r.cfg.RollbackDetection {
		return
	}

	r.enabled = true
	r.position = start
	r.startPosition = start
	r.query.beganAt = r.now
	r.query.open = true
	r.abstentionChanged = true
}

// takeAbstention returns why this member must stay out of the arbiter's elections, or "" if it need
// not.
//
// Raft's own elections continue. Their timer gives an existing leader the time to stop a rolled-back
// member before it votes, and a fast election would not.
func (r *Rollback) takeAbstention() string {
	r.abstentionChanged = false

	switch {
	case r.query.open:
		return "rollback check"
	case r.loss.pending:
		return "rolled back"
	}
	return ""
}

func (r *Rollback) setMembers(m *election.Members) {
	if len(m.Voters) > 0 {
		r.voters = without(slices.Concat(m.Voters, m.Outgoing), r.cfg.Self)
	}
}

// otherVoters returns the voters other than this member, or nil if the configuration is not known
// yet.
func (r *Rollback) otherVoters() []fabric.MemberID {
	if r.arbiter != nil {
		return r.voters
	}

	// Without an arbiter setMembers is never called, so assume that every peer votes.
	var ids []fabric.MemberID
	for _, p := range r.peers.all {
		ids = append(ids, p.id)
	}
	return ids
}

// removePeer forgets a peer's answer. Its history is kept until forgetPeer.
func (r *Rollback) removePeer(id fabric.MemberID) { r.query.answers.remove(id) }

func (r *Rollback) forgetPeer(id fabric.MemberID) { r.histories.remove(id) }

func (r *Rollback) setAbsent(p *peer, absent bool) {
	r.query.answers.of(p.id).absent = absent
}

func (r *Rollback) routeChanged(p *peer) {
	// Either member may have just started and be waiting to learn whether its disk was rolled back.
	if r.enabled {
		r.outbox.sendRow(p)
	}
}

// isStock reports whether p lacks rollback detection, as unmodified etcd does, and so cannot answer
// the query.
func isStock(p *peer) bool { return p.featuresKnown && !p.features.Rollback }

// owesAnswer reports whether p has not answered the query although it may be able to.
func (r *Rollback) owesAnswer(p *peer) bool {
	return !r.query.answers.of(p.id).given && !isStock(p)
}

// allAnswered reports whether every other voter has answered the query, cannot answer, or is down.
func (r *Rollback) allAnswered() bool {
	voters := r.otherVoters()
	for _, id := range voters {
		p := r.peers.get(id)
		if p == nil || (r.owesAnswer(p) && !r.query.answers.of(id).absent) {
			return false
		}
	}
	return voters != nil
}

// takeAnswer looks in a peer's section for its answer about this member's earlier incarnations. Only
// the first answer counts.
func (r *Rollback) takeAnswer(p *peer, s *wire.RollbackSection) {
	state := r.query.answers.of(p.id)
	i := slices.IndexFunc(s.Answers, func(a wire.RollbackAnswer) bool {
		return a.Member == r.cfg.Self && a.Incarnation == r.cfg.Incarnation
	})
	if i < 0 || state.given {
		return
	}

	a := &s.Answers[i]
	state.given = true
	state.position = s.Position
	r.loss.fenceTerm = max(r.loss.fenceTerm, s.Position.Term, a.Previous.Term, a.FenceTerm)

	// A nonzero FenceTerm means that the peer considers this member's disk rolled back. Ignore that
	// if the member has since stored an entry of a later term, and so has recovered.
	if a.FenceTerm != 0 && (r.query.open || r.position.LastTerm <= a.FenceTerm) {
		r.loss.witness = cmp.Or(r.loss.witness, p.id)
		r.markRolledBack(a.Previous)
	}
}

// markRolledBack records that this member was rolled back from the position had.
func (r *Rollback) markRolledBack(had wire.LogPosition) {
	r.loss.previous = newer(r.loss.previous, had)
	r.loss.detected = true
	if r.loss.pending {
		return
	}
	r.loss.pending = true

	// During the query, further answers may show that even more was lost.
	if !r.query.open {
		r.reportOwn()
	}
}

// reportOwn reports and announces the rollback of this member.
func (r *Rollback) reportOwn() {
	r.emit(RollbackEvent{
		Kind:     RollbackDetected,
		Member:   r.cfg.Self,
		Other:    r.loss.witness,
		Previous: r.loss.previous,
		Current:  r.startPosition,
	})
	r.outbox.broadcast = true
	r.abstentionChanged = true
}

// maybeEndQuery ends the query if it is complete or has timed out.
func (r *Rollback) maybeEndQuery() (ended bool) {
	if !r.query.open {
		return false
	}
	if r.now < r.queryDeadline() && !r.allAnswered() {
		return false
	}

	r.query.open = false
	r.abstentionChanged = true
	if r.loss.pending {
		r.reportOwn()
	}
	return true
}

func (r *Rollback) maybeReportRecovered() {
	if !r.isBehind() || !r.hasCaughtUp() {
		return
	}

	r.loss.pending = false
	r.abstentionChanged = true
	r.loss.announceUntil = r.now + announceTimeouts*r.cfg.RaftTimeout
	r.outbox.broadcast = true
	r.emit(RollbackEvent{Kind: RollbackRecovered, Member: r.cfg.Self, Took: r.now - r.query.beganAt})
}

// hasCaughtUp reports whether raft has replaced what a rolled-back member had lost.
func (r *Rollback) hasCaughtUp() bool {
	// An entry of a leader that was elected after the restart follows all that was committed before.
	if r.position.LastTerm > r.loss.fenceTerm {
		return true
	}

	// The term need not change, so it is also enough that the log has reached its previous position.
	return r.startPosition.Before(r.position) && !r.position.Before(r.loss.previous)
}

// maybeReportFatal reports a heartbeat that would have made raft panic.
func (r *Rollback) maybeReportFatal() {
	if r.fatal.term == 0 || r.fatalReported {
		return
	}

	// Wait for the leader's answer. The leader has then seen this member's position and reports the
	// rollback even after the member exits.
	if leader := r.peers.get(r.fatal.leader); r.query.open && leader != nil && r.owesAnswer(leader) {
		return
	}

	// The answer may have shown that the leader is at fault.
	if r.rulesOutRollback(r.fatal) {
		r.reportFalseCommit(r.fatal)
		r.fatal = leaderIndex{}
		return
	}

	r.fatalReported = true
	r.emit(RollbackEvent{
		Kind:     RollbackFatal,
		Member:   r.cfg.Self,
		Other:    r.fatal.leader,
		Previous: wire.LogPosition{Term: r.fatal.term, LastIndex: r.fatal.index},
		Current:  r.position,
	})
}

// stored updates the position after a snapshot or entries were written to disk.
func (r *Rollback) stored(snapshot *raftpb.Snapshot, entries []*raftpb.Entry) {
	if s := snapshot.GetMetadata(); s.GetIndex() != 0 {
		r.position.LastTerm = s.GetTerm()
		r.position.LastIndex = s.GetIndex()
	}
	if len(entries) > 0 {
		last := entries[len(entries)-1]
		r.position.LastTerm = last.GetTerm()
		r.position.LastIndex = last.GetIndex()
	}
}

func (r *Rollback) deadline() time.Duration {
	due := cmp.Or(r.nextSave, never)
	if r.query.open {
		due = min(due, r.queryDeadline())
	}
	if r.inDoubt() {
		due = min(due, r.repeatAt)
	}
	return due
}

func (r *Rollback) advance() {
	if r.inDoubt() && r.now >= r.repeatAt {
		r.repeatAt = r.now + r.cfg.RaftTimeout/repeatsPerTimeout
		r.outbox.broadcast = true
	}

	if r.nextSave != 0 && r.now >= r.nextSave {
		r.nextSave = 0
		r.lastSave = r.now
		r.out.PeerPositions = r.PeerPositions()
	}
}

// prepareSection prepares this member's section for appendSection, and returns the number of bytes
// to reserve for it in the row.
func (r *Rollback) prepareSection() (reserve int) {
	if !r.enabled {
		return 0
	}

	s := &r.own
	*s = wire.RollbackSection{
		Querying: r.query.open,
		Start:    r.startPosition,
		Position: r.position,
		Answers:  s.Answers[:0],
	}
	if r.isBehind() || r.now < r.loss.announceUntil {
		s.RolledBack = true
		s.Previous = r.loss.previous
	}
	if r.isBehind() {
		s.FenceTerm = r.loss.fenceTerm
	}

	for _, p := range r.peers.all {
		// A peer that missed the query may be the only one that knows of a rollback, so keep asking.
		if p.hasRoute() && r.owesAnswer(p) {
			s.Querying = true
		}

		h := r.histories.of(p.id)
		if h.section.Querying {
			s.Answers = append(s.Answers, wire.RollbackAnswer{
				Member:      p.id,
				Incarnation: h.incarnation,
				Previous:    h.past,
				FenceTerm:   h.fenceTerm,
			})
		}
	}

	// With 32 members not all sections may fit, so this one has priority only during a query or after a
	// rollback.
	if s.Querying || s.RolledBack || len(s.Answers) > 0 {
		return s.MinLen()
	}
	return 0
}

// appendSection appends the prepared section to a row unless the row would exceed limit.
func (r *Rollback) appendSection(dst []byte, limit int, version uint64) []byte {
	if !r.enabled || len(dst)+r.own.Len() > limit {
		return dst
	}
	return r.own.AppendSection(dst, limit, version)
}
