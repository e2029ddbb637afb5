package engine

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// peerHistory holds the log positions of a peer's incarnations. It is kept when the peer is
// removed, and is saved across restarts of this member.
type peerHistory struct {
	// incarnation, position and termBound describe the peer's newest process. termBound is nonzero
	// while the peer's disk is rolled back. The peer recovers only under a leader of a higher term.
	incarnation uint64
	position    wire.LogPosition
	termBound   uint64
	// past and pastBound are the highest values that position and termBound had before the peer's
	// latest restart.
	past      wire.LogPosition
	pastBound uint64

	// the latest state for disk rollback detection that the peer published, without its answers to
	// other members
	section      wire.RollbackSection
	reported     uint64 // last incarnation for which RollbackDetected was emitted
	rolledBack   bool   // RollbackRecovered has not been emitted for that incarnation yet
	reportedAt   time.Duration
	answerAt     time.Duration // when the peer's query was last answered
	reportedStay uint64        // last incarnation for which RollbackNoSuccessor was emitted
	// cooldownUntil is the earliest time for another leadership transfer for this peer, which might
	// be rolled back repeatedly.
	cooldownUntil time.Duration
}

// newer returns the later of two positions, comparing first the terms and then the last entries.
func newer(a, b wire.LogPosition) wire.LogPosition {
	if b.Term > a.Term || b.Term == a.Term && a.Before(b) {
		return b
	}
	return a
}

// setIncarnation starts a new record if the peer has restarted.
func (r *peerHistory) setIncarnation(incarnation uint64) {
	if incarnation != r.incarnation {
		*r = peerHistory{incarnation: incarnation, past: newer(r.past, r.position), pastBound: max(r.pastBound, r.termBound), reported: r.reported, reportedStay: r.reportedStay, cooldownUntil: r.cooldownUntil}
	}
}

// isRollback reports whether a member that was at position past and restarts at position start has
// lost state. Last entries are compared only within one term, because a new leader may have
// truncated entries of earlier terms.
func isRollback(past, start wire.LogPosition) bool {
	return start.Term < past.Term || start.Term == past.Term && past.LastTerm == past.Term && start.Before(past)
}

// checkStart sets termBound if the peer has restarted from a rolled-back disk. This member
// remembers the result, because the peer may exit before it learns of it. A rollback that was
// detected at an earlier restart stays in effect until the peer has stored an entry of a term above
// the termBound set at that time.
func (r *peerHistory) checkStart(start wire.LogPosition, known uint64) {
	if isRollback(r.past, start) || r.pastBound != 0 && start.LastTerm <= r.pastBound {
		r.termBound = max(known, r.past.Term, r.pastBound)
	}
}

// noteMessageTerm updates a peer's position from one of its messages, in case the peer's state
// update was lost.
func (e *Engine) noteMessageTerm(from fabric.MemberID, m *raftpb.Message) {
	p := e.peer(from)
	if p == nil || uint64(from) != m.GetFrom() || !wire.ShowsTerm(m) {
		return
	}
	// Ignore an implausibly high term, because no leadership transfer could advance the cluster
	// past it.
	if m.GetTerm() >= e.rollback.position.Term+election.MaxTermLift {
		return
	}
	r := p.history
	if !p.isStock() && (r.incarnation == 0 || r.incarnation != p.incarnation) {
		// Ignore the message. The restarted peer has not published its starting log position yet,
		// and the message must not be attributed to its previous process.
		return
	}
	s := &r.position
	if s.Term = max(s.Term, m.GetTerm()); p.isStock() && m.GetType() == raftpb.MsgAppResp && !m.GetReject() && m.GetTerm() == e.rollback.leads {
		s.LastTerm, s.LastIndex = m.GetTerm(), m.GetIndex() // The peer has this leader's log up to this index.
	}
}

