package ordered

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// In a durable group, each member orders a report whenever it has synced more entries. A report names
// a position in the current view. The zero position instead means that the member is catching up, and
// that the others need not wait for it. An entry is committed when
//
//  1. all members of the view have reported,
//  2. all that are not catching up have synced the entry, and
//  3. those form a majority of the voters.
//
// See docs/decisions/0030-history-and-durable-groups.md for why a committed entry is never lost.

// commits is the part of a service that decides which entries are committed. It describes the current
// view, except where noted.
type commits struct {
	reports  map[fabric.MemberID]position
	reported bool     // whether the local member has sent a report
	sent     position // its latest report

	// upTo is the last committed position that the local instance has seen, in any view.
	upTo position
	// epoch is that of the latest configuration under which this process has seen a commit.
	epoch uint64

	// own lists the local instance's messages that have a position and are not committed. pending and
	// pendingBytes also count those that have no position yet.
	own          []ownEntry
	pending      int
	pendingBytes int

	// delayedSince is when the write with the number delayedWrite fell behind a majority, or never.
	delayedSince time.Duration
	delayedWrite uint64
}

type ownEntry struct {
	at   position
	size int
	ack  acknowledgement
}

// An acknowledgement is the success of a message of the local member.
type acknowledgement struct {
	frame ownFrame
	safe  bool
}

// install prepares for a new view.
func (c *commits) install(stayed bool) {
	if !stayed {
		*c = commits{epoch: c.epoch, delayedSince: c.delayedSince, delayedWrite: c.delayedWrite}
	}
	c.reports = map[fabric.MemberID]position{}
	c.reported = false
	c.sent = position{}
}

// acknowledge reports the success of the local member's message e, which was just delivered. In a
// durable group, that waits until the message is committed.
func (s *service) acknowledge(e *Event) {
	ack := acknowledgement{frame: ownFrame{generation: e.From.Generation, seq: e.Seq}, safe: e.Safe}
	if s.log == nil {
		s.out.acknowledged = append(s.out.acknowledged, ack)
		return
	}
	s.commits.own = append(s.commits.own, ownEntry{at: s.state.last.at, size: len(e.Body), ack: ack})
}

// checkPending returns ErrWindowFull if the local member has a full window of uncommitted messages.
// Receivers cannot refuse such messages, because the reports that commit them come after them.
func (s *service) checkPending() error {
	c := &s.commits
	if c.pending >= s.endpoint.Config().Window || c.pendingBytes >= s.endpoint.Config().WindowBytes {
		return fmt.Errorf("%w: %d messages (%d bytes) are not yet on the disks of all members",
			ErrWindowFull, c.pending, c.pendingBytes)
	}
	return nil
}

// isSyncing reports whether a member has reported a position in this view.
func (c *commits) isSyncing(id fabric.MemberID) bool { return !c.reports[id].isZero() }

// sendReport orders a report, if there is anything new to report.
func (s *service) sendReport() {
	if s.log == nil || s.checkCurrent() != nil {
		return // A joiner's announcement serves as its report.
	}

	c := &s.commits
	var at position
	if !s.backlog.active() {
		at = s.log.stable()
		if at.view != s.view.Number || at == c.sent {
			return
		}
	} else if c.reported {
		return
	}

	// A member that is catching up must at least have received what is committed without it. The cut
	// could otherwise lack a committed entry if only such members stayed in the view.
	class := fabric.ClassAgreed
	for _, m := range s.view.Members {
		if !c.isSyncing(m.Member) {
			class = fabric.ClassSafe
		}
	}

	if _, sent := s.orderAs(class, control{kind: kindReport, at: at}); sent {
		c.reported = true
		c.sent = at
	}
}

// applyReport records a member's report, and commits what it allows.
func (s *service) applyReport(from fabric.MemberID, at position) {
	// A cut can have gaps, so that a position in a report means another entry here than at its sender.
	// The next view commits what remains of this one.
	if s.view != s.endpoint.View() {
		return
	}

	c := &s.commits
	c.reports[from] = at
	if len(c.reports) < len(s.view.Members) || !s.view.Config.Majority(c.isSyncing) {
		return
	}

	upTo := s.state.last.at
	for id, synced := range c.reports {
		if c.isSyncing(id) {
			upTo = earliest(upTo, synced)
		}
	}
	c.upTo = latest(c.upTo, upTo)
	c.epoch = s.view.Config.Epoch

	n := 0
	for ; n < len(c.own) && !c.upTo.before(c.own[n].at); n++ {
		s.out.acknowledged = append(s.out.acknowledged, c.own[n].ack)
		c.pending--
		c.pendingBytes -= c.own[n].size
	}
	c.own = slices.Delete(c.own, 0, n)
}

