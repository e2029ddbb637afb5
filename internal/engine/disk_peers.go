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

// remembered is what is known of a member's processes. It outlives the peer, and this process.
type remembered struct {
	// Of the newest process: its incarnation, how far it has come, and its bar while it is not mended.
	incarnation uint64
	spot        wire.LogPosition
	bar         uint64
	// Of those before it: the greatest spot and bar.
	past wire.LogPosition
	owes uint64

	said     wire.RollbackSection // but for the answers
	toldOf   uint64               // the incarnation that was said to have less,
	back     bool                 // and not to be mended yet
	backAt   time.Duration
	answerAt time.Duration // when it was answered last
	staysAt  uint64        // the incarnation for which it was said that this member leads on
	// calmUntil: no leader hands over for its sake before. It may come back again and again.
	calmUntil time.Duration
}

// newer is the greater spot: the greater term, then the greater last entry.
func newer(a, b wire.LogPosition) wire.LogPosition {
	if b.Term > a.Term || b.Term == a.Term && a.Before(b) {
		return b
	}
	return a
}

// begins: there is another process.
func (r *remembered) begins(incarnation uint64) {
	if incarnation != r.incarnation {
		*r = remembered{incarnation: incarnation, past: newer(r.past, r.spot), owes: max(r.owes, r.bar), toldOf: r.toldOf, staysAt: r.staysAt, calmUntil: r.calmUntil}
	}
}

// lost reports whether a member that starts has less than it had. Last entries count only within one term: a new leader may
// have cut those of earlier ones.
func lost(past, start wire.LogPosition) bool {
	return start.Term < past.Term || start.Term == past.Term && past.LastTerm == past.Term && start.Before(past)
}

// judge finds out whether a process that asks has less than those before it had, and keeps that in mind: it may end before it
// knows. Who was not mended is so only when it has an entry of a later leader.
func (r *remembered) judge(start wire.LogPosition, known uint64) {
	if lost(r.past, start) || r.owes != 0 && start.LastTerm <= r.owes {
		r.bar = max(known, r.past.Term, r.owes)
	}
}

// heardOf takes the term of a peer's message: its row may have been lost.
func (e *Engine) heardOf(from fabric.MemberID, m *raftpb.Message) {
	p := e.peer(from)
	if p == nil || uint64(from) != m.GetFrom() || !wire.ShowsTerm(m) {
		return
	}
	if m.GetTerm() >= e.disk.spot.Term+election.MaxTermLift { // no handover would get beyond it
		return
	}
	r := p.remembered
	if !p.isStock() && (r.incarnation == 0 || r.incarnation != p.incarnation) {
		return // of a process whose first row has not come, and not of the one before it
	}
	s := &r.spot
	if s.Term = max(s.Term, m.GetTerm()); p.isStock() && m.GetType() == raftpb.MsgAppResp && !m.GetReject() && m.GetTerm() == e.disk.leads {
		s.LastTerm, s.LastIndex = m.GetTerm(), m.GetIndex() // so much of this leader's log
	}
}

// rowMemory takes a peer's section.
func (e *Engine) rowMemory(p *peer, row *fabric.Row) error {
	if !p.reader.IsNewest(row) {
		return nil
	}
	d, r, s := e.disk, p.remembered, &e.disk.heard
	if ok, err := s.Parse(row.Sections); !ok {
		return err
	}
	r.begins(row.Incarnation)
	for i := range s.Answers {
		if a := &s.Answers[i]; a.Member == e.cfg.Self && a.Incarnation == e.cfg.Incarnation && p.answer == nil {
			e.takeAnswer(p, a, s.Position, s.Epoch)
		}
	}
	switch {
	case !s.Querying || s.RolledBack:
		r.bar = s.FenceTerm
	case !r.said.Querying:
		if r.judge(s.Start, d.spot.Term); r.bar != 0 { // this member may be the only one that knows, and may end
			d.saveAt = e.now.Mono + 1
			if !e.cfg.Recover { // the peer may exit before it says so itself
				e.reportRollback(p, r.past, s.Start)
			}
		}
	}
	if s.Querying && (!r.said.Querying || e.now.Mono >= r.answerAt+e.cfg.ElectionTimeout/(2*repeats)) {
		r.answerAt = e.now.Mono
		e.rows.promptOn(p.route, p.id)
	}
	if s.RolledBack {
		e.reportRollback(p, s.Previous, s.Start)
	}
	if r.back && r.bar == 0 {
		r.back = false
		e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskMended, Member: p.id, Took: e.now.Mono - r.backAt})
	}
	s.Position.Term = max(s.Position.Term, r.spot.Term)
	if (r.spot != s.Position || r.said.FenceTerm != s.FenceTerm) && d.saveAt == 0 {
		d.saveAt = max(e.now.Mono+e.cfg.ElectionTimeout, d.savedAt+saveEvery)
	}
	r.spot, r.said = s.Position, *s
	r.said.Answers = nil
	e.judge()
	e.handOver(p)
	return nil
}

