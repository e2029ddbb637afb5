package engine

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Retries determines when a proposal is certainly lost, so that its proposer can retry it. See
// docs/design/requests.md#retries for the safety argument.
//
// Each try is called an attempt. An attempt is sent as a MsgProp whose Term is the only term in
// which it may be appended, and whose Index is its serial number at the proposer. Raft itself sets
// neither field in a MsgProp.
//
// Without the term, no proposal would ever be certainly lost. It could wait in a paused leader,
// which resumes as a follower and forwards it to its successor after the retry has been committed.
// With the term, that follower's raft ignores it.
type Retries struct {
	*env

	// leader and term are raft's as of the last Ready. leader is 0 if there is none.
	leader fabric.MemberID
	term   uint64

	// The state of a proposer.
	//
	// Invariant: no entry with the ID of an open attempt has appeared as committed since the attempt
	// began, and no snapshot has arrived that could contain the attempt. An attempt leaves open when it
	// is reported lost, so it is reported at most once.
	open          map[uint64]attempt // keyed by entry ID
	openBytes     uint64             // the sum of their sizes
	serial        uint64
	committedTerm uint64 // term of the last committed entry or snapshot
	sweepAt       time.Duration

	// The state of a proposer with Config.OrderProposals.
	queue    *Queue
	sentTerm uint64            // term of the last attempt
	latest   uint64            // serial number of the last attempt that was not reported as dropped
	withheld map[uint64]uint64 // by serial number, the IDs of dropped attempts that precede latest
	resumeAt time.Duration     // when backoff ends at the latest

	// The state of a leader. leads is the latest term in which this process has led. It may be ahead of
	// term, because a leader sends its messages before it has stored their Ready.
	leads    uint64
	watched  map[uint64]*watchedAttempt          // keyed by entry ID; all are for the term leads
	stepping map[*raftpb.Message]*watchedAttempt // those for which Stepped has not been called yet
	readys   uint64
}

const (
	// RetryPause is how long a proposer waits before it retries a proposal that the leader has
	// dropped. The cause, such as a transfer of leadership, usually lasts for a while.
	RetryPause = 20 * time.Millisecond

	// maxAttempts limits the attempts with an unknown outcome that a proposer tracks, and those
	// that a leader checks for being dropped by raft. Beyond that limit, a proposer submits
	// proposals in the ordinary way, without retries, and a leader does not report drops.
	maxAttempts = 1 << 16
	// maxBackoff limits how long new proposals wait after a drop, because the report of the next may be lost.
	maxBackoff = time.Second
	// sweepEvery is the interval at which attempts whose deadline has passed are discarded.
	sweepEvery = time.Second
	// readysToAppear is the number of raft Ready batches within which a proposal must show up in
	// the log if raft has appended it. Two are needed because the first may have been computed
	// before raft received the proposal.
	readysToAppear = 2
)

// A RetryReason explains why a proposal can safely be retried.
type RetryReason uint8

const (
	// RetryNotSent means that the proposal was not sent, because raft had no leader. It is reported
	// when raft has one, or when the proposal's deadline has passed.
	RetryNotSent RetryReason = iota
	// RetryTermEnded means that the proposal was restricted to one term, and an entry of a later
	// term was committed without the proposal having been committed.
	RetryTermEnded
	// RetryDropped means that the leader's raft has dropped the proposal. The caller should wait
	// for RetryPause before it proposes again.
	RetryDropped
)

// A LostAttempt is an attempt that has certainly failed: it is not committed and never will be.
type LostAttempt struct {
	// Tag is the value that was passed to Propose.
	Tag    any
	Reason RetryReason
}

// An attempt is the proposer's record of one try whose outcome is not known yet.
type attempt struct {
	term     uint64 // the only term in which it may be appended, or 0 if there was no leader
	serial   uint64
	previous uint64 // Retries.latest before this attempt
	size     uint64 // of the entry's data, or 0 if it was not sent
	deadline time.Duration
	tag      any
}

func (a attempt) wasSent() bool { return a.term != 0 }