// runLog starts the next write, and passes committed entries to the application as far as its queue
// has space.
func (s *service) runLog() {
	l := s.log
	l.commit(s.commits.upTo)

	for queue := s.queue.all; !queue.full && l.canRelease(); {
		e := l.next()
		s.emit(&e)
		queue.add(&e, 1)
	}

	if c := l.snapshotDue(); c != nil {
		s.emit(&Event{callback: c})
	}

	l.write()
	s.checkDisk()

	overfull := l.isOverfull()
	if overfull && !l.wasOverfull {
		s.warn("a snapshot is taking so long that the log has outgrown its memory, so this member admits no " +
			"messages until it is written; check Snapshot and the disk, or raise MaxHistory")
	}
	l.wasOverfull = overfull
}

// logWritten processes the outcome of serviceOutput.logWrite.
func (s *service) logWritten(now endpoint.Instant, err error) {
	s.now = now
	if err != nil {
		s.fail(fmt.Errorf("write the log: %w; free space or replace the disk, and restart the member", err))
		return
	}
	s.log.writeDone()
}

// logSnapshotWritten takes ownership of a snapshot that the log has asked for.
func (s *service) logSnapshotWritten(now endpoint.Instant, taken snapshot, err error) {
	s.now = now
	if err != nil {
		s.fail(fmt.Errorf("write a snapshot, without which the log cannot be trimmed: %w", err))
		return
	}
	s.log.snapshotTaken(taken)
}

// checkDisk withdraws the local member from the view while one write keeps it behind a majority for
// longer than StallAfter. If all disks are equally slow, no member that has caught up withdraws.
func (s *service) checkDisk() {
	c := &s.commits
	l := s.log
	if c.delayedWrite != l.writes {
		c.delayedWrite = l.writes
		c.delayedSince = never
	}

	if c.delayedSince == never && s.lagsBehindMajority() {
		c.delayedSince = s.now.Mono
	}

	stalled := c.delayedSince != never && s.now.Mono-c.delayedSince >= s.endpoint.Config().StallAfter
	if stalled && !s.endpoint.Withdrawn() {
		s.warn("a write to the log has taken %v longer than those of the others, "+
			"so this member leaves the view until the write completes; check its disk", s.endpoint.Config().StallAfter)
	}
	s.endpoint.SetWithdrawn(stalled)
}

// lagsBehindMajority reports whether a majority of the voters has synced what the local member is still
// writing.
func (s *service) lagsBehindMajority() bool {
	if s.log.writing == nil || s.checkCurrent() != nil {
		return false
	}

	reports := s.commits.reports
	return s.view.Config.Majority(func(id fabric.MemberID) bool { return s.log.synced.before(reports[id]) })
}

// checkDurableConfig returns an error unless a durable group can change to cfg. Every majority of the
// new voters must include a member that has the committed entries. As in Raft, that holds if one voter
// changes at a time, and only after a commit with the current voters (Ongaro, "Consensus: Bridging
// Theory and Practice", 2014, section 4.1).
func (s *service) checkDurableConfig(cfg barrier.Config) error {
	current := s.endpoint.Barrier().Config()
	if cfg.Epoch <= current.Epoch {
		return nil // The call has no effect.
	}
	if s.commits.epoch != current.Epoch {
		return fmt.Errorf("%w: this member has not seen a commit with the voters %v yet; retry",
			barrier.ErrWedged, current.Voters)
	}

	changes := 0
	for _, id := range slices.Concat(current.Voters, cfg.Voters) {
		if slices.Contains(current.Voters, id) != slices.Contains(cfg.Voters, id) {
			changes++
		}
	}
	if cfg.Epoch != current.Epoch+1 || changes > 1 || len(cfg.Outgoing) > 0 {
		return fmt.Errorf("%w: a durable group changes one voter at a time: "+
			"use the epoch %d, no Outgoing, and the voters %v with one added or removed",
			barrier.ErrConfig, current.Epoch+1, current.Voters)
	}
	return nil
}
