package engine

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

// peerHistory holds the log positions of a peer's incarnations. It is kept when the peer is
// removed, and is saved across restarts of this member.
type peerHistory struct {
	// incarnation, position and fenceTerm describe the peer's newest incarnation. fenceTerm is
	// nonzero while the peer's disk is rolled back. See loss.fenceTerm.
	incarnation uint64
	position    wire.LogPosition
	fenceTerm   uint64
	// past and pastFenceTerm are the highest values that position and fenceTerm had before the peer's
	// latest restart.
	past          wire.LogPosition
	pastFenceTerm uint64

	// section is from the peer's latest row, without its answers.
	section    wire.RollbackSection
	reported   uint64 // last incarnation for which RollbackDetected was emitted
	rolledBack bool   // RollbackRecovered has not been emitted for that incarnation yet
	reportedAt time.Duration
	answerAt   time.Duration // when the peer's query was last answered
}

// newer returns the later of two positions, comparing first the terms and then the last entries.
func newer(a, b wire.LogPosition) wire.LogPosition {
	if b.Term > a.Term || (b.Term == a.Term && a.Before(b)) {
		return b
	}
	return a
}

// setIncarnation starts a new record if the peer has restarted.
func (h *peerHistory) setIncarnation(incarnation uint64) {
	if incarnation == h.incarnation {
		return
	}

	*h = peerHistory{
		incarnation:   incarnation,
		past:          newer(h.past, h.position),
		pastFenceTerm: max(h.pastFenceTerm, h.fenceTerm),
		reported:      h.reported,
	}
}

// isRollback reports whether a member that was at position past and restarts at position start has
// lost state.
func isRollback(past, start wire.LogPosition) bool {
	if start.Term != past.Term {
		return start.Term < past.Term
	}

	// Only entries of the current term count. A member in term 6 whose log ends with an uncommitted
	// entry of term 5 may have that entry truncated by the new leader, which is no rollback.
	return past.LastTerm == past.Term && start.Before(past)
}

// checkStart sets fenceTerm if the peer has restarted from a rolled-back disk. This member, whose
// term is known, remembers the result, because the peer may exit before it learns of it.
func (h *peerHistory) checkStart(start wire.LogPosition, known uint64) {
	// A rollback that was detected at an earlier restart stays in effect until the peer has stored an
	// entry of a term above the fence term that was set then. Comparing positions would miss it: a peer
	// that has forgotten its vote in term 6 may learn that term from a heartbeat and exit again. It then
	// starts in term 6, as expected, but is free to vote in it a second time.
	unrecovered := h.pastFenceTerm != 0 && start.LastTerm <= h.pastFenceTerm
	if unrecovered || isRollback(h.past, start) {
		h.fenceTerm = max(known, h.past.Term, h.pastFenceTerm)
	}
}

// restarted forgets a peer's position if it came from a higher incarnation, which may have been an
// impostor. Any other position is kept, or one forged dial would hide a rollback.
func (r *Rollback) restarted(p *peer) {
	h := r.histories.of(p.id)
	if h.incarnation > p.incarnation {
		h.position = wire.LogPosition{}
		h.fenceTerm = 0
	}
}

// notePeerTerm updates a peer's position from one of its messages, in case its row was lost.
func (r *Rollback) notePeerTerm(from fabric.MemberID, m *raftpb.Message) {
	if !r.enabled {
		return
	}
	p := r.peers.get(from)
	if p == nil || from != sender(m) || !wire.ShowsTerm(m) {
		return
	}

	// Ignore an implausibly high term, because the cluster would never pass it, and the peer would
	// count as rolled back at every start.
	if m.GetTerm() >= r.position.Term+election.MaxTermLift {
		return
	}

	// Until a restarted peer has published its starting position, the message would be attributed to
	// its previous incarnation. With Config.Fallback, no message of a stock peer comes this way.
	h := r.histories.of(from)
	current := h.incarnation != 0 && h.incarnation == p.incarnation
	neverPublishes := lacksDetection(p) && !r.cfg.Fallback
	if !current && !neverPublishes {
		return
	}
	h.position.Term = max(h.position.Term, m.GetTerm())
}

// row reads the section of a peer's row, and reports whether there was one to read.
func (r *Rollback) row(p *peer, row *fabric.Row) (updated bool, err error) {
	if !r.enabled || !p.reader.IsNewest(row) {
		return false, nil
	}
	s := &r.received
	if ok, err := s.Parse(row.Sections); !ok {
		return false, err
	}

	h := r.histories.of(p.id)
	h.setIncarnation(row.Incarnation)
	r.takeAnswer(p, s)

	newQuery := s.Querying && !h.section.Querying
	switch {
	case !s.Querying || s.RolledBack:
		// The peer has combined the answers that it got, so it knows best.
		h.fenceTerm = s.FenceTerm
	case newQuery:
		r.checkPeer(p, s.Start)
	}

	// A peer can recover in the term of its fence, and would then count as rolled back at each restart in that term.
	if recovered := s.RolledBack && s.FenceTerm == 0; recovered {
		h.pastFenceTerm = 0
	}

	// After a power cut, this member would otherwise report the rollback again, and the peer would withhold its vote.
	if h.section.FenceTerm != 0 && s.FenceTerm == 0 {
		r.saveNow()
	}

	// Repeat the answer, in case it was lost, but not for every row. Two querying members would
	// otherwise answer each other at network speed.
	repeatDue := r.now >= h.answerAt+r.cfg.RaftTimeout/(2*repeatsPerTimeout)
	if newQuery || (s.Querying && repeatDue) {
		h.answerAt = r.now
		r.outbox.sendRow(p)
	}

	if s.RolledBack {
		r.reportPeer(p, s.Previous, s.Start)
	}
	if h.rolledBack && h.fenceTerm == 0 {
		h.rolledBack = false
		r.emit(RollbackEvent{Kind: RollbackRecovered, Member: p.id, Took: r.now - h.reportedAt})
	}

	// A message with a later term may have overtaken the row.
	s.Position.Term = max(s.Position.Term, h.position.Term)
	changed := h.position != s.Position || h.section.FenceTerm != s.FenceTerm
	if changed && r.nextSave == 0 {
		r.nextSave = max(r.now+r.cfg.RaftTimeout, r.lastSave+saveEvery)
	}

	h.position = s.Position
	h.section = *s

	// The next row overwrites the arrays.
	h.section.Answers = nil
	h.section.Configuration.Voters = nil
	return true, nil
}

// checkPeer determines whether a peer that has started at position start was rolled back.
func (r *Rollback) checkPeer(p *peer, start wire.LogPosition) {
	h := r.histories.of(p.id)
	h.checkStart(start, r.position.Term)
	if h.fenceTerm == 0 {
		return
	}

	// Save at once, because no other member may know that the peer's disk was rolled back.
	r.saveNow()

	// The peer may exit before it announces the rollback itself.
	r.reportPeer(p, h.past, start)
}

// reportPeer emits RollbackDetected for a peer, once per incarnation.
func (r *Rollback) reportPeer(p *peer, had, has wire.LogPosition) {
	h := r.histories.of(p.id)
	if h.reported == h.incarnation {
		return
	}

	h.reported = h.incarnation
	h.reportedAt = r.now
	h.rolledBack = true
	r.emit(RollbackEvent{Kind: RollbackDetected, Member: p.id, Previous: had, Current: has})
}
