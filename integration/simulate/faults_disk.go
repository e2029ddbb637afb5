package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// This file implements disk rollbacks: a member crashes and restarts with an old copy of its disk,
// with an empty disk, or without its last writes. A rollback can only be detected if a peer
// remembers the lost state. A disk is therefore rolled back only while such a peer is reachable, and
// no new fault begins until the member has queried its peers. A member that exits is replaced.

const (
	// maxRollbacks is the largest number of disk rollbacks that Config.Rollbacks may request.
	maxRollbacks = 16
	// rollbackMargin is the minimum time between the last disk rollback and the end of the fault
	// schedule. The member may have to wait for other faults, and then be replaced.
	rollbackMargin = 20 * time.Second
	// detectionTime is how long new faults are suppressed after a rolled-back member starts.
	detectionTime = 2 * electionTicks * raftTick
	// A rollback waits at most maxRollbackDelay for other faults to end, and checks every rollbackRetry.
	maxRollbackDelay = 10 * time.Second
	rollbackRetry    = 100 * time.Millisecond
	// minRollbackVoters is the size of the smallest cluster that can replace a member which has exited.
	minRollbackVoters = 3
	// maxCopies limits the saved copies of a disk. When it is exceeded, every second copy is
	// dropped.
	maxCopies = 128
	// lastWrites is the maximum number of synced writes that the lost-writes fault discards.
	lastWrites = 8
)

// rollbackKinds are the faults that roll back a disk. They are scheduled by Config.Rollbacks and
// are not part of the regular schedule.
var rollbackKinds = []kind{
	rollbackKind("old-disk", (*member).anyCopy),
	rollbackKind("empty-disk", func(*member, *injection) disk { return disk{} }),
	rollbackKind("lost-writes", (*member).lateCopy),
	{name: "forgotten-writes", members: minRollbackVoters, start: forgottenWrites},
}

// A diskChoice returns the disk with which a member restarts.
type diskChoice func(*member, *injection) disk

func rollbackKind(name string, choose diskChoice) kind {
	return kind{name: name, members: minRollbackVoters, start: func(s *injection) func() { return s.rollBack(choose) }}
}