// A watchedAttempt is an attempt that the leader has passed to raft and has not yet seen in its
// log. The leader tracks it in order to notify the proposer if raft drops it.
type watchedAttempt struct {
	from   fabric.MemberID
	serial uint64
	typ    raftpb.EntryType // kept separately because raft may replace the entries of the message
	due    uint64           // number of the Ready by which the entry must appear, or 0 until raft has taken it
}

func newRetries(env *env) *Retries {
	r := &Retries{
		env:      env,
		serial:   firstSerial(env.cfg.Incarnation),
		open:     map[uint64]attempt{},
		withheld: map[uint64]uint64{},
		watched:  map[uint64]*watchedAttempt{},
		stepping: map[*raftpb.Message]*watchedAttempt{},
	}
	r.queue = &Queue{env: env, retries: r}
	return r
}

// firstSerial returns the number from which a process counts its attempts. The leader's report of a drop can reach
// the proposer's next incarnation, which may have proposed the same entry again, so the two must not use the same
// numbers. Fibonacci hashing (Knuth, TAOCP 6.4) puts close incarnations far apart, and the shift prevents overflow.
func firstSerial(incarnation uint64) uint64 {
	const goldenRatio = 0x9e3779b97f4a7c15
	return (incarnation * goldenRatio) >> 1
}

// IsAttempt reports whether m is an attempt, which may be appended only in the term that it carries.
func IsAttempt(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgProp && m.GetTerm() != 0
}

func attemptMessage(from, to fabric.MemberID, term, serial uint64, entry *raftpb.Entry) *raftpb.Message {
	// The message shares one allocation with the values that its fields point to.
	s := &struct {
		m                      raftpb.Message
		typ                    raftpb.MessageType
		from, to, term, serial uint64
		entries                [1]*raftpb.Entry
	}{
		typ:     raftpb.MsgProp,
		from:    uint64(from),
		to:      uint64(to),
		term:    term,
		serial:  serial,
		entries: [1]*raftpb.Entry{entry},
	}

	s.m = raftpb.Message{Type: &s.typ, From: &s.from, To: &s.to, Term: &s.term, Index: &s.serial, Entries: s.entries[:]}
	return &s.m
}

func (r *Retries) enabled() bool { return r.cfg.ProposalID != nil }

// sent learns from raft's outgoing messages when this member is the leader.
func (r *Retries) sent(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if isFromLeader(m) {
			r.lead(m.GetTerm())
		}
	}
}

// leading returns the term that this member leads, as far as it knows, or 0.
func (r *Retries) leading() uint64 {
	if r.term > r.leads {
		return 0
	}
	return r.leads
}

func (r *Retries) lead(term uint64) {
	if term > r.leads {
		r.leads = term
		clear(r.watched)
	}
}

// propose begins an attempt if it can, and returns its message, which is nil while there is no
// leader. See Engine.Propose.
func (r *Retries) propose(entry *raftpb.Entry, deadline time.Duration, tag any) (m *raftpb.Message, bound bool) {
	if !r.enabled() {
		return nil, false
	}
	if r.leader != 0 && !r.canBindToTerm() {
		return nil, false
	}

	// The ID is how the entry is recognized when it is committed.
	id := r.cfg.ProposalID(entry)
	_, taken := r.open[id]
	retryable := id != 0 && !taken && len(r.open) < maxAttempts

	// A proposal that goes through raft waits for a Ready, and the next attempt would overtake it.
	keepsOrder := r.cfg.OrderProposals && r.leader != 0
	if !retryable && !keepsOrder {
		return nil, false
	}

	r.serial++
	if r.leader == 0 {
		r.open[id] = attempt{serial: r.serial, deadline: deadline, tag: tag}
		return nil, true
	}

	if retryable {
		a := attempt{term: r.term, serial: r.serial, previous: r.latest, deadline: deadline, tag: tag}
		a.size = uint64(len(entry.GetData()))
		r.open[id] = a
		r.openBytes += a.size
	}
	r.latest = r.serial
	r.sentTerm = r.term

	m = attemptMessage(r.cfg.Self, r.leader, r.term, r.serial, entry)
	if retryable && r.leader == r.cfg.Self {
		r.watchID(id, r.cfg.Self, m)
	}
	return m, true
}

// forget stops tracking the open attempt with the given ID, if there is one.
func (r *Retries) forget(id uint64) {
	r.openBytes -= r.open[id].size
	delete(r.open, id)
}

