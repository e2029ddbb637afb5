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
// it arrives after the query has ended. Until raft has brought it up to date, the member then stays out
// of fast elections, and supports only a candidate whose log is as good as that of every voter. A
// heartbeat that would make raft panic stops the member.
//
// This file holds the query. rollback_messages.go follows raft's messages, rollback_votes.go withholds
// votes, rollback_recovery.go decides for how long, and rollback_peers.go answers the peers. See
// docs/design/integrity.md and docs/design/elections.md for the rules and their rationale.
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
	// applied is that configuration as this member tells it to a rolled-back peer.
	applied wire.Configuration

	query   startupQuery
	loss    loss
	leaders knownLeaders
	held    []heldVote

	abstentionChanged bool          // the result of takeAbstention may differ from the last one
	repeatAt          time.Duration // when the row is next sent while inDoubt is true

	// fatal describes the first heartbeat whose commit index was beyond this member's log, which
	// would have made raft panic. fatalReported is true once RollbackFatal was emitted for it.
	fatal         leaderIndex
	fatalReported bool

	// The positions of current and former peers.
	histories perPeer[peerHistory]
	inherited savedLoss     // the rollback from which the previous process had not recovered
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
	// reportWithheldAt is the earliest time for the next RollbackWithheld.
	reportWithheldAt time.Duration
}

// knownLeaders holds what raft's messages have shown this process about leaders and their logs.
type knownLeaders struct {
	latestTerm   uint64          // highest term that is known to have a leader
	latest       fabric.MemberID // the leader of that term
	latestCommit uint64          // the highest commit index that it has sent
	accepted     leaderIndex     // highest entry that this member has acknowledged to a leader
	vouched      leaderIndex     // commit index in the last heartbeat of a stock leader
}

// note records a message of a leader.
func (k *knownLeaders) note(m *raftpb.Message) {
	if m.GetTerm() > k.latestTerm {
		k.latestTerm = m.GetTerm()
		k.latest = sender(m)
		k.latestCommit = 0
	}
	if m.GetTerm() == k.latestTerm {
		k.latestCommit = max(k.latestCommit, m.GetCommit())
	}
}

// answer is a peer's part in this member's startup query.
type answer struct {
	absent   bool // no process answers at the peer's URL
	given    bool
	position wire.LogPosition // of the peer when it first answered

	refuses      bool // the peer's process does not know this member; see noteRefusal
	firstRefusal time.Duration
	campaignsBy  time.Duration // when a stock peer has had the time to show its log, or 0

	log           voterLog
	configuration wire.Configuration // the last that the peer has told, if any
	awaitedUntil  time.Duration      // until when votes wait for the answer, or 0; see awaitAnswer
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

	// The peers that know of an earlier rollback may be down now. See peerHistory.checkStart.
	if l := r.inherited; l.fenceTerm != 0 && start.LastTerm <= l.fenceTerm {
		r.loss.fenceTerm = l.fenceTerm
		r.markRolledBack(l.previous)
	}
}

// takeAbstention returns why this member must stay out of the arbiter's elections, or "" if it need
// not. An endorsement promises a vote, which this member may have to withhold.
func (r *Rollback) takeAbstention() string {
	r.abstentionChanged = false

	switch {
	case r.query.open:
		return election.ReasonRollbackCheck
	case r.loss.pending:
		return election.ReasonRolledBack
	}
	return ""
}

func (r *Rollback) setMembers(m *election.Members) {
	if len(m.Voters) > 0 {
		r.voters = without(slices.Concat(m.Voters, m.Outgoing), r.cfg.Self)
	}
}

func (r *Rollback) configured(m *election.Members) {
	if r.enabled && len(m.Voters) > 0 {
		r.applied.Applied = m.Applied
		r.applied.Voters = append(append(r.applied.Voters[:0], m.Voters...), m.Outgoing...)
	}
}

// otherVoters returns the voters other than this member, or nil if the configuration is not known
// yet.
func (r *Rollback) otherVoters() []fabric.MemberID {
	if r.arbiter != nil {
		return r.voters
	}

	// Without an arbiter setMembers is never called, so assume that every peer votes.
	return r.peerIDs()
}

func (r *Rollback) peerIDs() (ids []fabric.MemberID) {
	for _, p := range r.peers.all {
		ids = append(ids, p.id)
	}
	return ids
}

