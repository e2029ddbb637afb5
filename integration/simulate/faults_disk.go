package simulate

import (
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// This file implements disk rollbacks: a member crashes and restarts with an old copy of its disk,
// with an empty disk, or without its last writes. A rollback can only be detected if a peer
// remembers the lost state. The member therefore restarts only when such a peer is reachable, and
// no new fault begins until the member has queried its peers.

const (
	// maxRollbacks is the largest number of disk rollbacks that Config.Rollbacks may request.
	maxRollbacks = 16
	// rollbackMargin is the minimum time between the last disk rollback and the end of the fault
	// schedule. Recovery may wait ten election timeouts after a leadership transfer.
	rollbackMargin = 20 * time.Second
	// recoveryGrace is how long new faults are suppressed after a rolled-back member starts.
	recoveryGrace = 2 * electionTicks * raftTick
	// maxCopies limits the saved copies of a disk. When it is exceeded, every second copy is
	// dropped.
	maxCopies = 128
	// lastWrites is the maximum number of synced writes that the lost-writes fault discards.
	lastWrites = 8
)

// rollbackKinds are the faults that roll back a disk. They are scheduled by Config.Rollbacks and
// are not part of the regular schedule.
var rollbackKinds = []kind{
	{"old-disk", 2, func(s *injection) func() { return s.rollBack((*member).anyCopy) }},
	{"empty-disk", 2, func(s *injection) func() { return s.rollBack(func(*member, *injection) disk { return disk{} }) }},
	{"lost-writes", 2, func(s *injection) func() { return s.rollBack((*member).lateCopy) }},
}

// rollbacks returns the random disk rollback faults of a seed. They are numbered after the
// failovers.
func (c *cluster) rollbacks(end time.Duration) (faults []Fault) {
	rng := stream(c.cfg.Seed, streamRollbacks)
	for i := range c.cfg.Rollbacks {
		f := Fault{Number: maxScheduledFaults + maxFailovers + i, Kind: rollbackKinds[rng.IntN(len(rollbackKinds))].name, At: faultFree}
		if end > faultFree+rollbackMargin {
			f.At += rand64(rng, end-faultFree-rollbackMargin)
		}
		f.For = rand64(rng, 2*time.Second) + 1
		faults = append(faults, f)
	}
	return faults
}

// saveDiskCopy saves the current state of the disk, so that a later fault can roll the disk back to
// it.
func (m *member) saveDiskCopy() {
	if m.c.cfg.Rollbacks == 0 {
		return
	}
	if m.copies = append(m.copies, m.disk.copy()); len(m.copies) > maxCopies {
		for i := range maxCopies / 2 {
			m.copies[i] = m.copies[2*i]
		}
		m.copies = slices.Delete(m.copies, maxCopies/2, maxCopies)
	}
}

func (d *disk) copy() disk {
	return disk{hard: d.hard, snapshot: d.snapshot, entries: slices.Clone(d.entries), votes: d.votes, memory: d.memory, terms: d.terms, heard: d.heard}
}

func (m *member) anyCopy(s *injection) disk { return m.copies[s.rng.IntN(len(m.copies))] }

func (m *member) lateCopy(s *injection) disk {
	return m.copies[max(0, len(m.copies)-1-s.rng.IntN(lastWrites))]
}

// position returns the term and last log position on the disk.
func (d *disk) position() (s wire.LogPosition) {
	s.Term = d.hard.GetTerm()
	s.LastTerm, s.LastIndex = d.snapshot.GetMetadata().GetTerm(), d.snapshot.GetMetadata().GetIndex()
	if n := len(d.entries); n > 0 && d.entries[n-1].GetIndex() > s.LastIndex {
		s.LastTerm, s.LastIndex = d.entries[n-1].GetTerm(), d.entries[n-1].GetIndex()
	}
	return s
}

// lacks reports whether the current log position (is) is behind an earlier one (was) in a way that
// only a disk rollback explains. Either its term is lower, or it lacks entries that the leader of
// the same term wrote.
func lacks(is, was wire.LogPosition) bool {
	return is.Term < was.Term || is.Term == was.Term && was.LastTerm == was.Term && is.Before(was)
}

// A rollback describes a member whose disk was rolled back, until the member has recovered.
type rollback struct {
	previous      wire.LogPosition // upper bound of the log position before the disk was rolled back
	current       wire.LogPosition // log position after the disk was rolled back
	at            time.Duration
	transferredAt time.Duration // time of the last leadership transfer made to recover the member; zero if none
}

// rollBack crashes a member and later restarts it with the disk that choose returns.
func (s *injection) rollBack(choose func(*member, *injection) disk) func() {
	m := s.leaderOrAnyone()
	// While a member with a rolled-back disk is down, the peers that remember its lost state must
	// stay alive, so no other disk may be rolled back.
	awaited := func(o *member) bool { return !o.removed && o.dead && o.rollback != nil }
	if m == nil || m.rollback != nil || !isVoter(m.node.conf, uint64(m.id)) || slices.ContainsFunc(s.c.members, awaited) {
		return nil
	}
	s.crash(m)
	// sometimes crash a second member
	if other := s.anyone(); other != nil && s.c.size() > 2 && s.rng.IntN(2) == 0 {
		if end := s.crash(other); end != nil {
			s.c.net.After(s.For+rand64(s.rng, 3*time.Second), end)
		}
	}
	return func() { s.restartRolledBack(m, choose, 0) }
}

// restartRolledBack restarts m. The disk is rolled back only if a running peer can detect the
// rollback.
func (s *injection) restartRolledBack(m *member, choose func(*member, *injection) disk, tries int) {
	const again, enough = 100 * time.Millisecond, 100
	switch {
	case m.removed || !m.dead:
		return
	case m.rollback != nil && (!s.c.isRemembered(m) || s.c.disturbed()) && tries < 2*enough, s.c.unsafeToRollBack(m) && tries < enough:
		// Delay the restart until a running peer can detect the disk rollback and no other fault is
		// active. If waiting does not suffice, suppress new faults.
		if m.rollback != nil && (len(m.reportedBy) == 0 || tries >= enough) {
			s.c.faultsPausedUntil = s.c.net.Now() + recoveryGrace
		}
		s.c.net.After(again, func() { s.restartRolledBack(m, choose, tries+1) })
		return
	}
	s.c.report.Restarts++
	s.c.faultsPausedUntil = s.c.net.Now() + recoveryGrace
	if d := choose(m, s); m.rollback == nil && tries < enough && s.c.canDetect(m, d.position()) {
		s.c.recordRollback(m, d.position())
		m.lost = append(m.lost, m.disk.copy())
		m.disk.hard, m.disk.snapshot, m.disk.entries, m.disk.votes = d.hard, d.snapshot, slices.Clone(d.entries), d.votes
		m.disk.memory, m.disk.terms, m.disk.heard = d.memory, d.terms, d.heard
		m.copies = append(m.copies[:0], m.disk.copy())
		s.c.checks.votes.spoken[m] = d.position().Term
		s.c.report.Rollbacks++
	}
	m.start()
	s.c.checks.disks.restarted(m)
	if m.rollback != nil && s.rng.IntN(3) == 0 { // crash again, whether or not recovery has finished
		s.c.net.After(rand64(s.rng, recoveryGrace/2), func() {
			if !m.dead && m.paused == 0 {
				s.c.trace("%s crashes again", m.id)
				m.kill()
				s.c.net.After(rand64(s.rng, recoveryGrace/2), func() { s.restartRolledBack(m, choose, 0) })
			}
		})
	}
}

// crashable returns the members of ms that a scheduled fault may crash. A member that is still
// recovering from a disk rollback is crashed only by the fault that rolled its disk back.
func crashable(ms []*member) []*member {
	return slices.DeleteFunc(slices.Clone(ms), func(m *member) bool { return m == nil || m.dead || m.rollback != nil })
}

// unsafeToRollBack reports whether rolling back the disk of m now could lose data permanently. That
// is the case if a fault may prevent peers from responding to m, or if another member is rolled
// back or outside the membership view.
func (c *cluster) unsafeToRollBack(m *member) bool {
	return c.disturbed() || slices.ContainsFunc(c.members, func(o *member) bool {
		return o != m && !o.removed && (o.rollback != nil || (o.lost != nil || !o.dead) && !o.inView())
	})
}

// disturbed reports whether an active fault may prevent a running member from responding.
func (c *cluster) disturbed() bool {
	for kind, n := range c.ongoing {
		if n > 0 && kind != "crash" && kind != "crash-leader" {
			return true
		}
	}
	return false
}

// inView reports whether the member belongs to a membership view that reflects the newest raft
// configuration. Until then it may have no vote on the next view. Without ordered delivery, inView
// is always true.
func (m *member) inView() bool {
	if !m.node.options.Ordered {
		return true
	}
	o := m.node.eng.Endpoint()
	if o == nil {
		return false
	}
	v, in := o.Barrier().View()
	return in && v.Config.Epoch == 1+m.node.state.confs
}

// canDetect reports whether a running peer has seen m at a later log position than the given one.
func (c *cluster) canDetect(m *member, is wire.LogPosition) bool {
	return slices.ContainsFunc(c.members, func(o *member) bool {
		return o != m && !o.dead && o.paused == 0 && lacks(is, o.node.heardOf[m.id])
	})
}

// recordRollback informs the checkers that m restarts with its log rolled back to the given
// position.
func (c *cluster) recordRollback(m *member, has wire.LogPosition) {
	m.rollback = &rollback{previous: m.disk.position(), current: has, at: c.net.Now()}
	c.trace("%s is rolled back from %v to %v", m.id, m.rollback.previous, has)
	if known := max(c.knownTerm(m), has.Term); known < m.rollback.previous.Term {
		c.trace("no peer knows that the rolled-back member campaigned after term %d", known)
		m.rollback.previous.Term = known
		c.checks.votes.neverCampaigned(m, known)
	}
}

// knownTerm returns the highest term of m for which evidence may remain outside its own disk: the
// terms of its peers, and the terms of m that they remember. In later terms m campaigned without
// receiving votes, because a voter persists its vote before sending it.
func (c *cluster) knownTerm(m *member) uint64 {
	term := m.disk.position().LastTerm
	for _, o := range c.members {
		if o == m {
			continue
		}
		if term = max(term, o.disk.position().Term, o.disk.terms[m.id]); !o.dead {
			term = max(term, o.node.terms[m.id])
		}
	}
	return term
}

// isRemembered reports whether a running peer knows that the disk of m was rolled back and that m
// has not yet recovered.
func (c *cluster) isRemembered(m *member) bool {
	return c.canDetect(m, m.rollback.current) || slices.ContainsFunc(c.members, func(o *member) bool { return o != m && !o.dead && m.reportedBy[o] })
}

// wasLastWitness reports whether the removed member was the only one that could detect the rollback
// of m's disk. For a member that is down, only its persisted state is considered.
func (c *cluster) wasLastWitness(removed, m *member) bool {
	knew := func(o *member) bool {
		return m.reportedBy[o] || lacks(m.rollback.current, o.disk.heard[m.id]) ||
			(o == removed || !o.dead) && o.node != nil && lacks(m.rollback.current, o.node.heardOf[m.id])
	}
	return knew(removed) && !slices.ContainsFunc(c.members, func(o *member) bool { return o != m && !o.removed && knew(o) })
}

// holds reports whether an entry is on the member's disk, or was there before the disk was rolled
// back.
func (m *member) holds(index, term uint64) bool {
	return m.disk.holds(index, term) || slices.ContainsFunc(m.lost, func(d disk) bool { return d.holds(index, term) })
}

// heard records the log position that a peer reports in its row.
func (n *node) heard(row *fabric.Row) {
	if n.c.cfg.Rollbacks == 0 {
		return
	}
	var s wire.RollbackSection
	if ok, err := s.Parse(row.Sections); ok && err == nil && lacks(n.heardOf[row.Owner], s.Position) {
		n.heardOf[row.Owner], n.terms[row.Owner] = s.Position, max(n.terms[row.Owner], s.Position.Term)
	}
}

// everHeard returns the highest peer positions that this incarnation has seen or earlier
// incarnations have persisted.
func (n *node) everHeard() map[fabric.MemberID]wire.LogPosition {
	all := maps.Clone(n.heardOf)
	for id, s := range n.m.disk.heard {
		if lacks(all[id], s) {
			all[id] = s
		}
	}
	return all
}
