package engine

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// isElectionMessage reports whether m is part of an election. A partial partition may have caused
// the election, and then a candidate needs relays to win it.
func isElectionMessage(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgTimeoutNow:
		return true
	}
	return false
}

// takeArbiter moves the pending output of the election state machine into the engine's output.
func (e *Engine) takeArbiter() {
	out := e.arbiter.Take()
	e.out.Elections = append(e.out.Elections, out.Events...)
	for i := range out.Events {
		if v := &out.Events[i]; v.Kind == election.EventEndorsed {
			e.note(audit.Fact{Kind: audit.Endorsement, Member: e.cfg.Self, Term: v.Term, Number: uint64(v.Attempt), Choice: v.Member})
		}
	}
	e.out.Discarded = append(e.out.Discarded, out.Discard...)
	for _, m := range out.Release {
		if e.isQuarantined(fabric.MemberID(m.GetFrom())) || !e.admits(m) {
			e.out.Discarded = append(e.out.Discarded, m)
			continue
		}
		if e.early != nil {
			e.early.toRaft(e.now.Mono, m)
		}
		e.out.Raft = append(e.out.Raft, ToRaft{m, false})
	}
	if out.Inject != nil && e.admits(out.Inject) {
		for _, m := range out.Rejections {
			e.out.Raft = append(e.out.Raft, ToRaft{m, true})
		}
		campaign := out.Inject.GetType() == raftpb.MsgTimeoutNow
		e.out.Raft = append(e.out.Raft, ToRaft{Message: out.Inject, Campaign: campaign})
	}
	if out.Publish {
		e.broadcast = true
	}
	e.out.ProbeDisk = e.out.ProbeDisk || out.ProbeDisk
	e.arbiterAt = e.arbiter.Deadline()
}

// DiskProbed records that the probe requested by Output.ProbeDisk has completed.
func (e *Engine) DiskProbed(now ordered.Instant) {
	e.begin(now)
	e.arbiter.DiskProbed(e.now.Mono)
	e.takeArbiter()
}

// SetApplyStalled records whether this member is unable to apply committed entries. See
// [election.Arbiter.SetApplyStalled].
func (e *Engine) SetApplyStalled(stalled bool) {
	if e.arbiter != nil {
		e.arbiter.SetApplyStalled(stalled)
	}
}

// SetMembers passes the configuration that raft has applied to the election state machine.
func (e *Engine) SetMembers(now ordered.Instant, m election.Members) error {
	e.begin(now)
	if votesAlone(&m, e.cfg.Self) {
		e.wait.known = true
	}
	if len(m.Voters) > 0 {
		isSelf := func(id fabric.MemberID) bool { return id == e.cfg.Self }
		e.voters, e.epoch = slices.DeleteFunc(slices.Concat(m.Voters, m.Outgoing), isSelf), m.Epoch
	}
	err := e.arbiter.SetMembers(e.now.Mono, m)
	e.takeArbiter()
	e.updateRollback()
	return err
}

// SetMode sets the mode of the election state machine (election.Arbiter).
func (e *Engine) SetMode(now ordered.Instant, mode election.Mode) {
	e.begin(now)
	e.arbiter.SetMode(e.now.Mono, mode)
	e.takeArbiter()
}

// Position records raft's term and the term and index of its last entry. It must be called before
// raft is started.
func (e *Engine) Position(term, lastTerm, lastIndex uint64) {
	if e.cfg.ElectionTimeout != 0 {
		spot := wire.LogPosition{Term: term, LastTerm: lastTerm, LastIndex: lastIndex}
		e.rollback = &rollback{began: e.now.Mono, querying: true, position: spot, start: spot}
		e.abstain()
	}
	if e.arbiter != nil {
		e.arbiter.Position(e.now.Mono, term, lastTerm, lastIndex)
	}
}

// Receive processes a raft message from a peer and reports whether the caller should pass it to
// raft now.
func (e *Engine) Receive(now ordered.Instant, from fabric.MemberID, m *raftpb.Message) (pass bool) {
	if e.rollback != nil && !IsAttempt(m) && !e.isQuarantined(from) {
		e.noteMessageTerm(from, m)
	}
	return e.ReceiveUnidentified(now, from, m)
}

// ReceiveUnidentified is like Receive, for a message that may come from a process of the peer whose
// handshake has not arrived yet. Such a message does not count towards the peer's log position.
// Otherwise the new process would seem to have started behind its predecessor, as after a disk
// rollback.
func (e *Engine) ReceiveUnidentified(now ordered.Instant, from fabric.MemberID, m *raftpb.Message) (pass bool) {
	e.begin(now)
	// A retryable proposal carries the term in which it may be appended, which implies nothing
	// about the sender's own term or log.
	if IsAttempt(m) {
		if pass = e.receiveAttempt(from, m); !pass {
			e.out.Discarded = append(e.out.Discarded, m)
		}
		return pass
	}
	p := e.peer(from)
	if e.audit != nil && p != nil {
		p.audit.heardAt = e.now.Mono
		e.noteMessage(from, m, &p.audit.leads)
	}
	if e.isQuarantined(from) {
		return e.receive(from, m)
	}
	// This also applies to unknown senders, because a rolled-back member may not know all its
	// peers.
	if !e.admits(m) {
		e.out.Discarded = append(e.out.Discarded, m)
		return false
	}
	if e.isTrusted() {
		e.wait.heard(e.now.Mono, m)
	}
	// Messages from unknown senders bypass the election state machine, because the application may
	// reject them.
	return p == nil || e.receive(from, m)
}