// rollbacks returns the random disk rollback faults of a seed. They are numbered after the
// failovers.
func (c *cluster) rollbacks(end time.Duration) (faults []Fault) {
	rng := stream(c.cfg.Seed, streamRollbacks)
	for i := range c.cfg.Rollbacks {
		f := Fault{
			Number: maxScheduledFaults + maxFailovers + i,
			Kind:   rollbackKinds[rng.IntN(len(rollbackKinds))].name,
			At:     faultFree,
		}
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

	m.copies = append(m.copies, m.disk.copy())
	if len(m.copies) > maxCopies {
		for i := range maxCopies / 2 {
			m.copies[i] = m.copies[2*i]
		}
		m.copies = slices.Delete(m.copies, maxCopies/2, maxCopies)
	}
}

func (d *disk) copy() disk {
	return disk{hard: d.hard, snapshot: d.snapshot, entries: slices.Clone(d.entries), votes: d.votes, memory: d.memory}
}

func (m *member) anyCopy(s *injection) disk { return m.copies[s.rng.IntN(len(m.copies))] }

func (m *member) lateCopy(s *injection) disk {
	return m.copies[max(0, len(m.copies)-1-s.rng.IntN(lastWrites))]
}

// position returns the term and last log position on the disk.
func (d *disk) position() (s wire.LogPosition) {
	s.Term = d.hard.GetTerm()
	s.LastTerm = d.snapshot.GetMetadata().GetTerm()
	s.LastIndex = d.snapshot.GetMetadata().GetIndex()
	if n := len(d.entries); n > 0 && d.entries[n-1].GetIndex() > s.LastIndex {
		s.LastTerm = d.entries[n-1].GetTerm()
		s.LastIndex = d.entries[n-1].GetIndex()
	}
	return s
}

// lacks reports whether the current log position (is) is behind an earlier one (was) in a way that
// only a disk rollback explains. Either its term is lower, or it lacks entries that the leader of
// the same term wrote.
func lacks(is, was wire.LogPosition) bool {
	lacksEntries := is.Term == was.Term && was.LastTerm == was.Term && is.Before(was)
	return is.Term < was.Term || lacksEntries
}

// A rollback describes the latest rollback of a member's disk.
type rollback struct {
	witnesses  []*node // the processes that had seen the lost state when the member restarted
	reportedBy map[*member]bool
	stoppedBy  *member // the leader whose heartbeat made the member exit, or nil
	caughtUp   bool
	committed  position // the last committed entry that the member had
}

// rollBack crashes a member and later restarts it with the disk that choose returns.
func (s *injection) rollBack(choose diskChoice) func() {
	m := s.leaderOrAnyone()
	if m == nil || len(m.copies) == 0 {
		return nil
	}
	if conf := m.node.conf; !isVoter(conf, uint64(m.id)) || len(conf.GetVoters()) < minRollbackVoters {
		return nil
	}
	s.crash(m)

	// If a second member is down, the cluster may need the vote of the first.
	if other := s.anyone(); other != nil && s.rng.IntN(3) == 0 {
		s.c.net.After(s.For+rand64(s.rng, 3*time.Second), s.crash(other))
	}
	return func() { s.restartRolledBack(m, choose) }
}

// restartRolledBack restarts m. The disk is rolled back only if a running peer can detect that.
func (s *injection) restartRolledBack(m *member, choose diskChoice) {
	c := s.c
	if m.removed || !m.dead {
		return
	}

	possible := c.canRollBack(m)
	if !possible && c.net.Now() < s.At+s.For+maxRollbackDelay {
		c.net.After(rollbackRetry, func() { s.restartRolledBack(m, choose) })
		return
	}

	old := choose(m, s)
	if witnesses := c.witnesses(m, old.position()); possible && len(witnesses) > 0 {
		s.rollBackTo(m, &old, witnesses)
	}

	c.report.Restarts++
	m.start()
}

// rollBackTo gives m, which is about to start, the disk old.
func (s *injection) rollBackTo(m *member, old *disk, witnesses []*node) {
	c := s.c
	c.trace("%s is rolled back from %v to %v", m.id, m.disk.position(), old.position())
	c.report.Rollbacks++
	c.faultsPausedUntil = max(c.faultsPausedUntil, c.net.Now()+detectionTime)

	m.rollback = &rollback{witnesses: witnesses, reportedBy: map[*member]bool{}, committed: c.lastCommittedOn(&m.disk)}
	m.restoreDisk(old)
	c.checks.votes.rolledBack(m)
	c.checks.disks.rolledBack(m)
}

// restoreDisk replaces the contents of the member's disk with those of old.
func (m *member) restoreDisk(old *disk) {
	m.lost = append(m.lost, m.disk.copy())

	m.disk.hard = old.hard
	m.disk.snapshot = old.snapshot
	m.disk.entries = slices.Clone(old.entries)
	m.disk.votes = old.votes
	m.disk.memory = old.memory
	m.copies = []disk{m.disk.copy()}
}

// exitRolledBack ends the process, as etcd-dv does at a heartbeat that would make raft panic. An operator
// then removes the member and adds a new one.
func (n *node) exitRolledBack() {
	c := n.c
	m := n.m
	c.trace("%s exits", m.id)
	c.report.RollbackExits++
	m.stop(true)

	c.net.After(detectionTime, func() {
		r := c.newReplacement(m)
		r.begin(change(raftpb.ConfChangeRemoveNode, m), change(raftpb.ConfChangeAddNode, r.fresh))
	})
}

// canRollBack reports whether the peers of m can respond to it, and have got over earlier rollbacks.
func (c *cluster) canRollBack(m *member) bool {
	if c.disturbed() || c.net.Now() < c.faultsPausedUntil {
		return false
	}

	return !slices.ContainsFunc(c.members, func(o *member) bool {
		needsView := o != m && (o.lost != nil || !o.dead) && !o.inView()
		behind := o.rollback != nil && !o.rollback.caughtUp
		return !o.removed && (behind || needsView)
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
	v, in := o.ViewChange().View()
	return in && v.Config.Epoch == 1+m.node.state.confs
}

// witnesses returns the running peers that have seen m at a later log position than the given one.
func (c *cluster) witnesses(m *member, is wire.LogPosition) (nodes []*node) {
	for _, o := range c.members {
		if o != m && o.running() && lacks(is, o.node.heardOf[m.id]) {
			nodes = append(nodes, o.node)
		}
	}
	return nodes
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
	ok, err := s.Parse(row.Sections)
	if ok && err == nil && lacks(n.heardOf[row.Owner], s.Position) {
		n.heardOf[row.Owner] = s.Position
	}
}