// rowRollback processes the log positions that a peer has published for the detection of
// rolled-back disks.
func (e *Engine) rowRollback(p *peer, row *fabric.Row) error {
	if !p.reader.IsNewest(row) {
		return nil
	}
	d, r, s := e.rollback, p.history, &e.rollback.received
	if ok, err := s.Parse(row.Sections); !ok {
		return err
	}
	r.setIncarnation(row.Incarnation)
	for i := range s.Answers {
		if a := &s.Answers[i]; a.Member == e.cfg.Self && a.Incarnation == e.cfg.Incarnation && p.answer == nil {
			e.takeAnswer(p, a, s.Position, s.Epoch)
		}
	}
	switch {
	case !s.Querying || s.RolledBack:
		r.termBound = s.FenceTerm
	case !r.section.Querying:
		// Save at once, because no other member may know that the peer's disk was rolled back.
		if r.checkStart(s.Start, d.position.Term); r.termBound != 0 {
			d.saveAt = e.now.Mono + 1
			if !e.cfg.Recover { // The peer may exit before it announces its disk rollback itself.
				e.reportRollback(p, r.past, s.Start)
			}
		}
	}
	if s.Querying && (!r.section.Querying || e.now.Mono >= r.answerAt+e.cfg.ElectionTimeout/(2*repeatsPerTimeout)) {
		r.answerAt = e.now.Mono
		e.rows.promptOn(p.route, p.id)
	}
	if s.RolledBack {
		e.reportRollback(p, s.Previous, s.Start)
	}
	if r.rolledBack && r.termBound == 0 {
		r.rolledBack = false
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackRecovered, Member: p.id, Took: e.now.Mono - r.reportedAt})
	}
	s.Position.Term = max(s.Position.Term, r.position.Term)
	if (r.position != s.Position || r.section.FenceTerm != s.FenceTerm) && d.saveAt == 0 {
		d.saveAt = max(e.now.Mono+e.cfg.ElectionTimeout, d.savedAt+saveEvery)
	}
	r.position, r.section = s.Position, *s
	r.section.Answers = nil
	e.updateRollback()
	e.handOver(p)
	return nil
}

// reportRollback emits RollbackDetected for a peer, once per incarnation.
func (e *Engine) reportRollback(p *peer, had, has wire.LogPosition) {
	if r := p.history; r.reported != r.incarnation {
		r.reported, r.reportedAt, r.rolledBack = r.incarnation, e.now.Mono, true
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackDetected, Member: p.id, Previous: had, Current: has})
	}
}

// rollbackSectionLen returns the number of bytes to reserve in this member's published state for
// the section that detects disk rollbacks. With 32 members not all sections may fit, so space is
// reserved only during a query or a recovery.
func (e *Engine) rollbackSectionLen() int {
	if d := e.rollback; d != nil && (d.own.Querying || d.own.RolledBack || len(d.own.Answers) > 0) {
		return d.own.Len()
	}
	return 0
}

// buildRollbackSection prepares the state that this member publishes for the detection of
// rolled-back disks, including the answers to its peers' queries.
func (e *Engine) buildRollbackSection() {
	d := e.rollback
	if d == nil {
		return
	}
	d.own = wire.RollbackSection{Querying: e.isQuerying(), Start: d.start, Position: d.position, Epoch: e.epoch, Answers: d.own.Answers[:0]}
	switch {
	case d.rolledBack && !d.querying:
		d.own.RolledBack, d.own.Previous, d.own.FenceTerm = true, d.previous, d.termBound
	case e.now.Mono < d.announceUntil:
		d.own.RolledBack, d.own.Previous = true, d.previous
	}
	for _, p := range e.peers {
		if r := p.history; r.section.Querying && (r.termBound == 0 || !d.unverified) {
			d.own.Answers = append(d.own.Answers, wire.RollbackAnswer{Member: p.id, Incarnation: r.incarnation, Previous: r.past, FenceTerm: r.termBound})
		}
	}
}

// noteLeader records that term has a leader. A change of leader may have been a transfer on behalf
// of the peers whose disks are rolled back, so it suppresses further transfers for those peers for
// a while.
func (e *Engine) noteLeader(term uint64) {
	d := e.rollback
	if term <= d.led {
		return
	}
	for _, p := range e.peers {
		if r := p.history; d.led != 0 && r.section.FenceTerm != 0 {
			r.cooldownUntil = e.now.Mono + cooldownTimeouts*e.cfg.ElectionTimeout
		}
	}
	d.led = term
}

