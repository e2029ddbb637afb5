package engine

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// peerHistory is what is known of a member's processes. It outlives the peer, and this process.
type peerHistory struct {
	// Of the newest process: its incarnation, how far it has come, and its bar while it is not mended.
	incarnation uint64
	position    wire.LogPosition
	termBound   uint64
	// Of those before it: the greatest spot and bar.
	past      wire.LogPosition
	pastBound uint64

	section      wire.RollbackSection // but for the answers
	reported     uint64               // the incarnation that was said to have less,
	rolledBack   bool                 // and not to be mended yet
	reportedAt   time.Duration
	answerAt     time.Duration // when it was answered last
	reportedStay uint64        // the incarnation for which it was said that this member leads on
	// cooldownUntil: no leader hands over for its sake before. It may come back again and again.
	cooldownUntil time.Duration
}

// newer is the greater spot: the greater term, then the greater last entry.
func newer(a, b wire.LogPosition) wire.LogPosition {
	if b.Term > a.Term || b.Term == a.Term && a.Before(b) {
		return b
	}
	return a
}

// setIncarnation: there is another process.
func (r *peerHistory) setIncarnation(incarnation uint64) {
	if incarnation != r.incarnation {
		*r = peerHistory{incarnation: incarnation, past: newer(r.past, r.position), pastBound: max(r.pastBound, r.termBound), reported: r.reported, reportedStay: r.reportedStay, cooldownUntil: r.cooldownUntil}
	}
}

// isRollback reports whether a member that starts has less than it had. Last entries count only within one term: a new leader may
// have cut those of earlier ones.
func isRollback(past, start wire.LogPosition) bool {
	return start.Term < past.Term || start.Term == past.Term && past.LastTerm == past.Term && start.Before(past)
}

// checkStart finds out whether a process that asks has less than those before it had, and keeps that in mind: it may end before it
// knows. Who was not mended is so only when it has an entry of a later leader.
func (r *peerHistory) checkStart(start wire.LogPosition, known uint64) {
	if isRollback(r.past, start) || r.pastBound != 0 && start.LastTerm <= r.pastBound {
		r.termBound = max(known, r.past.Term, r.pastBound)
	}
}

// noteMessageTerm takes the term of a peer's message: its row may have been lost.
func (e *Engine) noteMessageTerm(from fabric.MemberID, m *raftpb.Message) {
	p := e.peer(from)
	if p == nil || uint64(from) != m.GetFrom() || !wire.ShowsTerm(m) {
		return
	}
	if m.GetTerm() >= e.rollback.position.Term+election.MaxTermLift { // no handover would get beyond it
		return
	}
	r := p.history
	if !p.isStock() && (r.incarnation == 0 || r.incarnation != p.incarnation) {
		return // of a process whose first row has not come, and not of the one before it
	}
	s := &r.position
	if s.Term = max(s.Term, m.GetTerm()); p.isStock() && m.GetType() == raftpb.MsgAppResp && !m.GetReject() && m.GetTerm() == e.rollback.leads {
		s.LastTerm, s.LastIndex = m.GetTerm(), m.GetIndex() // so much of this leader's log
	}
}

// rowRollback takes a peer's section.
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
		if r.checkStart(s.Start, d.position.Term); r.termBound != 0 { // this member may be the only one that knows, and may end
			d.saveAt = e.now.Mono + 1
			if !e.cfg.Recover { // the peer may exit before it says so itself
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

// reportRollback names a rolled-back peer, once for each of its processes.
func (e *Engine) reportRollback(p *peer, had, has wire.LogPosition) {
	if r := p.history; r.reported != r.incarnation {
		r.reported, r.reportedAt, r.rolledBack = r.incarnation, e.now.Mono, true
		e.out.Rollbacks = append(e.out.Rollbacks, RollbackEvent{Kind: RollbackDetected, Member: p.id, Previous: had, Current: has})
	}
}

// rollbackSectionLen is what has to be left for this member's section in its row. Only while somebody waits for it do others give
// way: with 32 members there may be no room for all.
func (e *Engine) rollbackSectionLen() int {
	if d := e.rollback; d != nil && (d.own.Querying || d.own.RolledBack || len(d.own.Answers) > 0) {
		return d.own.Len()
	}
	return 0
}

// buildRollbackSection says what this member's section has but for the answers, of which there are as many as there is room for.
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

// noteLeader: somebody leads a term. While a member is not mended that may be for its sake, and then it is
// enough for a while.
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

// observeStockLeader takes what a leader says that cannot remember, before noteLeader. Its first message counts as its answer, and its
// heartbeats tell how much it believes to be here. Who follows a leader that was heard since the start was elected since.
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

// reportNoHandover reports the sender of a heartbeat if this member waits for it to hand over and it will not: it is stock etcd, or
// it has let pass the time in which a leader that recovers members would have done so.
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

// handOver has this member's raft hand over, if it leads, and a peer has just said that it waits for another leader.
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

// successor is the whole voter that has most of the log of a term's leader, and how much; 0: there is none.
func (e *Engine) successor(term uint64) (next fabric.MemberID, has uint64) {
	for _, id := range e.otherVoters() {
		p := e.peer(id)
		if p == nil || p.route == None || p.history.termBound != 0 || p.history.section.Querying || e.arbiter != nil && !e.arbiter.Hears(id) {
			continue
		}
		if s := p.history.position; s.LastTerm == term && s.LastIndex > has {
			next, has = id, s.LastIndex
		}
	}
	return next, has
}

// observeUnknownLeader takes a heartbeat. A disk may be from before its sender joined: then that leader gets no rows of this member, and
// knows of nothing. So this member asks it to hand over to somebody that both know.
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

// toSuccessor returns a leader's word to campaign with what the successor has to know of members that wait for it.
//
// One may have forgotten campaigns in terms that nobody else ever was in, and only a leader above those mends it: raft takes the
// term of this message, and campaigns for the next. Its context, which raft ignores, has the leader's own term, and their ids, as
// the successor may not have heard them.
func (e *Engine) toSuccessor(m *raftpb.Message) *raftpb.Message {
	term, ids := m.GetTerm(), binary.LittleEndian.AppendUint64(nil, m.GetTerm())
	for _, p := range e.peers {
		if bar := p.history.section.FenceTerm; bar != 0 {
			term, ids = max(term, bar), binary.LittleEndian.AppendUint64(ids, uint64(p.id))
		}
	}
	return &raftpb.Message{Type: m.Type, From: m.From, To: m.To, Term: new(min(term, m.GetTerm()+election.MaxTermLift-1)), Context: ids}
}

// acceptHandover takes that word, unless its term is over: for the members that it names there has been a handover.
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

// Absent: nobody answers under a peer's URL. Its process is not there, and need not be waited for.
func (e *Engine) Absent(now ordered.Instant, id fabric.MemberID) {
	e.begin(now)
	if p := e.peer(id); p != nil {
		p.absent = true
		e.updateRollback()
	}
}

// saveEvery is how often what is known of others is saved at most, unless one has come back with less.
const saveEvery = 10 * time.Second

var (
	errPositions = errors.New("this is not what a member has saved of others")
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

const (
	positionsMagic = "dvpeers1"
	historyLen     = 80
)

// PeerPositions is what this member knows of others' processes, for stable storage; nil: nothing.
//
// After memoryMagic there are for each of them: its id, its newest incarnation, that one's spot and bar, the spot and bar of
// those before. A checksum follows.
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

// RestorePeerPositions takes what an earlier process has saved. It is called before peers are added.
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
