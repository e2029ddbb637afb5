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

// Rollback detects rolled-back disks, and lets their members recover.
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
// A member is in one of four phases. The query and the recovery can overlap, because one answer
// proves a rollback, while later ones may show that more was lost:
//
//	query.open  recovery.needed
//	true        false            starting; no answer has shown a rollback so far
//	true        true             rolled back, and waiting for the remaining answers
//	false       true             recovering
//	false       false            running normally; a late answer can still begin a recovery
//
// This file holds the query and the recovery. rollback_filter.go restricts raft's messages
// meanwhile, and rollback_peers.go answers and helps the peers. See
// docs/decisions/0010-disk-rollback.md for the rules and their rationale.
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

	// voters lists the other voters of the applied configuration, which epoch identifies.
	voters []fabric.MemberID
	epoch  uint64

	query    startupQuery
	recovery recovery
	leaders  knownLeaders

	unverified        bool          // see Engine.SetUnverified
	abstentionChanged bool          // the result of takeAbstention may differ from the last one
	repeatAt          time.Duration // when the row is next sent during the query or the recovery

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

// recovery holds what the peers have revealed about this member's disk.
type recovery struct {
	// needed is true from the detection of a rollback until the member has caught up. detected stays
	// true for the rest of the process.
	//
	// Invariant: needed implies detected.
	needed   bool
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

	// announceUntil is the time until which this member announces a completed recovery, for peers
	// that have not yet learned that its disk was rolled back.
	announceUntil time.Duration
	reportWaitAt  time.Duration // earliest time for the next RollbackWaiting event
	transferAt    time.Duration // earliest time for the next transfer request to an unknown leader
	reportedTerm  uint64        // last term for which RollbackNoHandover was emitted
}

// knownLeaders holds what raft's messages have shown this process about leaders and their logs.
type knownLeaders struct {
	// latestTerm is the highest term that is known to have a leader, and ownTerm is the highest in
	// which that leader was this member.
	//
	// Invariant: ownTerm <= latestTerm, and neither decreases.
	latestTerm uint64
	ownTerm    uint64
	ownCommit  uint64 // highest commit index that this member has sent as the leader

	accepted leaderIndex // highest entry that this member has acknowledged to a leader
	vouched  leaderIndex // commit index in the last heartbeat of a stock leader
}

// answer is a peer's part in this member's startup query.
type answer struct {
	absent   bool // no process answers at the peer's URL
	given    bool
	position wire.LogPosition // of the peer when it first answered
	epoch    uint64           // of the peer's configuration at that time
}

const (
	// repeatsPerTimeout is how many times per election timeout this member sends its row during the
	// query or the recovery.
	repeatsPerTimeout = 10
	// cooldownTimeouts is the minimum number of election timeouts between two leadership transfers
	// for the same rolled-back member.
	cooldownTimeouts = 10
)

func (r *Rollback) cooldown() time.Duration { return cooldownTimeouts * r.cfg.ElectionTimeout }

// queryDeadline returns the time after which this member waits for no more answers.
func (r *Rollback) queryDeadline() time.Duration { return r.query.beganAt + r.cfg.ElectionTimeout }

// recovering reports whether the query has found a rollback from which this member has yet to recover.
func (r *Rollback) recovering() bool { return r.recovery.needed && !r.query.open }

// inDoubt reports whether the query or the recovery is in progress.
func (r *Rollback) inDoubt() bool { return r.query.open || r.recovery.needed }

// isTrusted reports whether this member may acknowledge and vote without restrictions.
func (r *Rollback) isTrusted() bool { return !r.cfg.Recover || !r.inDoubt() }

func (r *Rollback) emit(event RollbackEvent) {
	r.out.Rollbacks = append(r.out.Rollbacks, event)
}

// beginQuery starts the detection, if it is configured, for a member that starts at position start.
func (r *Rollback) beginQuery(start wire.LogPosition) {
	if r.cfg.ElectionTimeout == 0 {
		return
	}

	r.enabled = true
	r.position = start
	r.startPosition = start
	r.query.beganAt = r.now
	r.query.open = true
	r.abstentionChanged = true
}

func (r *Rollback) setUnverified(unverified bool) {
	if !r.enabled || !r.cfg.Recover || r.unverified == unverified {
		return
	}

	r.unverified = unverified
	r.abstentionChanged = true
	r.outbox.broadcast = true // The answers in the row depend on it.
}