// observeStockLeader processes a message from a leader that runs stock etcd and so cannot answer
// the startup query about a disk rollback. The leader's first message counts as its answer, and the
// commit index of its heartbeats shows how much this member had acknowledged. If this process has
// already heard from an earlier leader, the new one must have been elected after the restart.
// observeStockLeader must be called before noteLeader.
func (e *Engine) observeStockLeader(m *raftpb.Message) {
	d, p := e.rollback, e.peer(fabric.MemberID(m.GetFrom()))
	if p == nil || !p.isStock() || m.GetTerm() < d.position.Term {
		return
	}
	if p.answer == nil {
		p.answer = &answer{}
		if d.led == 0 || d.led >= m.GetTerm() {
			d.termBound = max(d.termBound, m.GetTerm())
		}
	}
	if m.GetType() == raftpb.MsgHeartbeat {
		d.vouched = accepted{p.id, m.GetTerm(), m.GetCommit()}
		if m.GetCommit() > d.position.LastIndex {
			e.markRolledBack(wire.LogPosition{Term: m.GetTerm(), LastIndex: m.GetCommit()})
		}
	}
}

// reportNoHandover emits RollbackNoHandover if this member needs a leadership transfer and the
// sender of the heartbeat m will not make one. That is the case if the sender runs stock etcd, or
// if a leader with Config.Recover would have transferred by now.
func (e *Engine) reportNoHandover(m *raftpb.Message) {
	d, p := e.rollback, e.peer(fabric.MemberID(m.GetFrom()))
	if !e.cfg.Recover || p == nil || !p.isStock() && e.now.Mono < d.began+2*cooldownTimeouts*e.cfg.ElectionTimeout {
		return
	}
	if d.rolledBack && !d.querying && m.GetTerm() >= d.position.Term && m.GetTerm() <= d.termBound && d.reportedTerm != m.GetTerm() {
		d.reportedTerm = m.GetTerm()
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackNoHandover, Member: e.cfg.Self, Other: p.id})
	}
}

// handOver starts a leadership transfer if this member is the leader and the given peer, whose disk
// was rolled back, needs a new leader to recover.
func (e *Engine) handOver(back *peer) {
	d, r := e.rollback, back.history
	if !e.cfg.Recover || d.leads == 0 || d.leads != d.position.Term || !e.isTrusted() || r.section.FenceTerm < d.leads || e.now.Mono < r.cooldownUntil || e.isQuarantined(back.id) {
		return
	}
	next, has := e.successor(d.leads)
	switch {
	case next != 0 && has >= d.commit:
		r.cooldownUntil = e.now.Mono + cooldownTimeouts*e.cfg.ElectionTimeout
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackHandover, Member: back.id, Other: next})
		e.out.Raft = append(e.out.Raft, ToRaft{&raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: new(uint64(next)), To: new(uint64(e.cfg.Self))}, false})
	case r.reportedStay != r.incarnation && e.now.Mono >= r.reportedAt+e.cfg.ElectionTimeout:
		r.reportedStay = r.incarnation
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackNoSuccessor, Member: back.id, Other: next, Lacks: d.commit - min(has, d.commit)})
	}
}

// successor returns the voter that has the most entries from the leader of term, and its last
// index. It skips voters that are unreachable, querying or rolled back, and returns 0 if none
// remains.
func (e *Engine) successor(term uint64) (next fabric.MemberID, has uint64) {
	for _, id := range e.otherVoters() {
		p := e.peer(id)
		if p == nil || p.route == reach.None || p.history.termBound != 0 || p.history.section.Querying || e.arbiter != nil && !e.arbiter.Hears(id) {
			continue
		}
		if s := p.history.position; s.LastTerm == term && s.LastIndex > has {
			next, has = id, s.LastIndex
		}
	}
	return next, has
}

// observeUnknownLeader handles a heartbeat from a leader that joined after the state to which this
// member's disk was rolled back. That leader receives no state updates from this member and cannot
// learn of the rollback, so this member asks it to transfer leadership to a voter that both know.
func (e *Engine) observeUnknownLeader(m *raftpb.Message) {
	d, leader := e.rollback, fabric.MemberID(m.GetFrom())
	if !e.cfg.Recover || !d.rolledBack || d.querying || e.now.Mono < d.transferAt || e.peer(leader) != nil {
		return
	}
	if next, _ := e.successor(m.GetTerm()); next != 0 {
		d.transferAt = e.now.Mono + cooldownTimeouts*e.cfg.ElectionTimeout
		ask := &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: new(uint64(next)), To: m.From, Term: m.Term}
		e.actions = append(e.actions, Action{Frame: &Frame{To: leader, By: UnknownPeer, M: ask}})
	}
}

