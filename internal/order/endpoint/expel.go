package endpoint

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// With viewchange.Settings.Turns, the sender expels a member that falls behind. Nobody else can judge
// that, because the others exchange rows only at the idle heartbeat. A member is measured against the
// majority, so a group that is slow as a whole expels nobody.

// turnPatience is how long the remaining members may take to grant a turn once a majority has its
// first frame. No member can deliver anything in the meantime, so it is much shorter than StallAfter.
const turnPatience = 100 * time.Millisecond

// maxPatienceDoublings limits how often turnPatience is doubled for a member that was expelled
// recently. Without that, a distant member would be expelled each time that it joins. The result must
// leave time for a view change within the 300 ms for which a sender holds its messages (invariant O9).
// Otherwise every attempt of a very slow member to join would make them bypass the order.
const maxPatienceDoublings = 1

// A probe is one frame of the local member that is followed until all members can deliver it. The
// latest frame then takes its place. The zero value means none.
type probe struct {
	view      viewchange.ViewID
	seq       uint64
	timestamp fabric.Timestamp
	opensTurn bool
	patience  time.Duration // for a frame that is urgent; see turnPatience

	sentAt     time.Duration
	latestAt   time.Duration // when the local member's latest frame was sent
	majorityAt time.Duration // when a majority was found to have the frame, or 0
	movedAt    time.Duration // when a majority was last found to be receiving frames, or 0; see transfer.go
	stalled    bool          // it has not reached a majority, nor moved toward one, for half of StallAfter
}

// follow considers the local member's latest frame as the next probe.
func (e *Endpoint) follow(seq uint64, opensTurn bool) {
	moreUrgent := opensTurn && !e.probe.opensTurn
	if e.probe.seq != 0 && e.probe.view == e.core.viewID && !moreUrgent {
		e.probe.latestAt = e.now.Mono
		return
	}

	doublings := 0
	for _, p := range e.peers {
		if slices.Contains(e.core.otherMembers, p.id) {
			doublings = max(doublings, p.stall.suspicions)
		}
	}

	e.probe = probe{
		patience:  turnPatience << min(doublings, maxPatienceDoublings),
		view:      e.core.viewID,
		seq:       seq,
		timestamp: e.core.lastSent,
		opensTurn: opensTurn,
		sentAt:    e.now.Mono,
		latestAt:  e.now.Mono,
	}
}

// checkProbe expels the members that have kept the probe waiting for too long.
func (e *Endpoint) checkProbe() {
	p := &e.probe
	vc := e.core.viewChange
	now := e.now.Mono
	if p.seq == 0 {
		return
	}
	if p.view != e.core.viewID || vc.Wedged() {
		*p = probe{}
		return
	}

	// If the local process was paused, the answers may be waiting in its sockets.
	if now > e.deadline+turnPatience/2 {
		p.sentAt = now
		p.latestAt = now
		p.majorityAt = 0
	}

	if p.majorityAt == 0 {
		if !vc.AtMajority(p.seq) {
			if now >= e.probeDueAt() {
				p.movedAt = e.majorityMovedAt(p.seq)
			}
			p.stalled = p.stalled || now >= e.probeDueAt()
			return
		}
		p.majorityAt = max(now, 1)
		p.stalled = false
	}

	laggards := vc.Laggards(p.seq, p.timestamp)
	if len(laggards) > 0 && now < e.probeDueAt() {
		return
	}
	for _, id := range laggards {
		if id != e.leader {
			e.expel(e.peer(id))
		}
	}

	// A former leader that returns from a pause has stale messages to send, and poor links. It must not
	// expel its successor. The probing goes on, because the leader may lose that protection. It moves to
	// the latest frame, which the leader lacks too, and which may have failed to reach others.
	last := vc.Received(e.core.rank)
	if slices.Contains(laggards, e.leader) {
		e.moveProbe(last)
		return
	}

	// The rest of a burst may still be on its way to a slow member, and no further frame may follow.
	more := len(laggards) == 0 && last > p.seq
	*p = probe{}
	if more {
		e.follow(last, false)
	}
}

// moveProbe gives the members more time, for the local member's latest frame seq.
func (e *Endpoint) moveProbe(seq uint64) {
	p := &e.probe
	if seq == p.seq {
		p.sentAt = e.now.Mono
		p.majorityAt = e.now.Mono
		return
	}

	p.seq = seq
	p.timestamp = e.core.lastSent
	p.sentAt = p.latestAt
	p.majorityAt = 0
	if e.core.viewChange.AtMajority(seq) {
		p.majorityAt = e.now.Mono
	}
}

// probeDueAt returns the time at which the probe is overdue.
func (e *Endpoint) probeDueAt() time.Duration {
	p := &e.probe
	if p.majorityAt == 0 {
		return max(p.sentAt, p.movedAt) + e.cfg.StallAfter/2
	}

	patience := e.cfg.StallAfter
	if p.opensTurn || e.core.isWindowHalfFull() {
		patience = p.patience
	}

	// Among distant members, granting a turn takes half as long again as reaching a majority.
	return p.majorityAt + max(patience, p.majorityAt-p.sentAt)
}

// expel asks for a view without a peer. The peer can join again when the suspicion ends, which takes
// longer each time.
func (e *Endpoint) expel(p *peer) {
	if !p.stall.suspected(e.now.Mono) {
		e.suspectForStall(p)
	}
	p.stall.expelled = true
	e.suspectsDueAt = e.now.Mono
}

// SetLeader names the member that is expected to do most of the sending, or none if id is zero. The
// local member never expels it, and lets it join the next view if it has done so before.
func (e *Endpoint) SetLeader(now Instant, id fabric.MemberID) {
	e.setNow(now)
	if id == e.leader {
		return
	}

	e.leader = id
	if p := e.peer(id); p != nil {
		e.forgive(p)
	}
}

// forgive ends the suspicion of a peer that has stalled or was expelled.
func (e *Endpoint) forgive(p *peer) {
	p.stall.suspectedUntil = 0
	p.stall.expelled = false
	e.suspectsDueAt = e.now.Mono
}

// addStalled appends the peers that are suspected because of a stall or a violation to suspects. It
// also returns those of them that the local member has expelled.
func (e *Endpoint) addStalled(suspects []fabric.MemberID) (all, expelled []fabric.MemberID) {
	// With turns, a member outside the view could not join while it suspects one inside. Its
	// expulsions are over anyway, because another member sends now.
	if e.cfg.Turns && e.core.rank < 0 {
		for _, p := range e.peers {
			if p.stall.expelled {
				e.forgive(p)
			}
		}
	}

	for _, p := range e.peers {
		if !p.stall.suspected(e.now.Mono) {
			continue
		}

		// With turns, one suspicion keeps a member out. A slow member is better than no view at all.
		remains := func(id fabric.MemberID) bool { return id != p.id && !slices.Contains(suspects, id) }
		if e.cfg.Turns && !e.core.viewChange.IsMajority(remains) {
			continue
		}

		if !slices.Contains(suspects, p.id) {
			suspects = append(suspects, p.id)
		}
		if p.stall.expelled {
			expelled = append(expelled, p.id)
		}
	}

	slices.Sort(suspects)
	return suspects, expelled
}

// Stalled reports whether a frame of the local member has made no progress toward a majority for half
// of StallAfter, as of the last Take. It is always false without viewchange.Settings.Turns.
func (e *Endpoint) Stalled() bool { return e.probe.stalled }