// reportRollback names a rolled-back peer, once for each of its processes.
func (e *Engine) reportRollback(p *peer, had, has wire.LogPosition) {
	if r := p.remembered; r.toldOf != r.incarnation {
		r.toldOf, r.backAt, r.back = r.incarnation, e.now.Mono, true
		e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskWentBack, Member: p.id, Had: had, Has: has})
	}
}

// memoryLen is what has to be left for this member's section in its row. Only while somebody waits for it do others give
// way: with 32 members there may be no room for all.
func (e *Engine) memoryLen() int {
	if d := e.disk; d != nil && (d.says.Querying || d.says.RolledBack || len(d.says.Answers) > 0) {
		return d.says.Len()
	}
	return 0
}

// sayMemory says what this member's section has but for the answers, of which there are as many as there is room for.
func (e *Engine) sayMemory() {
	d := e.disk
	if d == nil {
		return
	}
	d.says = wire.RollbackSection{Querying: e.asks(), Start: d.start, Position: d.spot, Epoch: e.epoch, Answers: d.says.Answers[:0]}
	switch {
	case d.back && !d.asking:
		d.says.RolledBack, d.says.Previous, d.says.FenceTerm = true, d.had, d.bar
	case e.now.Mono < d.mendedUntil:
		d.says.RolledBack, d.says.Previous = true, d.had
	}
	for _, p := range e.peers {
		if r := p.remembered; r.said.Querying && (r.bar == 0 || !d.unverified) {
			d.says.Answers = append(d.says.Answers, wire.RollbackAnswer{Member: p.id, Incarnation: r.incarnation, Previous: r.past, FenceTerm: r.bar})
		}
	}
}

// noteLeader: somebody leads a term. While a member is not mended that may be for its sake, and then it is
// enough for a while.
func (e *Engine) noteLeader(term uint64) {
	d := e.disk
	if term <= d.led {
		return
	}
	for _, p := range e.peers {
		if r := p.remembered; d.led != 0 && r.said.FenceTerm != 0 {
			r.calmUntil = e.now.Mono + calmTimeouts*e.cfg.ElectionTimeout
		}
	}
	d.led = term
}

// hearStock takes what a leader says that cannot remember, before noteLeader. Its first message counts as its answer, and its
// heartbeats tell how much it believes to be here. Who follows a leader that was heard since the start was elected since.
func (e *Engine) hearStock(m *raftpb.Message) {
	d, p := e.disk, e.peer(fabric.MemberID(m.GetFrom()))
	if p == nil || !p.isStock() || m.GetTerm() < d.spot.Term {
		return
	}
	if p.answer == nil {
		p.answer = &answer{}
		if d.led == 0 || d.led >= m.GetTerm() {
			d.bar = max(d.bar, m.GetTerm())
		}
	}
	if m.GetType() == raftpb.MsgHeartbeat {
		d.vouched = accepted{p.id, m.GetTerm(), m.GetCommit()}
		if m.GetCommit() > d.spot.LastIndex {
			e.wentBack(wire.LogPosition{Term: m.GetTerm(), LastIndex: m.GetCommit()})
		}
	}
}

// reportNoHandover reports the sender of a heartbeat if this member waits for it to hand over and it will not: it is stock etcd, or
// it has let pass the time in which a leader that recovers members would have done so.
func (e *Engine) reportNoHandover(m *raftpb.Message) {
	d, p := e.disk, e.peer(fabric.MemberID(m.GetFrom()))
	if !e.cfg.Recover || p == nil || !p.isStock() && e.now.Mono < d.began+2*calmTimeouts*e.cfg.ElectionTimeout {
		return
	}
	if d.back && !d.asking && m.GetTerm() >= d.spot.Term && m.GetTerm() <= d.bar && d.stock != m.GetTerm() {
		d.stock = m.GetTerm()
		e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskStock, Member: e.cfg.Self, Other: p.id})
	}
}

// handOver has this member's raft hand over, if it leads, and a peer has just said that it waits for another leader.
func (e *Engine) handOver(back *peer) {
	d, r := e.disk, back.remembered
	if !e.cfg.Recover || d.leads == 0 || d.leads != d.spot.Term || !e.isWhole() || r.said.FenceTerm < d.leads || e.now.Mono < r.calmUntil || e.isHeld(back.id) {
		return
	}
	next, has := e.successor(d.leads)
	switch {
	case next != 0 && has >= d.commit:
		r.calmUntil = e.now.Mono + calmTimeouts*e.cfg.ElectionTimeout
		e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskHandover, Member: back.id, Other: next})
		e.out.Raft = append(e.out.Raft, ToRaft{&raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: new(uint64(next)), To: new(uint64(e.cfg.Self))}, false})
	case r.staysAt != r.incarnation && e.now.Mono >= r.backAt+e.cfg.ElectionTimeout:
		r.staysAt = r.incarnation
		e.out.Disks = append(e.out.Disks, DiskEvent{Kind: DiskStays, Member: back.id, Other: next, Lacks: d.commit - min(has, d.commit)})
	}
}