// forgetFunc forgets the open attempts for which f returns true. They are never reported as lost.
func (r *Retries) forgetFunc(f func(attempt) bool) {
	for id, a := range r.open {
		if f(a) {
			r.forget(id)
		}
	}
}

// makeRoom reports whether a proposal may be accepted. The queued bytes and those of the open attempts must each be
// within limit, even if the pending ones join them. Otherwise a leader should refuse it. Plain raft might commit a
// follower's proposal, so a follower gives up its retries instead, and its queue then has nothing to wait for. A limit
// of 0 means no limit.
func (r *Retries) makeRoom(queued, pending, limit uint64) bool {
	if limit == 0 || max(queued, r.openBytes)+pending <= limit {
		return true
	}
	if r.leader != r.cfg.Self {
		r.forgetFunc(attempt.wasSent)
		clear(r.withheld)
		return true
	}

	// Attempts that are still withheld after the backoff were overtaken, and would hold the room until they expire.
	if len(r.withheld) > 0 && r.now >= r.resumeAt {
		r.forgetFunc(func(a attempt) bool { return r.withheld[a.serial] != 0 })
		clear(r.withheld)
	}
	return max(queued, r.openBytes)+pending <= limit
}

// canKeepOrder reports whether a proposal would be sent now, by the same path as the following ones, and
// without overtaking the retries of an earlier term.
func (r *Retries) canKeepOrder() bool {
	// The fallback reaches any leader, even one that is not a peer or never completes a handshake.
	hasPath := r.leader == r.cfg.Self || (r.cfg.Fallback && r.leader != 0)
	if !hasPath {
		if p := r.peers.get(r.leader); p == nil || !p.featuresKnown {
			return false
		}
	}

	undecided := len(r.open) > 0 && r.committedTerm <= r.sentTerm
	return r.sentTerm == r.term || !undecided
}

// backoff returns how long new proposals should wait, although a Ready may end the wait sooner. After a drop
// they wait for the outcome of the open attempts, none of which could be retried behind an appended proposal.
func (r *Retries) backoff(now time.Duration) time.Duration {
	if len(r.open) <= len(r.withheld) {
		return 0
	}
	return max(r.resumeAt-now, 0)
}

// canBindToTerm reports whether proposals for the current leader can be restricted to its term.
func (r *Retries) canBindToTerm() bool {
	if r.term == 0 {
		return false
	}
	if p := r.peers.get(r.leader); p != nil {
		return p.features.Attempts && !p.needsFallback()
	}

	// Nothing is sent to a leader that was removed from the cluster, and its term is about to end. With a
	// fallback, a former peer may be a member whose URL is unknown.
	return r.leader == r.cfg.Self || (r.peers.isFormer(r.leader) && !r.cfg.Fallback)
}

// admits reports whether a peer's attempt may be passed to raft.
func (r *Retries) admits(m *raftpb.Message) bool {
	// This member must have been the leader in that term. Raft would adopt a higher term, and would
	// panic if it had to forward a proposal that carries its own term.
	return r.enabled() && m.GetTerm() == r.leads && len(m.Entries) == 1
}

// watch records an admitted attempt that is about to be passed to raft.
func (r *Retries) watch(from fabric.MemberID, m *raftpb.Message) {
	r.watchID(r.cfg.ProposalID(m.Entries[0]), from, m)
}

func (r *Retries) watchID(id uint64, from fabric.MemberID, m *raftpb.Message) {
	if id == 0 || m.GetTerm() != r.leads || len(r.watched) >= maxAttempts {
		return
	}

	w := &watchedAttempt{from: from, serial: m.GetIndex(), typ: m.Entries[0].GetType()}
	r.watched[id] = w
	r.stepping[m] = w
}

// proposerOf returns the member that has proposed an entry of the present Ready, or 0 if the entry is no attempt.
// It must be called before Ready.
func (r *Retries) proposerOf(entry *raftpb.Entry) fabric.MemberID {
	if len(r.watched) == 0 {
		return 0
	}
	if w := r.watched[r.cfg.ProposalID(entry)]; w != nil {
		return w.from
	}
	return 0
}

