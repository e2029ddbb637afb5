package election

import (
	"math/bits"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// The timeouts of elections follow the network. The leader measures round trips, from what its raft
// sends to the answers, with TCP's estimator (RFC 6298). Its row says which AttemptTimeout results:
// the configured one, doubled as often as needed. SettleTimeout and Hold are doubled with it. All
// members adopt that while no election is on, and keep it when the leader is lost.
const (
	// tripsPerAttempt is how many round trips have to fit into an attempt: three frames and two
	// writes to disk.
	tripsPerAttempt = 2
	// minSamples is how many round trips have to be seen before they count.
	minSamples = 4
)

// rttEstimator estimates the round trip to a peer. An answer to an append says what it answers. An
// answer to a heartbeat does not. It is taken for one to the last heartbeat if appends show that it
// would arrive before the next heartbeat is sent.
type rttEstimator struct {
	timedAt     time.Duration    // when the append that is timed was sent; 0: none is
	timedIndex  uint64           // its last entry
	lastSent    uint64           // last entry that was sent
	lastAppends [2]time.Duration // round trips of the last two appends; 0: there was none
	beatAt      time.Duration    // when the last heartbeat was sent
	beatGap     time.Duration    // time between the last two
	beatDone    bool             // the last heartbeat was answered

	samples         int
	mean, deviation time.Duration
}

// appendSent records an append that ends with the given entry. Repeated entries are not timed, as
// the answer may be to the first copy.
func (r *rttEstimator) appendSent(now time.Duration, last uint64) {
	if last <= r.lastSent {
		return
	}
	if r.lastSent = last; r.timedAt == 0 {
		r.timedAt, r.timedIndex = now, last
	}
}

func (r *rttEstimator) appendAnswered(now time.Duration, index uint64) {
	if r.timedAt == 0 || index < r.timedIndex {
		return
	}
	d := now - r.timedAt
	r.timedAt, r.lastAppends[0], r.lastAppends[1] = 0, d, r.lastAppends[0]
	r.add(d)
}

func (r *rttEstimator) beatSent(now time.Duration) {
	r.beatGap, r.beatAt, r.beatDone = now-r.beatAt, now, false
}

func (r *rttEstimator) beatAnswered(now time.Duration) {
	fast := r.lastAppends[0]
	if r.lastAppends[1] != 0 {
		fast = min(fast, r.lastAppends[1]) // one of the two may have waited for a disk
	}
	if r.beatDone || fast == 0 || fast >= r.beatGap {
		return
	}
	r.beatDone = true
	r.add(now - r.beatAt)
}

func (r *rttEstimator) add(d time.Duration) {
	if r.samples++; r.samples == 1 {
		r.mean, r.deviation = d, d/2
		return
	}
	r.samples = min(r.samples, minSamples)
	r.deviation += (max(d-r.mean, r.mean-d) - r.deviation) / 4
	r.mean += (d - r.mean) / 8
}

// upperBound is what a round trip rarely exceeds; false if too few were seen.
func (r *rttEstimator) upperBound() (time.Duration, bool) {
	return r.mean + 4*r.deviation, r.samples >= minSamples
}

// measureRoundTrip takes a message that this member's raft sends or receives as leader.
func (a *Arbiter) measureRoundTrip(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgHeartbeat:
		if p := a.peer(fabric.MemberID(m.GetTo())); p != nil {
			p.rtt.beatSent(a.now)
		}
	case raftpb.MsgApp:
		if p := a.peer(fabric.MemberID(m.GetTo())); p != nil {
			p.rtt.appendSent(a.now, m.GetIndex()+uint64(len(m.GetEntries())))
		}
	case raftpb.MsgHeartbeatResp, raftpb.MsgAppResp:
		p := a.peer(fabric.MemberID(m.GetFrom()))
		if p == nil || a.role != roleLeader || m.GetTerm() != a.term {
			return
		}
		if m.GetType() == raftpb.MsgHeartbeatResp {
			p.rtt.beatAnswered(a.now)
		} else if !m.GetReject() {
			p.rtt.appendAnswered(a.now, m.GetIndex())
		}
		if a.now >= a.scaledAt+a.cfg.Beat {
			a.scaledAt = a.now
			a.rescale()
		}
	}
}

// rescale computes the scale from what the round trips of a majority require.
func (a *Arbiter) rescale() {
	if !a.majority(func(id fabric.MemberID) bool {
		p := a.peer(id)
		return p == nil || p.rtt.samples >= minSamples
	}) {
		return // keep what is in force
	}
	enough := func(level int) bool {
		limit := a.base.AttemptTimeout << level / tripsPerAttempt
		if level < a.scale {
			limit -= limit / 8 // hysteresis
		}
		return a.majority(func(id fabric.MemberID) bool {
			p := a.peer(id)
			if p == nil {
				return true
			}
			b, ok := p.rtt.upperBound()
			return ok && b <= limit
		})
	}
	level := 0
	for level < a.maxScale() && !enough(level) {
		level++
	}
	if level < a.scale && a.now < a.scaleNeededAt+a.cfg.Backoff {
		return // wait: it may only be a lull
	}
	if level >= a.scale {
		a.scaleNeededAt = a.now
	}
	a.setScale(level)
}

// maxScale is the greatest scale that MaxHold allows.
func (a *Arbiter) maxScale() int { return bits.Len64(uint64(a.base.MaxHold/a.base.Hold)) - 1 }

// setScale sets the scale, except while endorsements are out that were given with another one.
func (a *Arbiter) setScale(level int) {
	if level = min(level, a.maxScale()); level == a.scale || a.suspects || a.inElection() {
		return
	}
	a.scale = level
	a.cfg.AttemptTimeout, a.cfg.SettleTimeout, a.cfg.Hold = a.base.AttemptTimeout<<level, a.base.SettleTimeout<<level, a.base.Hold<<level
	if a.mode() != Off {
		a.event(Event{Kind: EventAttemptTimeout, Took: a.cfg.AttemptTimeout})
	}
}

// followScale adopts the leader's scale. After a start it adopts that of any peer.
func (a *Arbiter) followScale(p *peer) {
	if a.role == roleLeader {
		return
	}
	lead := a.claim.kind == claimLead && a.claim.member == p.id && p.row.claim == a.claim
	if !lead && !a.justStarted() && a.lastLeaderTerm != 0 {
		return // a member that has known a leader only follows leaders
	}
	level := 0
	for level < a.maxScale() && a.base.AttemptTimeout<<level < p.row.attemptTimeout {
		level++
	}
	if lead || level > a.scale {
		a.setScale(level)
	}
}

// peerEndorsementTimeout is how long a peer's endorsement in this member's attempt binds that peer.
func (a *Arbiter) peerEndorsementTimeout(p *peer) time.Duration {
	return min(a.cfg.AttemptTimeout, max(p.row.attemptTimeout, a.base.AttemptTimeout)) << doublings(a.endorsement.attempt)
}

func doublings(attempt uint32) uint32 { return min(max(attempt, 1)-1, maxTimeoutDoublings) }