// toSuccessor returns a copy of the MsgTimeoutNow m that is extended with information about
// rolled-back peers.
//
// Such a peer may have forgotten campaigns in terms that no other member reached, and recovers only
// under a leader above those terms. The copy therefore carries the highest term bound as its term,
// so that the successor campaigns for the term after it. The context, which raft ignores, holds the
// leader's real term and the IDs of the rolled-back peers, which the successor may not know about.
func (e *Engine) toSuccessor(m *raftpb.Message) *raftpb.Message {
	term, ids := m.GetTerm(), binary.LittleEndian.AppendUint64(nil, m.GetTerm())
	for _, p := range e.peers {
		if bar := p.history.section.FenceTerm; bar != 0 {
			term, ids = max(term, bar), binary.LittleEndian.AppendUint64(ids, uint64(p.id))
		}
	}
	return &raftpb.Message{Type: m.Type, From: m.From, To: m.To, Term: new(min(term, m.GetTerm()+election.MaxTermLift-1)), Context: ids}
}

// acceptHandover reports whether the MsgTimeoutNow m comes from the leader of a current term. If
// so, it suppresses further leadership transfers for a while for the rolled-back peers that m
// lists.
func (e *Engine) acceptHandover(m *raftpb.Message) bool {
	if len(m.Context) < 8 {
		return true
	}
	if binary.LittleEndian.Uint64(m.Context) < e.rollback.position.Term {
		return false
	}
	for ids := m.Context[8:]; len(ids) >= 8; ids = ids[8:] {
		if p := e.peer(fabric.MemberID(binary.LittleEndian.Uint64(ids))); p != nil {
			p.history.cooldownUntil = e.now.Mono + cooldownTimeouts*e.cfg.ElectionTimeout
		}
	}
	return true
}

// Absent records that no process answers at a peer's URL, so that the startup check for a disk
// rollback does not wait for that peer.
func (e *Engine) Absent(now ordered.Instant, id fabric.MemberID) {
	e.begin(now)
	if p := e.peer(id); p != nil {
		p.absent = true
		e.updateRollback()
	}
}

// saveEvery is the minimum interval between saves of the peer positions, except when a disk
// rollback is detected.
const saveEvery = 10 * time.Second

var (
	errPositions = errors.New("the saved log positions of peers are corrupt: wrong format or checksum")
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

const (
	positionsMagic = "dvpeers1"
	historyLen     = 80
)

// PeerPositions encodes the log positions of all known peers for stable storage. It returns nil if
// there is nothing to save.
//
// The encoding consists of positionsMagic, one record per peer, and a checksum. A record holds the
// peer's ID, its newest incarnation, the position and term bound of that incarnation, and the
// highest position and term bound of the earlier ones.
func (e *Engine) PeerPositions() []byte {
	if e.rollback == nil || len(e.peers)+len(e.former) == 0 {
		return nil
	}
	le, b := binary.LittleEndian, []byte(positionsMagic)
	add := func(id fabric.MemberID, r *peerHistory) {
		s, p := &r.position, &r.past
		for _, v := range [...]uint64{uint64(id), r.incarnation, s.Term, s.LastTerm, s.LastIndex, r.termBound, p.Term, p.LastTerm, p.LastIndex, r.pastBound} {
			b = le.AppendUint64(b, v)
		}
	}
	for _, p := range e.peers {
		add(p.id, p.history)
	}
	for _, f := range e.former {
		add(f.id, f.history)
	}
	return le.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// RestorePeerPositions loads the result of PeerPositions from an earlier process. It must be called
// before peers are added.
func (e *Engine) RestorePeerPositions(saved []byte) error {
	le, end := binary.LittleEndian, len(saved)-crc32.Size
	if end < len(positionsMagic) || string(saved[:len(positionsMagic)]) != positionsMagic || (end-len(positionsMagic))%historyLen != 0 ||
		le.Uint32(saved[end:]) != crc32.Checksum(saved[:end], castagnoli) {
		return errPositions
	}
	for b := saved[len(positionsMagic):end]; len(b) > 0; b = b[historyLen:] {
		var v [historyLen / 8]uint64
		for i := range v {
			v[i] = le.Uint64(b[8*i:])
		}
		r := &peerHistory{incarnation: v[1], position: wire.LogPosition{Term: v[2], LastTerm: v[3], LastIndex: v[4]}, termBound: v[5], pastBound: v[9]}
		r.past = wire.LogPosition{Term: v[6], LastTerm: v[7], LastIndex: v[8]}
		e.former = append(e.former, formerPeer{id: fabric.MemberID(v[0]), authenticated: new(incarnations), history: r})
	}
	return nil
}
