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
// This file holds the query and the recovery. rollback_filter.go restricts raft's messages
// meanwhile, and rollback_peers.go answers and helps the peers. See
// docs/decisions/0010-disk-rollback.md for the rules and their rationale.
type Rollback struct {
	*env
	enabled  bool             // beginQuery has started the detection
	position wire.LogPosition // current log position of this member

	// voters lists the other voters of the applied configuration, which epoch identifies.
	voters []fabric.MemberID
	epoch  uint64

	// The startup query.
	began    time.Duration
	start    wire.LogPosition
	querying bool // the member is still waiting for its peers' answers
	answers  perPeer[answer]

	// The result of the query.
	rolledBack     bool             // a rollback was detected and the member has not recovered yet
	everRolledBack bool             // a rollback was detected in this process
	previous       wire.LogPosition // the position before the rollback
	// termBound is the highest term that the peers knew when they answered. A leader of a higher
	// term was elected after the restart and does not rely on the lost state.
	termBound uint64

	unverified        bool // see Engine.SetUnverified
	abstentionChanged bool // see takeAbstention

	// announceUntil is the time until which this member announces a completed recovery, for peers
	// that have not yet learned that its disk was rolled back.
	announceUntil time.Duration
	repeatAt      time.Duration // when the row is next sent during the query or the recovery
	reportWaitAt  time.Duration // earliest time for the next RollbackWaiting event
	transferAt    time.Duration // earliest time for the next transfer request to an unknown leader
	reportedTerm  uint64        // last term for which RollbackNoHandover was emitted

	// fatal describes the first heartbeat whose commit index was beyond this member's log, which
	// would have made raft panic. fatalReported is true once RollbackFatal was emitted for it.
	fatal         leaderIndex
	fatalReported bool

	// Leaders and their logs.
	accepted leaderIndex // highest entry that this member has acknowledged to a leader
	vouched  leaderIndex // commit index in the last heartbeat of a stock leader
	leads    uint64      // highest term in which this member was the leader
	commit   uint64      // highest commit index that this member has sent as the leader
	led      uint64      // highest term that is known to have a leader

	// The positions of current and former peers.
	histories perPeer[peerHistory]
	saveAt    time.Duration // when they are next saved, or 0 if no save is pending
	savedAt   time.Duration

	own      wire.RollbackSection
	received wire.RollbackSection // buffer for row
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
func (r *Rollback) queryDeadline() time.Duration { return r.began + r.cfg.ElectionTimeout }

// recovering reports whether the query has found a rollback from which this member has yet to recover.
func (r *Rollback) recovering() bool { return r.rolledBack && !r.querying }

// inDoubt reports whether the query or the recovery is in progress.
func (r *Rollback) inDoubt() bool { return r.querying || r.rolledBack }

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
	r.start = start
	r.began = r.now
	r.querying = true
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
// not, and whether that may have changed since the last call.
//
// That applies without Config.Recover too, although raft's own elections then continue. Raft's timer
// gives an existing leader the time to stop a rolled-back member before it votes, and a fast election
// would not.
func (r *Rollback) takeAbstention() (why string, changed bool) {
	changed = r.abstentionChanged
	r.abstentionChanged = false

	switch {
	case r.querying:
		why = "rollback check"
	case r.rolledBack:
		why = "rolled back"
	case r.unverified:
		why = "database not verified"
	}
	return why, changed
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
func (r *Rollback) removePeer(id fabric.MemberID) { r.answers.remove(id) }

func (r *Rollback) forgetPeer(id fabric.MemberID) { r.histories.remove(id) }

func (r *Rollback) setAbsent(p *peer, absent bool) {
	r.answers.of(p.id).absent = absent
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
	return !r.answers.of(p.id).given && !isStock(p)
}

// allAnswered reports whether every other voter has answered the query, cannot answer, or is down.
func (r *Rollback) allAnswered() bool {
	voters := r.otherVoters()
	for _, id := range voters {
		p := r.peers.get(id)
		if p == nil || (r.owesAnswer(p) && !r.answers.of(id).absent) {
			return false
		}
	}
	return voters != nil
}

// takeAnswer looks in a peer's section for its answer about this member's earlier incarnations. Only
// the first answer counts.
func (r *Rollback) takeAnswer(p *peer, s *wire.RollbackSection) {
	state := r.answers.of(p.id)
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
	r.termBound = max(r.termBound, s.Position.Term, a.Previous.Term, a.FenceTerm)

	// A nonzero FenceTerm means that the peer considers this member's disk rolled back. Ignore that
	// if the member has since stored an entry of a later term, and so has recovered.
	if a.FenceTerm != 0 && (r.querying || r.position.LastTerm <= a.FenceTerm) {
		r.markRolledBack(a.Previous)
	}
}

// markRolledBack records that this member was rolled back from the position had.
func (r *Rollback) markRolledBack(had wire.LogPosition) {
	r.previous = newer(r.previous, had)
	r.everRolledBack = true
	if r.rolledBack {
		return
	}
	r.rolledBack = true

	// During the query, further answers may show that even more was lost.
	if !r.querying {
		r.beginRecovery()
	}
}

func (r *Rollback) beginRecovery() {
	r.emit(RollbackEvent{Kind: RollbackDetected, Member: r.cfg.Self, Previous: r.previous, Current: r.start})
	r.outbox.broadcast = true
	r.abstentionChanged = true
}

// maybeEndQuery ends the query if it is complete or has timed out.
func (r *Rollback) maybeEndQuery() (ended bool) {
	if !r.querying {
		return false
	}
	if r.now < r.queryDeadline() && !r.allAnswered() {
		return false
	}

	r.querying = false
	r.abstentionChanged = true
	if r.rolledBack {
		r.beginRecovery()
	}
	return true
}

func (r *Rollback) maybeEndRecovery() {
	if !r.recovering() || !r.hasCaughtUp() {
		return
	}

	r.rolledBack = false
	r.abstentionChanged = true
	r.announceUntil = r.now + r.cooldown()
	r.outbox.broadcast = true
	r.emit(RollbackEvent{Kind: RollbackRecovered, Member: r.cfg.Self, Took: r.now - r.began})
}

// hasCaughtUp reports whether a rolled-back member has recovered.
func (r *Rollback) hasCaughtUp() bool {
	// An entry of a leader that was elected after the restart follows all that was committed before.
	if r.position.LastTerm > r.termBound {
		return true
	}

	// Without Config.Recover no leader forces a new term, so it is enough that the log has reached
	// its previous position.
	return !r.cfg.Recover && r.start.Before(r.position) && !r.position.Before(r.previous)
}

// maybeReportFatal reports a heartbeat that would have made raft panic.
func (r *Rollback) maybeReportFatal() {
	if r.fatal.term == 0 || r.fatalReported {
		return
	}

	// Wait for the leader's answer. The leader has then seen this member's position and reports the
	// rollback even after the member exits.
	if leader := r.peers.get(r.fatal.leader); r.querying && leader != nil && r.owesAnswer(leader) {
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
	due := cmp.Or(r.saveAt, never)
	if r.querying {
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

	if r.saveAt != 0 && r.now >= r.saveAt {
		r.saveAt = 0
		r.savedAt = r.now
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
		Querying: r.querying,
		Start:    r.start,
		Position: r.position,
		Epoch:    r.epoch,
		Answers:  s.Answers[:0],
	}
	if r.recovering() || r.now < r.announceUntil {
		s.RolledBack = true
		s.Previous = r.previous
	}
	if r.recovering() {
		s.FenceTerm = r.termBound
	}

	for _, p := range r.peers.all {
		// A peer that missed the query may be the only one that knows of a rollback, so keep asking.
		if p.hasRoute() && r.owesAnswer(p) {
			s.Querying = true
		}

		// An unverified member accuses no peer. See Engine.SetUnverified.
		h := r.histories.of(p.id)
		if h.section.Querying && (h.termBound == 0 || !r.unverified) {
			s.Answers = append(s.Answers, wire.RollbackAnswer{
				Member:      p.id,
				Incarnation: h.incarnation,
				Previous:    h.past,
				FenceTerm:   h.termBound,
			})
		}
	}

	// With 32 members not all sections may fit, so this one has priority only during a query or a
	// recovery.
	if s.Querying || s.RolledBack || len(s.Answers) > 0 {
		return s.Len()
	}
	return 0
}

// appendSection appends the prepared section to a row unless the row would exceed limit.
func (r *Rollback) appendSection(dst []byte, limit int, version uint64) []byte {
	if !r.enabled || len(dst)+r.own.Len() > limit {
		return dst
	}
	return r.own.AppendSection(dst, version)
}
