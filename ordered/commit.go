package ordered

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// In a durable group, each member sends a report whenever it has synced more entries. A report names
// a position in the current view. The zero position instead means that the member is catching up, and
// that the others need not wait for it. An entry is committed when
//
//  1. all members of the view have reported,
//  2. all that are not catching up have synced the entry, and
//  3. those form a majority of the voters.
//
// Reports are ordered until every member of the view has reported a position. From then on a commit needs all
// members, so the order of the reports does not matter, and they are sent directly, as packets. Ordering them
// would make every member publish its row once for each report. A member whose commit is overdue asks all others for
// the reports that it lacks, and suspects a silent member of which nobody has a newer report.
//
// See docs/design/order.md#durable-groups for why a committed entry is never lost.

// commits is the part of a service that decides which entries are committed. It describes the current
// view, except where noted.
type commits struct {
	*local
	router  *router
	roster  *roster
	backlog *backlog
	log     *durableLog // nil unless the group is durable

	installedAt time.Duration

	reports  map[fabric.MemberID]position // the latest ordered report of each member
	direct   map[fabric.MemberID]position // the latest direct one
	reported bool                         // whether the local member has sent a report
	sent     position                     // its latest report
	sentAt   time.Duration                // when it has last sent a direct report to the members that it waits for

	// waitingSince is when the local member began to wait for its next commit, and inquiredAt when it last asked for
	// missing reports. heardAt is when each member's latest direct report arrived.
	waitingSince time.Duration
	inquiredAt   time.Duration
	heardAt      map[fabric.MemberID]time.Duration

	// upTo is the last committed position that the local instance has seen, in any view.
	upTo position
	// config is the latest configuration under which this process has seen a commit.
	config viewchange.Config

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

// install prepares for a new view.
func (c *commits) install(stayed bool) {
	if !stayed {
		c.upTo = position{}
		c.own = nil
		c.pending = 0
		c.pendingBytes = 0
	}
	c.installedAt = c.now.Mono
	c.reports = map[fabric.MemberID]position{}
	c.direct = map[fabric.MemberID]position{}
	c.reported = false
	c.sent = position{}
	c.heardAt = map[fabric.MemberID]time.Duration{}
}

// countSent counts a message that the local member has sent. The body of a large message is nil.
func (c *commits) countSent(body []byte) {
	if c.log != nil {
		c.pending++
		c.pendingBytes += len(body)
	}
}

// acknowledge reports the success of the local member's message e, which was just delivered. In a
// durable group, that waits until the message is committed.
func (c *commits) acknowledge(e *event) {
	ack := acknowledgement{frame: ownFrame{generation: e.From.Generation, seq: e.Seq}, safe: e.Safe}
	if c.log == nil {
		c.out.acknowledged = append(c.out.acknowledged, ack)
		return
	}
	c.own = append(c.own, ownEntry{at: c.last.at, size: len(e.Body), ack: ack})
}

// checkPending returns ErrBusy if the local member has a full window of uncommitted messages.
// Receivers cannot refuse such messages, because the reports that commit them come after them.
func (c *commits) checkPending() error {
	if c.pending >= c.endpoint.Config().Window || c.pendingBytes >= c.endpoint.Config().WindowBytes {
		return fmt.Errorf("%w: %d messages (%d bytes) are not yet on the disks of all members",
			ErrBusy, c.pending, c.pendingBytes)
	}
	return nil
}

// isSyncing reports whether a member has reported a position in this view.
func (c *commits) isSyncing(id fabric.MemberID) bool { return !c.reports[id].isZero() }

// allSyncing reports whether all members of the view have reported a position. This then holds until the view ends.
func (c *commits) allSyncing() bool {
	return !slices.ContainsFunc(c.view.Members, func(m viewchange.Instance) bool { return !c.isSyncing(m.Member) })
}

// syncedBy returns the latest position that a member has reported in either way.
func (c *commits) syncedBy(id fabric.MemberID) position { return latest(c.reports[id], c.direct[id]) }

// sendReport sends a report, if there is anything new to report.
func (c *commits) sendReport() {
	if c.log == nil || c.roster.checkCurrent() != nil {
		return // A joiner's announcement serves as its report.
	}

	var at position
	if !c.backlog.active() {
		at = c.log.stable()
		if at.view != c.view.Number || at == c.sent {
			return
		}
	} else if c.reported {
		return
	}

	if c.allSyncing() {
		c.sent = at
		c.sentAt = c.now.Mono
		for _, m := range c.view.Members {
			if m != c.self {
				c.sendDirect(packetReport, m)
			}
		}
		return
	}

	// A member that is catching up must at least have received what is committed without it. The cut
	// could otherwise lack a committed entry if only such members stayed in the view.
	if _, sent := c.orderAs(fabric.ClassSafe, control{kind: kindReport, at: at}); sent {
		c.reported = true
		c.sent = at
	}
}

// sendDirect sends the local member's latest report in a packet of the given kind.
func (c *commits) sendDirect(kind int, to viewchange.Instance) {
	p := packet{to: to.Member, kind: kind, sender: c.self, receivers: []viewchange.Instance{to}, synced: c.sent}
	c.router.route(&p)
}

// receiveDirect records a direct report, and answers a poll.
func (c *commits) receiveDirect(p *packet) {
	inView := c.view != nil && p.synced.view == c.view.Number && slices.Contains(c.view.Members, p.sender)
	if !inView || p.receivers[0] != c.self {
		return
	}

	from := p.sender.Member
	c.direct[from] = latest(c.direct[from], p.synced)
	c.heardAt[from] = c.now.Mono
	if p.kind == packetPoll {
		c.sendDirect(packetReport, p.sender)
	}
}

// run commits what all members have synced. Since packets can be lost, it polls the members whose reports lag
// behind the local one, at most once per heartbeat. The service must have processed the endpoint's latest view.
func (c *commits) run() {
	upTo := c.log.stable()
	if c.view == nil || !c.upTo.before(upTo) || !c.allSyncing() {
		c.waitingSince = c.now.Mono
		return
	}

	isPollDue := c.now.Mono-c.sentAt >= c.endpoint.Config().Heartbeat
	for _, m := range c.view.Members {
		if m == c.self {
			continue
		}

		synced := c.syncedBy(m.Member)
		upTo = earliest(upTo, synced)
		if isPollDue && synced.before(c.sent) {
			c.sendDirect(packetPoll, m)
			c.sentAt = c.now.Mono
		}
	}
	c.commit(upTo)

	overdue := c.endpoint.Config().StallAfter / 2
	if c.now.Mono-max(c.waitingSince, c.inquiredAt) >= overdue {
		c.inquire()
	}
}

// inquire asks all members for the reports that the next commit lacks. It suspects the members that have long
// answered no poll, and of which no other member has a newer report. A member with a slow disk keeps answering.
func (c *commits) inquire() {
	c.inquiredAt = c.now.Mono

	var missing []viewchange.Instance
	for _, id := range c.awaited() {
		m := c.view.Members[c.rank(id)]
		missing = append(missing, m)
		c.sendDirect(packetPoll, m)
		c.endpoint.Unanswered(id, max(c.waitingSince, c.heardAt[id]))
	}

	for _, m := range c.view.Members {
		if m != c.self && len(missing) > 0 {
			c.router.route(&packet{to: m.Member, kind: packetInquiry, sender: c.self, receivers: missing, synced: c.upTo})
		}
	}
}

// answerInquiry passes on the reports that would let the sender of an inquiry commit more.
func (c *commits) answerInquiry(p *packet) {
	if c.view == nil {
		return
	}

	for _, m := range p.receivers {
		synced := c.direct[m.Member]
		if slices.Contains(c.view.Members, m) && p.synced.before(synced) {
			to := []viewchange.Instance{p.sender}
			c.router.route(&packet{to: p.sender.Member, kind: packetReport, sender: m, receivers: to, synced: synced})
		}
	}
}

// needsView reports whether unreliable members should be kept from ending the view before its first commit, which takes
// several round trips to the slowest member. The limit ends the wait in a view that cannot commit without them.
func (c *commits) needsView() bool {
	limit := endpoint.MaxWaitStalls * c.endpoint.Config().StallAfter
	awaitsCommit := c.log != nil && c.view != nil && c.upTo.view != c.view.Number
	return awaitsCommit && c.now.Mono-c.installedAt < limit
}

// awaited returns the other members whose reports the next commit lacks.
func (c *commits) awaited() (ids []fabric.MemberID) {
	if c.log == nil || c.view == nil || !c.upTo.before(c.log.stable()) {
		return nil
	}

	for _, m := range c.view.Members {
		_, reported := c.reports[m.Member]
		lags := c.isSyncing(m.Member) && !c.upTo.before(c.syncedBy(m.Member))
		if m != c.self && (!reported || lags) {
			ids = append(ids, m.Member)
		}
	}
	return ids
}

// applyReport records a member's ordered report, and commits what it allows.
func (c *commits) applyReport(from fabric.MemberID, at position) {
	if c.log == nil {
		return
	}

	// A cut can have gaps, so that a position in a report means another entry here than at its sender.
	// The next view commits what remains of this one.
	if c.view != c.endpoint.View() {
		return
	}

	c.reports[from] = at
	if len(c.reports) < len(c.view.Members) || !c.view.Config.Majority(c.isSyncing) {
		return
	}

	upTo := c.last.at
	for id, synced := range c.reports {
		if c.isSyncing(id) {
			upTo = earliest(upTo, synced)
		}
	}
	c.commit(upTo)
}

// commit records that the entries up to a position are committed, and acknowledges the local member's.
func (c *commits) commit(upTo position) {
	if c.upTo.before(upTo) {
		c.upTo = upTo
		c.waitingSince = c.now.Mono
	}
	c.config = c.view.Config

	n := 0
	for ; n < len(c.own) && !c.upTo.before(c.own[n].at); n++ {
		c.out.acknowledged = append(c.out.acknowledged, c.own[n].ack)
		c.pending--
		c.pendingBytes -= c.own[n].size
	}
	c.own = slices.Delete(c.own, 0, n)
}

// checkDisk withdraws the local member from the view while one write keeps it behind a majority for
// longer than StallAfter. If all disks are equally slow, no member that has caught up withdraws.
func (c *commits) checkDisk() {
	l := c.log
	if c.delayedWrite != l.writes {
		c.delayedWrite = l.writes
		c.delayedSince = never
	}

	if c.delayedSince == never && c.lagsBehindMajority() {
		c.delayedSince = c.now.Mono
	}

	stalled := c.delayedSince != never && c.now.Mono-c.delayedSince >= c.endpoint.Config().StallAfter
	if stalled && !c.endpoint.Withdrawn() {
		c.warn("a write to the log has taken %v longer than those of the others, "+
			"so this member leaves the view until the write completes; check its disk", c.endpoint.Config().StallAfter)
	}
	c.endpoint.SetWithdrawn(stalled)
}

// lagsBehindMajority reports whether a majority of the voters has synced what the local member is still
// writing.
func (c *commits) lagsBehindMajority() bool {
	if c.log.writing == nil || c.roster.checkCurrent() != nil {
		return false
	}

	return c.view.Config.Majority(func(id fabric.MemberID) bool { return c.log.synced.before(c.syncedBy(id)) })
}