// Stepped records that raft's Step has returned for the attempt m, with or without an error. It does
// not read m, which raft owns by then.
func (r *Retries) Stepped(m *raftpb.Message) {
	if w := r.stepping[m]; w != nil {
		w.due = r.readys + readysToAppear
		delete(r.stepping, m)
	}
}

// Ready must be called for every Ready if Config.ProposalID is set, after the Ready is stored or
// queued, and before raft is advanced.
func (r *Retries) Ready(now endpoint.Instant, rd *raft.Ready) {
	r.begin(now)
	if !r.enabled() {
		return
	}

	r.readys++
	r.updateLeader(rd)
	r.findDropped(rd.Entries)

	// Committed attempts must be closed first. One Ready can commit both an attempt of term 5 and the
	// first entry of term 6, and an attempt that was still open then would look lost.
	termEnded := r.closeCommitted(rd)
	sweep := r.now >= r.sweepAt
	if termEnded || rd.SoftState != nil || sweep {
		r.findLost()
	}

	// An expired attempt that was sent may still be committed, so it is not reported.
	if sweep {
		r.sweepAt = r.now + sweepEvery
		r.forgetFunc(func(a attempt) bool { return a.wasSent() && a.deadline <= r.now })
		maps.DeleteFunc(r.withheld, func(serial, id uint64) bool { return r.open[id].serial != serial })
	}
}

func (r *Retries) updateLeader(rd *raft.Ready) {
	r.term = max(r.term, rd.HardState.GetTerm())
	if rd.SoftState == nil {
		return
	}
	r.leader = fabric.MemberID(rd.Lead)

	// After a restart the hard state may be unchanged, but raft's response to its leader carries the
	// term.
	for _, m := range rd.Messages {
		if wire.ShowsTerm(m) {
			r.term = max(r.term, m.GetTerm())
		}
	}

	// A leader without peers sends no messages that would show its role.
	if r.leader == r.cfg.Self {
		r.lead(r.term)
	}
}

// findDropped finds the attempts that this leader has passed to raft but that raft did not append,
// and notifies their proposers (the drop rule in docs/design/requests.md#retries).
func (r *Retries) findDropped(appended []*raftpb.Entry) {
	// Once this member is no longer the leader, an entry that is missing from its log proves nothing.
	// Raft may have appended it, sent it to a follower, and truncated it for a new leader, all between
	// two Readys. That follower could still be elected and commit the entry, in addition to the retry.
	if r.term > r.leads {
		clear(r.watched)
	}
	if len(r.watched) == 0 {
		return
	}

	for _, entry := range appended {
		delete(r.watched, r.cfg.ProposalID(entry))
	}

	var overdue []uint64
	for id, w := range r.watched {
		if w.due != 0 && w.due <= r.readys {
			overdue = append(overdue, id)
		}
	}
	slices.Sort(overdue) // The output must not depend on the order of a map.

	for _, id := range overdue {
		w := r.watched[id]
		delete(r.watched, id)

		// The report has the entry's ID in place of its data. A port would refuse most reports of a burst of
		// large entries, and they are sent only once.
		m := attemptMessage(w.from, r.cfg.Self, r.leads, w.serial, &raftpb.Entry{Type: w.typ.Enum()})
		m.LogTerm = &id
		if w.from == r.cfg.Self {
			r.dropped(m)
		} else if p := r.peers.get(w.from); p != nil {
			r.returnProposal(p, m, wire.ProposalHeader{Sender: p.incarnation})
		}
	}
}

// dropped handles the leader's report that raft did not append an attempt of this member.
func (r *Retries) dropped(m *raftpb.Message) {
	if !r.enabled() {
		return
	}

	id := m.GetLogTerm()
	if id == 0 {
		id = r.cfg.ProposalID(m.Entries[0]) // The leader's queue was full, and the attempt is unchanged.
	}

	// A late report may concern an earlier attempt for the same entry. If it closed the present attempt,
	// which raft may have appended, the proposer would make a third, and both could be committed.
	a, ok := r.open[id]
	if !ok || a.term != m.GetTerm() || a.serial != m.GetIndex() {
		return
	}

	// Raft drops a configuration change while another is pending, so its retry cannot keep its place.
	if r.cfg.OrderProposals && m.Entries[0].GetType() == raftpb.EntryNormal {
		r.withheld[a.serial] = id
		r.resumeAt = r.now + maxBackoff
	} else {
		r.reportDropped(id)
	}
	r.reportWithheld()
}