func (e *Engine) receive(from fabric.MemberID, m *raftpb.Message) (pass bool) {
	verdict := election.Pass
	switch held := e.isQuarantined(from); {
	case held && !e.allowedInQuarantine(m):
		verdict = election.Discard
	case !held && e.arbiter != nil:
		verdict = e.arbiter.Receive(e.now.Mono, m)
		e.takeArbiter()
	}
	if verdict == election.Discard {
		e.out.Discarded = append(e.out.Discarded, m)
	}
	if e.early != nil && verdict == election.Pass {
		e.early.toRaft(e.now.Mono, m)
	}
	return verdict == election.Pass
}

// wait tracks the conditions under which this member's proposals are delayed.
type wait struct {
	// known is true once the leader knows this member's log position, or there is no leader to wait
	// for. Proposals are delayed while it is false, but not beyond until.
	known bool
	until time.Duration
	// leader is the leader that knows this member's log position. It may so far be reachable only
	// through rafthttp.
	leader fabric.MemberID
	// caughtUp is the time by which this member will have processed the input that arrived during a
	// stall.
	caughtUp time.Duration
}

// maxFirstAppend is the longest time for which a new process delays its proposals.
const maxFirstAppend = time.Minute

// maxFirstLink is the longest time for which a new process delays its proposals to wait for a
// connection to the leader other than rafthttp, once the leader knows its log position.
const maxFirstLink = 500 * time.Millisecond

// A leader whose process stalls, for example during a VM migration or for lack of CPU, is replaced
// within reach.SuspectAfter and does not know that when it resumes. Entries that it appends before it
// finds out are lost, and their clients wait for seconds. Raft's own elections outlast most such
// stalls, so with stock etcd those clients would wait only for the stall. A member that has stalled
// therefore processes the input queued on its sockets before it accepts proposals. If it is no
// longer the leader, raft then forwards them to the new one.
const (
	// stallThreshold is how late an input must be to count as a stall. Together with one heartbeat
	// interval, it is the delay after which peers may suspect the leader.
	stallThreshold = reach.SuspectAfter * 2 / 3
	// maxCatchUp limits the delay of proposals after a stall, which otherwise equals the length of
	// the stall.
	maxCatchUp = reach.SuspectAfter
)

func (e *Engine) notePause() {
	if late := e.now.Mono - max(e.arbiterAt, 0); e.arbiter != nil && late >= stallThreshold {
		e.wait.caughtUp = e.now.Mono + min(late, maxCatchUp)
	}
}

// heard and sent observe raft's incoming and outgoing messages to determine when the leader knows
// this member's log position.
//
// A new process delays its proposals until it has accepted an append or a snapshot. A proposal that
// is committed before the leader creates the snapshot arrives inside the snapshot and not as an
// entry, so its proposer is never notified. etcd's first proposal publishes the member's name, and
// etcd serves no clients until it is applied. Without the delay, joining members often became ready
// only when etcd retried after 7 seconds.
//
// A heartbeat with a nonzero commit index also ends the delay, because the leader then knows part
// of this member's log and may send no append. As with rafthttp, this includes a restarted member
// that needs a snapshot because the leader has compacted its log. The first proposal of such a
// member usually arrives after the snapshot was created.
func (w *wait) heard(now time.Duration, m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeat && m.GetCommit() > 0 {
		w.follows(now, m.GetFrom())
	}
}

func (w *wait) sent(now time.Duration, m *raftpb.Message) {
	switch t := m.GetType(); {
	case m.GetTo() == 0:
	case t == raftpb.MsgApp:
		w.known = true
	case t == raftpb.MsgAppResp && !m.GetReject() && m.GetIndex() > 0:
		w.follows(now, m.GetTo())
	}
}

// follows records that leader knows this member's log position.
func (w *wait) follows(now time.Duration, leader uint64) {
	w.leader, w.until = fabric.MemberID(leader), min(w.until, now+maxFirstLink)
}

// MayPropose reports whether the initial delay of proposals is over. The delay lasts until the
// leader knows this member's log position, and then briefly until a fabric reaches the leader.
// During the handshake the leader may refuse a proposal that is posted over rafthttp, and that
// proposal would not be resent.
func (e *Engine) MayPropose() bool {
	w := &e.wait
	if !w.known && w.leader != 0 {
		p := e.peer(w.leader)
		w.known = p == nil || p.route != reach.None || p.featuresKnown && !p.features.Proposals
	}
	w.known = w.known || e.now.Mono >= w.until
	return w.known
}

// CaughtUp returns the time by which this member will have processed the input that arrived while
// it was stalled. Proposals made before that time may be lost. The result is 0 if there is no need
// to wait.
func (e *Engine) CaughtUp(now ordered.Instant) time.Duration {
	e.begin(now)
	// There is no need to wait if there are no peers, because no other member can have become the
	// leader.
	if e.arbiter == nil || len(e.peers) == 0 || e.wait.caughtUp <= e.now.Mono {
		return 0
	}
	return e.wait.caughtUp
}

// votesAlone reports whether self is the only voter, in which case there is no other leader to wait
// for.
func votesAlone(m *election.Members, self fabric.MemberID) bool {
	other := func(id fabric.MemberID) bool { return id != self }
	return slices.Contains(m.Voters, self) && !slices.ContainsFunc(m.Voters, other) && !slices.ContainsFunc(m.Outgoing, other)
}