// takeAbstention returns why this member must stay out of the arbiter's elections, or "" if it need
// not.
//
// That applies without Config.Recover too, although raft's own elections then continue. Raft's timer
// gives an existing leader the time to stop a rolled-back member before it votes, and a fast election
// would not.
func (r *Rollback) takeAbstention() string {
	r.abstentionChanged = false

	switch {
	case r.query.open:
		return "rollback check"
	case r.recovery.needed:
		return "rolled back"
	case r.unverified:
		return "database not verified"
	}
	return ""
}

func (r *Rollback) setMembers(m *election.Members) {
	if len(m.Voters) > 0 {
		r.voters = without(slices.Concat(m.Voters, m.Outgoing), r.cfg.Self)
		r.epoch = m.Epoch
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
	state.epoch = s.Epoch
	r.recovery.fenceTerm = max(r.recovery.fenceTerm, s.Position.Term, a.Previous.Term, a.FenceTerm)

	// A nonzero FenceTerm means that the peer considers this member's disk rolled back. Ignore that
	// if the member has since stored an entry of a later term, and so has recovered.
	if a.FenceTerm != 0 && (r.query.open || r.position.LastTerm <= a.FenceTerm) {
		r.recovery.witness = cmp.Or(r.recovery.witness, p.id)
		r.markRolledBack(a.Previous)
	}
}

// markRolledBack records that this member was rolled back from the position had.
func (r *Rollback) markRolledBack(had wire.LogPosition) {
	r.recovery.previous = newer(r.recovery.previous, had)
	r.recovery.detected = true
	if r.recovery.needed {
		return
	}
	r.recovery.needed = true

	// During the query, further answers may show that even more was lost.
	if !r.query.open {
		r.beginRecovery()
	}
}

func (r *Rollback) beginRecovery() {
	r.emit(RollbackEvent{
		Kind:     RollbackDetected,
		Member:   r.cfg.Self,
		Other:    r.recovery.witness,
		Previous: r.recovery.previous,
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
	if r.recovery.needed {
		r.beginRecovery()
	}
	return true
}

func (r *Rollback) maybeEndRecovery() {
	if !r.recovering() || !r.hasCaughtUp() {
		return
	}

	r.recovery.needed = false
	r.abstentionChanged = true
	r.recovery.announceUntil = r.now + r.cooldown()
	r.outbox.broadcast = true
	r.emit(RollbackEvent{Kind: RollbackRecovered, Member: r.cfg.Self, Took: r.now - r.query.beganAt})
}

// hasCaughtUp reports whether a rolled-back member has recovered.
func (r *Rollback) hasCaughtUp() bool {
	// An entry of a leader that was elected after the restart follows all that was committed before.
	//
	// Having all committed entries would not be enough, because a lost ack can still commit one.
	// Suppose that m1 leads five members, and that only m3 has acknowledged entry 8 when m3 loses it.
	// m3 lacks nothing that is committed, and joins m5 in electing m4. Then entry 8 reaches m2, and m1
	// commits it with the acks of m2 and m3, although the new leader does not have it.
	if r.position.LastTerm > r.recovery.fenceTerm {
		return true
	}

	// Without Config.Recover no leader forces a new term, so it is enough that the log has reached
	// its previous position.
	return !r.cfg.Recover && r.startPosition.Before(r.position) && !r.position.Before(r.recovery.previous)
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
		r.repeatAt = r.now + r.cfg.ElectionTimeout/repeatsPerTimeout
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
		Epoch:    r.epoch,
		Answers:  s.Answers[:0],
	}
	if r.recovering() || r.now < r.recovery.announceUntil {
		s.RolledBack = true
		s.Previous = r.recovery.previous
	}
	if r.recovering() {
		s.FenceTerm = r.recovery.fenceTerm
	}

	for _, p := range r.peers.all {
		// A peer that missed the query may be the only one that knows of a rollback, so keep asking.
		if p.hasRoute() && r.owesAnswer(p) {
			s.Querying = true
		}

		// An unverified member accuses no peer. See Engine.SetUnverified.
		h := r.histories.of(p.id)
		if h.section.Querying && (h.fenceTerm == 0 || !r.unverified) {
			s.Answers = append(s.Answers, wire.RollbackAnswer{
				Member:      p.id,
				Incarnation: h.incarnation,
				Previous:    h.past,
				FenceTerm:   h.fenceTerm,
			})
		}
	}

	// With 32 members not all sections may fit, so this one has priority only during a query or a
	// recovery.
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
