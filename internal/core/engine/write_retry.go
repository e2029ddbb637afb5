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
	"github.com/raftdv/dv/ordered"
)

// This file determines when a proposal is certainly lost, so that its proposer can retry it. See
// docs/decisions/0015-proposal-retry.md for the safety argument.
//
// Each try is called an attempt. An attempt is sent as a MsgProp whose Term is the only term in
// which it may be appended, and whose Index is its serial number at the proposer. Raft itself sets
// neither field in a MsgProp.

const (
	// RetryPause is how long a proposer waits before it retries a proposal that the leader has
	// dropped. The cause, such as a transfer of leadership, usually lasts for a while.
	RetryPause = 20 * time.Millisecond

	// maxAttempts limits the retryable proposals with an unknown outcome that a proposer tracks,
	// and those that a leader checks for being dropped by raft. Beyond that limit, a proposer
	// submits proposals in the ordinary way, without retries, and a leader does not report drops.
	maxAttempts = 1 << 16
	// sweepEvery is the interval at which tracked proposals whose deadline has passed are
	// discarded.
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

// A LostAttempt is one try to commit a proposal that has certainly failed: it is not committed and
// never will be.
type LostAttempt struct {
	// Tag is the value that was passed to Propose.
	Tag    any
	Reason RetryReason
}

// An attempt is the proposer's record of one try to commit a proposal, whose outcome is not known
// yet. term is the only term in which the proposal may be appended, or 0 while there is no leader
// to send it to.
type attempt struct {
	term, serial uint64
	until        time.Duration
	tag          any
}

// A watchedAttempt is a proposal that the leader has passed to raft and has not yet seen in its
// log. The leader tracks it in order to notify the proposer if raft drops it.
type watchedAttempt struct {
	from   fabric.MemberID
	serial uint64
	entry  *raftpb.Entry // kept separately because raft may replace the entries of the message
	due    uint64        // number of the Ready by which the entry must appear, or 0 until raft has taken it
}

// attempts holds the state for retrying lost proposals: the proposals that this member has made,
// and those that it has received as the leader.
type attempts struct {
	// leader and term are raft's leader and term as of the last Ready. leader is 0 if there is
	// none.
	leader fabric.MemberID
	term   uint64

	open          map[uint64]attempt // keyed by entry ID
	serial        uint64
	committedTerm uint64 // term of the last committed entry or snapshot
	sweepAt       time.Duration

	// led is the latest term in which this process has led. It may be ahead of term, because a
	// leader sends its messages before it has stored their Ready.
	led     uint64
	watched map[uint64]*watchedAttempt // keyed by entry ID; all were proposed for the term in the field led
	// proposals that are being passed to raft, for which Stepped has not been called yet
	stepping map[*raftpb.Message]*watchedAttempt
	readys   uint64
}

func newAttempts() *attempts {
	return &attempts{open: map[uint64]attempt{}, watched: map[uint64]*watchedAttempt{}, stepping: map[*raftpb.Message]*watchedAttempt{}}
}

// IsAttempt reports whether m is a retryable proposal, which may be appended only in the term that
// it carries.
func IsAttempt(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgProp && m.GetTerm() != 0 }

// sent updates a.led if the outgoing raft message m shows that this member is the leader.
func (a *attempts) sent(m *raftpb.Message) {
	if t := m.GetType(); a != nil && (t == raftpb.MsgApp || t == raftpb.MsgHeartbeat || t == raftpb.MsgSnap) {
		a.leads(m.GetTerm())
	}
}

func (a *attempts) leads(term uint64) {
	if term > a.led {
		a.led = term
		clear(a.watched)
	}
}

// Propose begins an attempt to commit entry, which must not be modified afterwards. An attempt is a
// proposal that may be appended only in the current term, so that its loss can be detected. If the
// attempt turns out to be lost before the deadline until, Output.Lost reports it with tag. While
// raft has no leader nothing is sent, and the attempt is reported as soon as a leader is known.
//
// If this member is the leader, Propose returns the message to pass to raft, after which the caller
// must call Stepped. Otherwise Propose appends the frame for the leader, if any, to dst, and the
// caller treats it like a result of Send.
//
// If bound is false, no attempt was begun, for example because the leader runs stock etcd. The
// caller then proposes through raft and must not retry.
func (e *Engine) Propose(now ordered.Instant, entry *raftpb.Entry, until time.Duration, tag any, dst []Frame) (own *raftpb.Message, frames []Frame, bound bool) {
	e.begin(now)
	a := e.attempts
	if a == nil || len(a.open) >= maxAttempts || a.leader != 0 && (a.term == 0 || !e.takesAttempts(a.leader)) {
		return nil, dst, false
	}
	id := e.cfg.ProposalID(entry)
	if _, taken := a.open[id]; taken || id == 0 {
		return nil, dst, false
	}
	a.serial++
	if a.leader == 0 {
		a.open[id] = attempt{0, a.serial, until, tag}
		return nil, dst, true
	}
	a.open[id] = attempt{a.term, a.serial, until, tag}
	m := attemptMessage(e.cfg.Self, a.leader, a.term, a.serial, entry)
	if a.leader == e.cfg.Self {
		a.watch(id, e.cfg.Self, m)
		return m, dst, true
	}
	if e.cfg.EarlyCommit {
		e.markWaiting()
	}
	if p := e.peer(a.leader); p != nil {
		dst = e.dispatch(p, m, dst)
		e.takeOrder()
	}
	return nil, dst, true
}

// takesAttempts reports whether proposals for leader can be restricted to its term, and so be
// retried safely. That is also true for a leader that was removed from the cluster, because nothing
// is sent to it and its term is about to end.
func (e *Engine) takesAttempts(leader fabric.MemberID) bool {
	if p := e.peer(leader); p != nil {
		return p.features.Attempts
	}
	return leader == e.cfg.Self || slices.ContainsFunc(e.former, func(f formerPeer) bool { return f.id == leader })
}

func attemptMessage(from, to fabric.MemberID, term, serial uint64, entry *raftpb.Entry) *raftpb.Message {
	return &raftpb.Message{
		Type: raftpb.MsgProp.Enum(), From: new(uint64(from)), To: new(uint64(to)),
		Term: &term, Index: &serial, Entries: []*raftpb.Entry{entry},
	}
}

// receiveAttempt reports whether a peer's proposal that is restricted to one term may be passed to
// raft. This member must have been the leader in that term, because raft would adopt a higher term,
// and would panic if it had to forward a proposal that carries its own term.
func (e *Engine) receiveAttempt(from fabric.MemberID, m *raftpb.Message) bool {
	a := e.attempts
	if a == nil || a.led != m.GetTerm() || len(m.Entries) != 1 || e.isQuarantined(from) && !e.allowedInQuarantine(m) {
		return false
	}
	a.watch(e.cfg.ProposalID(m.Entries[0]), from, m)
	return true
}

func (a *attempts) watch(id uint64, from fabric.MemberID, m *raftpb.Message) {
	if id != 0 && m.GetTerm() == a.led && len(a.watched) < maxAttempts {
		w := &watchedAttempt{from: from, serial: m.GetIndex(), entry: m.Entries[0]}
		a.watched[id], a.stepping[m] = w, w
	}
}

// Stepped records that raft's Step has returned for the retryable proposal m, with or without an
// error. It does not read m, which raft owns by then.
func (e *Engine) Stepped(m *raftpb.Message) {
	if a := e.attempts; a != nil && a.stepping[m] != nil {
		a.stepping[m].due = a.readys + readysToAppear
		delete(a.stepping, m)
	}
}

// Ready must be called for every Ready if Config.ProposalID is set, after the Ready is stored or
// queued, and before raft is advanced.
func (e *Engine) Ready(now ordered.Instant, rd *raft.Ready) {
	e.begin(now)
	a := e.attempts
	if a == nil {
		return
	}
	a.term = max(a.term, rd.HardState.GetTerm())
	if s := rd.SoftState; s != nil {
		a.leader = fabric.MemberID(s.Lead)
		// After a restart the hard state may be unchanged, but raft's response to its leader
		// carries the term.
		for _, m := range rd.Messages {
			if wire.ShowsTerm(m) {
				a.term = max(a.term, m.GetTerm())
			}
		}
		if a.leader == e.cfg.Self { // A leader without peers sends no messages that would show its role.
			a.leads(a.term)
		}
	}
	e.findDropped(rd)
	sweep := e.now.Mono >= a.sweepAt
	e.findLost(rd, sweep)
	if sweep {
		a.sweepAt = e.now.Mono + sweepEvery
		maps.DeleteFunc(a.open, func(_ uint64, at attempt) bool { return at.term != 0 && at.until <= e.now.Mono })
	}
}

// findDropped finds the proposals that this leader has passed to raft but that raft did not append,
// and notifies their proposers that they can retry (rule P2 in
// docs/decisions/0015-proposal-retry.md).
func (e *Engine) findDropped(rd *raft.Ready) {
	a := e.attempts
	a.readys++
	// This member is no longer the leader. An entry that is missing from its log may have been
	// appended, sent and then truncated, so it must not be reported as dropped.
	if a.term > a.led {
		clear(a.watched)
	}
	if len(a.watched) == 0 {
		return
	}
	for _, entry := range rd.Entries {
		delete(a.watched, e.cfg.ProposalID(entry))
	}
	var dropped []uint64
	for id, w := range a.watched {
		if w.due != 0 && w.due <= a.readys {
			dropped = append(dropped, id)
		}
	}
	slices.Sort(dropped)
	for _, id := range dropped {
		w := a.watched[id]
		delete(a.watched, id)
		if m := attemptMessage(w.from, e.cfg.Self, a.led, w.serial, w.entry); w.from == e.cfg.Self {
			e.attemptDropped(m)
		} else if p := e.peer(w.from); p != nil {
			e.returnProposal(p, m, wire.ProposalHeader{Sender: p.incarnation})
		}
	}
}

// attemptDropped handles the leader's report that raft did not append a proposal of this member.
func (e *Engine) attemptDropped(m *raftpb.Message) {
	a := e.attempts
	if a == nil {
		return
	}
	id := e.cfg.ProposalID(m.Entries[0])
	if at, ok := a.open[id]; ok && at.term == m.GetTerm() && at.serial == m.GetIndex() {
		delete(a.open, id)
		e.out.Lost = append(e.out.Lost, LostAttempt{at.tag, RetryDropped})
	}
}

// findLost stops tracking the proposal attempts that are committed, and reports the others as lost
// if an entry of a later term is committed (rule P1 in docs/decisions/0015-proposal-retry.md). It
// also reports the attempts that were never sent for lack of a leader, once there is a leader or,
// if sweep is set, once they have expired.
func (e *Engine) findLost(rd *raft.Ready, sweep bool) {
	a := e.attempts
	before := a.committedTerm
	// Proposals up to the snapshot's term may be committed inside the snapshot, so they must never
	// be reported as lost.
	if s := rd.Snapshot.GetMetadata(); s.GetIndex() != 0 {
		a.committedTerm = max(a.committedTerm, s.GetTerm())
		maps.DeleteFunc(a.open, func(_ uint64, at attempt) bool { return at.term != 0 && at.term <= s.GetTerm() })
	}
	for _, entry := range rd.CommittedEntries {
		a.committedTerm = max(a.committedTerm, entry.GetTerm())
		if len(a.open) > 0 {
			delete(a.open, e.cfg.ProposalID(entry))
		}
	}
	if a.committedTerm == before && rd.SoftState == nil && !sweep {
		return
	}
	var lost []attempt
	for id, at := range a.open {
		if at.term == 0 && (a.leader != 0 || at.until <= e.now.Mono) || at.term != 0 && at.term < a.committedTerm {
			delete(a.open, id)
			lost = append(lost, at)
		}
	}
	slices.SortFunc(lost, func(x, y attempt) int { return cmp.Compare(x.serial, y.serial) })
	for _, at := range lost {
		reason := RetryTermEnded
		if at.term == 0 {
			reason = RetryNotSent
		}
		e.out.Lost = append(e.out.Lost, LostAttempt{at.tag, reason})
	}
}