// reportWithheld reports the dropped attempts whose successors have all been dropped too. Any other retry could
// follow a later proposal into the log, so that attempt stays open until it expires or its term ends.
func (r *Retries) reportWithheld() {
	reported := len(r.out.Lost)
	for {
		id, ok := r.withheld[r.latest]
		if !ok || r.open[id].serial != r.latest {
			break
		}
		delete(r.withheld, r.latest)
		r.reportDropped(id)
	}
	slices.Reverse(r.out.Lost[reported:])
}

func (r *Retries) reportDropped(id uint64) {
	a := r.open[id]
	r.forget(id)
	if r.cfg.OrderProposals {
		r.unlink(a)
	}
	r.reportLost(a, RetryDropped)
}

// reportLost returns the proposal of a to its place in the queue, if it has one, and otherwise to the caller.
func (r *Retries) reportLost(a attempt, reason RetryReason) {
	switch c, queued := a.tag.(*Call); {
	case !queued:
		r.out.Lost = append(r.out.Lost, LostAttempt{Tag: a.tag, Reason: reason})
	case c.Tag != nil:
		r.out.Lost = append(r.out.Lost, LostAttempt{Tag: c.Tag, Reason: reason})
	default:
		r.queue.insert(c, reason)
	}
}

// unlink removes a dropped attempt from the chain that reportWithheld follows.
func (r *Retries) unlink(a attempt) {
	if r.latest == a.serial {
		r.latest = a.previous
		return
	}

	// Only a configuration change is reported before its successor.
	for id, next := range r.open {
		if next.previous == a.serial {
			next.previous = a.previous
			r.open[id] = next
		}
	}
}

// closeCommitted stops tracking the attempts that are or may be committed, and reports whether
// committedTerm has advanced.
func (r *Retries) closeCommitted(rd *raft.Ready) (termEnded bool) {
	before := r.committedTerm

	// A snapshot hides which entries were committed. If an attempt of term 5 is committed while this
	// member lags, and the member then gets a snapshot of term 6, it sees the term end without ever
	// seeing the entry. Attempts up to the snapshot's term must therefore never be reported as lost.
	if s := rd.Snapshot.GetMetadata(); s.GetIndex() != 0 {
		r.committedTerm = max(r.committedTerm, s.GetTerm())
		r.forgetFunc(func(a attempt) bool { return a.wasSent() && a.term <= s.GetTerm() })
	}

	for _, entry := range rd.CommittedEntries {
		r.committedTerm = max(r.committedTerm, entry.GetTerm())
		if len(r.open) == 0 {
			continue
		}

		id := r.cfg.ProposalID(entry)
		if r.resumeAt != 0 && r.open[id].serial == r.latest {
			r.resumeAt = 0 // The leader appends proposals again.
		}
		r.forget(id)
	}
	return r.committedTerm != before
}

// findLost reports the open attempts that are lost, oldest first.
func (r *Retries) findLost() {
	var lost []attempt
	for id, a := range r.open {
		if r.isLost(a) {
			r.forget(id)
			lost = append(lost, a)
		}
	}
	slices.SortFunc(lost, func(a, b attempt) int { return cmp.Compare(a.serial, b.serial) })

	for _, a := range lost {
		reason := RetryTermEnded
		if !a.wasSent() {
			reason = RetryNotSent
		}
		r.reportLost(a, reason)
	}
}

func (r *Retries) isLost(a attempt) bool {
	if !a.wasSent() {
		// A retry is pointless until there is a leader.
		return r.leader != 0 || a.deadline <= r.now
	}

	// A change of leader is not enough: the leader of term 6 may have inherited an attempt of term 5,
	// and would commit both it and the retry (invariant X1). But terms never decrease along the log. Once
	// an entry of term 6 is committed, this member has seen every entry of term 5 that ever will be
	// (the term rule in docs/design/requests.md#retries).
	return a.term < r.committedTerm
}
