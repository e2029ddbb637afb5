package engine

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// takeArbiter takes what the arbiter wants done after an input.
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
		e.out.Raft = append(e.out.Raft, ToRaft{out.Inject, true})
	}
	if out.Publish {
		e.broadcast = true
	}
	e.out.ProbeDisk = e.out.ProbeDisk || out.ProbeDisk
	e.arbiterAt = e.arbiter.Deadline()
}

// DiskProbed reports that the probe requested by Output.ProbeDisk has returned.
func (e *Engine) DiskProbed(now ordered.Instant) {
	e.begin(now)
	e.arbiter.DiskProbed(e.now.Mono)
	e.takeArbiter()
}

// SetMembers takes the configuration that raft has applied, and SetMode how far the arbiter is to go.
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

// SetMode switches the arbiter.
func (e *Engine) SetMode(now ordered.Instant, mode election.Mode) {
	e.begin(now)
	e.arbiter.SetMode(e.now.Mono, mode)
	e.takeArbiter()
}

// Position takes the term of this member's raft and the id of its last entry, before raft is started.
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

// Receive takes a message of a peer for raft, and reports whether raft gets it now.
func (e *Engine) Receive(now ordered.Instant, from fabric.MemberID, m *raftpb.Message) (pass bool) {
	e.begin(now)
	if IsAttempt(m) { // Its term says nothing about the sender's raft or disk.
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
	if e.rollback != nil {
		e.noteMessageTerm(from, m)
	}
	if !e.admits(m) { // an old disk may not know who its peers are
		e.out.Discarded = append(e.out.Discarded, m)
		return false
	}
	if e.isTrusted() {
		e.wait.heard(e.now.Mono, m)
	}
	return p == nil || e.receive(from, m) // of who is no peer the arbiter hears nothing: raft's owner may refuse it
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

// wait is when this member's proposals have to wait.
type wait struct {
	// known: the leader knows this member's log, or there is none to wait for; until then
	// proposals wait, but no longer than until.
	known bool
	until time.Duration
	// leader is the leader that knows the log, while no fabric reaches it yet.
	leader fabric.MemberID
	// caughtUp is when this member has heard what happened while it stood still.
	caughtUp time.Duration
}

// maxFirstAppend is how long a process waits at most until it proposes.
const maxFirstAppend = time.Minute

// maxFirstLink is how long it then waits at most for a fabric to the leader.
const maxFirstLink = 500 * time.Millisecond

// A leader whose process stands still, as its machine is moved or short of processors, is
// replaced within SuspectAfter, and knows nothing of it when it goes on. What it takes into
// its log before it hears is lost, and the clients behind that wait for seconds; with raft's own
// elections, which take as long as most such pauses, they wait for the pause alone. The news waits
// at its sockets already: a member that stood still reads that first, and takes what others' clients
// proposed afterwards. If it does not lead any more raft passes it on to who does.
const (
	// stallThreshold is how late an input must be for that: with a leader's beat before
	// it, that is when others may begin to suspect it.
	stallThreshold = SuspectAfter * 2 / 3
	// maxCatchUp bounds how long proposals wait; they do for as long as the pause was.
	maxCatchUp = SuspectAfter
)

func (e *Engine) notePause() {
	if late := e.now.Mono - max(e.arbiterAt, 0); e.arbiter != nil && late >= stallThreshold {
		e.wait.caughtUp = e.now.Mono + min(late, maxCatchUp)
	}
}

// heard is told what arrives for raft, and sent what raft sends. A process whose log the leader does not know
// holds back what it proposes, until it has accepted an append or a snapshot: a proposal that is committed
// before the leader makes the snapshot comes back within that, and not as an entry, and who waits for it waits
// in vain. The first one that etcd makes is the member's own name, and it serves nobody until that is answered:
// members that joined were often ready 7 seconds late, when etcd tried again. Who comes back with a log that has
// been cut since is not waited for, as with rafthttp: its first proposal mostly comes after the snapshot was made.
//
// A leader says with its heartbeats how much of the log it knows to
// be here. If that is nothing an append follows, and else there may be none.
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

// follows records that a leader knows this member's log.
func (w *wait) follows(now time.Duration, leader uint64) {
	w.leader, w.until = fabric.MemberID(leader), min(w.until, now+maxFirstLink)
}

// MayPropose reports whether this process has begun to propose. It waits until the leader knows its
// log, and briefly until a fabric reaches the leader. During the handshake the leader may refuse what
// is posted by rafthttp, and no one would send that proposal again.
func (e *Engine) MayPropose() bool {
	w := &e.wait
	if !w.known && w.leader != 0 {
		p := e.peer(w.leader)
		w.known = p == nil || p.route != None || p.met && !p.features.Proposals
	}
	w.known = w.known || e.now.Mono >= w.until
	return w.known
}

// CaughtUp is when this member will have read what others said while it stood still; what is proposed before may
// be lost. 0: it did not stand still.
func (e *Engine) CaughtUp(now ordered.Instant) time.Duration {
	e.begin(now)
	if e.arbiter == nil || len(e.peers) == 0 || e.wait.caughtUp <= e.now.Mono { // nobody else can lead
		return 0
	}
	return e.wait.caughtUp
}

// votesAlone: there is no other leader whose appends self could accept.
func votesAlone(m *election.Members, self fabric.MemberID) bool {
	other := func(id fabric.MemberID) bool { return id != self }
	return slices.Contains(m.Voters, self) && !slices.ContainsFunc(m.Voters, other) && !slices.ContainsFunc(m.Outgoing, other)
}