// successor is the whole voter that has most of the log of a term's leader, and how much; 0: there is none.
func (e *Engine) successor(term uint64) (next fabric.MemberID, has uint64) {
	for _, id := range e.otherVoters() {
		p := e.peer(id)
		if p == nil || p.route == None || p.remembered.bar != 0 || p.remembered.said.Querying || e.arbiter != nil && !e.arbiter.Hears(id) {
			continue
		}
		if s := p.remembered.spot; s.LastTerm == term && s.LastIndex > has {
			next, has = id, s.LastIndex
		}
	}
	return next, has
}

// hearStranger takes a heartbeat. A disk may be from before its sender joined: then that leader gets no rows of this member, and
// knows of nothing. So this member asks it to hand over to somebody that both know.
func (e *Engine) hearStranger(m *raftpb.Message) {
	d, leader := e.disk, fabric.MemberID(m.GetFrom())
	if !e.cfg.Recover || !d.back || d.asking || e.now.Mono < d.askAt || e.peer(leader) != nil {
		return
	}
	if next, _ := e.successor(m.GetTerm()); next != 0 {
		d.askAt = e.now.Mono + calmTimeouts*e.cfg.ElectionTimeout
		ask := &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: new(uint64(next)), To: m.From, Term: m.Term}
		e.actions = append(e.actions, Action{Frame: &Frame{To: leader, By: ByNobody, M: ask}})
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
		if bar := p.remembered.said.FenceTerm; bar != 0 {
			term, ids = max(term, bar), binary.LittleEndian.AppendUint64(ids, uint64(p.id))
		}
	}
	return &raftpb.Message{Type: m.Type, From: m.From, To: m.To, Term: new(min(term, m.GetTerm()+election.MaxTermLift-1)), Context: ids}
}

// succeeds takes that word, unless its term is over: for the members that it names there has been a handover.
func (e *Engine) succeeds(m *raftpb.Message) bool {
	if len(m.Context) < 8 {
		return true
	}
	if binary.LittleEndian.Uint64(m.Context) < e.disk.spot.Term {
		return false
	}
	for ids := m.Context[8:]; len(ids) >= 8; ids = ids[8:] {
		if p := e.peer(fabric.MemberID(binary.LittleEndian.Uint64(ids))); p != nil {
			p.remembered.calmUntil = e.now.Mono + calmTimeouts*e.cfg.ElectionTimeout
		}
	}
	return true
}

// Absent: nobody answers under a peer's URL. Its process is not there, and need not be waited for.
func (e *Engine) Absent(now ordered.Instant, id fabric.MemberID) {
	e.begin(now)
	if p := e.peer(id); p != nil {
		p.absent = true
		e.judge()
	}
}

// saveEvery is how often what is known of others is saved at most, unless one has come back with less.
const saveEvery = 10 * time.Second

var (
	errMemory  = errors.New("this is not what a member has saved of others")
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

const (
	memoryMagic   = "dvpeers1"
	rememberedLen = 80
)

// Memory is what this member knows of others' processes, for stable storage; nil: nothing.
//
// After memoryMagic there are for each of them: its id, its newest incarnation, that one's spot and bar, the spot and bar of
// those before. A checksum follows.
func (e *Engine) Memory() []byte {
	if e.disk == nil || len(e.peers)+len(e.former) == 0 {
		return nil
	}
	le, b := binary.LittleEndian, []byte(memoryMagic)
	add := func(id fabric.MemberID, r *remembered) {
		s, p := &r.spot, &r.past
		for _, v := range [...]uint64{uint64(id), r.incarnation, s.Term, s.LastTerm, s.LastIndex, r.bar, p.Term, p.LastTerm, p.LastIndex, r.owes} {
			b = le.AppendUint64(b, v)
		}
	}
	for _, p := range e.peers {
		add(p.id, p.remembered)
	}
	for _, f := range e.former {
		add(f.id, f.remembered)
	}
	return le.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// Recall takes what an earlier process has saved. It is called before peers are added.
func (e *Engine) Recall(saved []byte) error {
	le, end := binary.LittleEndian, len(saved)-crc32.Size
	if end < len(memoryMagic) || string(saved[:len(memoryMagic)]) != memoryMagic || (end-len(memoryMagic))%rememberedLen != 0 ||
		le.Uint32(saved[end:]) != crc32.Checksum(saved[:end], castagnoli) {
		return errMemory
	}
	for b := saved[len(memoryMagic):end]; len(b) > 0; b = b[rememberedLen:] {
		var v [rememberedLen / 8]uint64
		for i := range v {
			v[i] = le.Uint64(b[8*i:])
		}
		r := &remembered{incarnation: v[1], spot: wire.LogPosition{Term: v[2], LastTerm: v[3], LastIndex: v[4]}, bar: v[5], owes: v[9]}
		r.past = wire.LogPosition{Term: v[6], LastTerm: v[7], LastIndex: v[8]}
		e.former = append(e.former, formerPeer{id: fabric.MemberID(v[0]), shown: new(incarnations), remembered: r})
	}
	return nil
}