// removePeer forgets a peer's answer. Its history is kept until forgetPeer.
func (r *Rollback) removePeer(id fabric.MemberID) { r.query.answers.remove(id) }

func (r *Rollback) forgetPeer(id fabric.MemberID) { r.histories.remove(id) }

// setAbsent records whether p is down. Either way, a process that did not know this member has ended or learned.
func (r *Rollback) setAbsent(p *peer, absent bool) {
	a := r.query.answers.of(p.id)
	a.absent = absent
	a.refuses = false
	a.firstRefusal = 0

	switch {
	case !lacksDetection(p):
		a.campaignsBy = 0
	case !absent && a.campaignsBy == 0:
		a.campaignsBy = r.now + campaignsWithin*r.cfg.RaftTimeout
	}
}

// noteRefusal records that p does not know this member. That counts once it has lasted an election timeout, because
// a peer that is starting may not have added its peers yet.
func (r *Rollback) noteRefusal(p *peer) {
	a := r.query.answers.of(p.id)
	a.firstRefusal = cmp.Or(a.firstRefusal, r.now)
	a.refuses = r.now >= a.firstRefusal+r.cfg.RaftTimeout
}

func (r *Rollback) routeChanged(p *peer) {
	// Either member may have just started and be waiting to learn whether its disk was rolled back.
	if r.enabled {
		r.outbox.sendRow(p)
		r.awaitAnswer(p)
	}
}

// lacksDetection reports whether p lacks rollback detection, as unmodified etcd does, and so cannot answer
// the query.
func lacksDetection(p *peer) bool { return p.featuresKnown && !p.features.Rollback }

// owesAnswer reports whether p has not answered the query although it may be able to.
func (r *Rollback) owesAnswer(p *peer) bool {
	return !r.query.answers.of(p.id).given && !r.cannotAnswer(p.id)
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
// the first answer counts, but later sections can show a shorter log or a newer configuration.
func (r *Rollback) takeAnswer(p *peer, s *wire.RollbackSection) {
	state := r.query.answers.of(p.id)
	if c := &s.Configuration; c.Applied != 0 {
		state.configuration.Applied = c.Applied
		state.configuration.Voters = append(state.configuration.Voters[:0], c.Voters...)
	}
	if state.given {
		state.log.show(s.Position)
		return
	}

	i := slices.IndexFunc(s.Answers, func(a wire.RollbackAnswer) bool {
		return a.Member == r.cfg.Self && a.Incarnation == r.cfg.Incarnation
	})
	if i < 0 {
		return
	}

	a := &s.Answers[i]
	state.given = true
	state.position = s.Position
	state.log = voterLog{shown: true, lowest: s.Position}
	r.raiseFence(max(s.Position.Term, a.Previous.Term, a.FenceTerm))

	// A nonzero FenceTerm means that the peer considers this member's disk rolled back.
	if a.FenceTerm != 0 && !r.hasOutgrown(a) {
		r.loss.witness = cmp.Or(r.loss.witness, p.id)
		r.markRolledBack(a.Previous)
	}
}

// hasOutgrown reports whether this member has already recovered from the rollback that a late answer shows.
func (r *Rollback) hasOutgrown(a *wire.RollbackAnswer) bool {
	if r.query.open {
		return false
	}

	recovered := r.loss.detected && !r.loss.pending
	if recovered && r.position.LastTerm >= a.Previous.Term && !r.position.Before(a.Previous) {
		return true
	}
	return r.position.LastTerm > a.FenceTerm
}

func (r *Rollback) raiseFence(term uint64) {
	if term <= r.loss.fenceTerm {
		return
	}

	r.loss.fenceTerm = term
	if r.loss.pending {
		r.saveNow()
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
	r.saveNow()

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
	if !r.isBehind() || r.fatal.term != 0 || !r.hasCaughtUp() {
		return
	}

	r.loss.pending = false
	r.saveNow()
	r.abstentionChanged = true
	r.loss.announceUntil = r.now + announceTimeouts*r.cfg.RaftTimeout
	r.outbox.broadcast = true
	r.emit(RollbackEvent{Kind: RollbackRecovered, Member: r.cfg.Self, Took: r.now - r.query.beganAt})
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
	for _, h := range r.held {
		due = min(due, h.until, max(r.waitEnd(), r.now))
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
		Querying: r.inDoubt(), // The answers to a rolled-back member keep it informed of the voters' logs.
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
			if h.fenceTerm != 0 {
				s.Configuration = r.applied
			}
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
