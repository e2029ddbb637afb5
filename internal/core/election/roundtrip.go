package election

import (
	"math/bits"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// This file scales the election timeouts to the network. The leader measures the round trips of its
// raft messages with TCP's estimator (RFC 6298) and publishes the resulting AttemptTimeout to its
// peers: the configured value, doubled as often as needed. SettleTimeout and Hold are doubled with
// it. All members adopt that value while no election is in progress, and keep it when the leader is
// lost.
const (
	// tripsPerAttempt is the number of round trips that must fit into the timeout of one election
	// attempt. Two round trips cover three one-way delays and two disk writes.
	tripsPerAttempt = 2
	// minSamples is the number of samples required before an estimate is used.
	minSamples = 4
)

// rttEstimator estimates the round-trip time to a peer. A response to an append identifies the
// append, but a response to a heartbeat does not identify the heartbeat. It is attributed to the
// latest heartbeat only if appends show that the round trip is shorter than the heartbeat interval.
type rttEstimator struct {
	timedAt     time.Duration    // when the timed append was sent, or 0 if there is none
	timedIndex  uint64           // last index of the timed append
	lastSent    uint64           // highest index sent so far
	lastAppends [2]time.Duration // round trips of the last two appends, or 0
	beatAt      time.Duration    // when the last heartbeat was sent
	beatGap     time.Duration    // time between the last two heartbeats
	beatDone    bool             // the last heartbeat was answered

	samples         int
	mean, deviation time.Duration
}

// appendSent records an append that ends at the given index. Retransmissions are not timed, because
// the response may belong to the first copy.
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
		fast = min(fast, r.lastAppends[1]) // Use the faster of the two, because one may have waited for a disk.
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

// upperBound returns a time that round trips rarely exceed. It returns false if there are too few
// samples.
func (r *rttEstimator) upperBound() (time.Duration, bool) {
	return r.mean + 4*r.deviation, r.samples >= minSamples
}

// measureRoundTrip updates the estimators from a message that the local raft sends or receives as
// leader.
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

// rescale doubles the configured timeouts as few times as needed to cover the round-trip times of a
// majority.
func (a *Arbiter) rescale() {
	if !a.majority(func(id fabric.MemberID) bool {
		p := a.peer(id)
		return p == nil || p.rtt.samples >= minSamples
	}) {
		return // There are too few samples, so keep the current scale.
	}
	enough := func(level int) bool {
		limit := a.base.AttemptTimeout << level / tripsPerAttempt
		if level < a.scale {
			limit -= limit / 8 // Apply hysteresis when scaling down.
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
		return // Wait before scaling down, because the improvement may be temporary.
	}
	if level >= a.scale {
		a.scaleNeededAt = a.now
	}
	a.setScale(level)
}

// maxScale returns how many times the timeouts can be doubled without exceeding MaxHold.
func (a *Arbiter) maxScale() int { return bits.Len64(uint64(a.base.MaxHold/a.base.Hold)) - 1 }

// setScale sets the timeouts to their configured values doubled level times. It does nothing during
// an election, because they determine how long the support already declared for a candidate is
// binding.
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

// followScale adopts the timeouts that the leader announces. A member that has just started also
// adopts longer timeouts from any other peer.
func (a *Arbiter) followScale(p *peer) {
	if a.role == roleLeader {
		return
	}
	lead := a.claim.kind == claimLead && a.claim.member == p.id && p.row.claim == a.claim
	if !lead && !a.justStarted() && a.lastLeaderTerm != 0 {
		return // A member that has known a leader adopts timeouts only from leaders.
	}
	level := 0
	for level < a.maxScale() && a.base.AttemptTimeout<<level < p.row.attemptTimeout {
		level++
	}
	if lead || level > a.scale {
		a.setScale(level)
	}
}

// peerEndorsementTimeout returns how long a peer's support for a candidate is binding in the
// current election attempt.
func (a *Arbiter) peerEndorsementTimeout(p *peer) time.Duration {
	return min(a.cfg.AttemptTimeout, max(p.row.attemptTimeout, a.base.AttemptTimeout)) << doublings(a.endorsement.attempt)
}

func doublings(attempt uint32) uint32 { return min(max(attempt, 1)-1, maxTimeoutDoublings) }
