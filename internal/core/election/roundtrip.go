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
	// A peer is near if one of its last nearSamples heartbeats was answered within Config.Beat divided
	// by nearTripsPerBeat. The other responses may have waited for a disk.
	nearSamples      = 3
	nearTripsPerBeat = 4
)

// rttEstimator estimates the round-trip time to a peer. A response to an append identifies the
// append, but a response to a heartbeat does not identify the heartbeat. It is attributed to the
// latest heartbeat only if appends show that the round trip is shorter than the heartbeat interval.
type rttEstimator struct {
	timedAt     time.Duration    // when the timed append was sent, or 0 if there is none
	timedIndex  uint64           // last index of the timed append
	lastSent    uint64           // highest index sent so far
	lastAppends [2]time.Duration // round trips of the last two appends, or 0

	beatAt   time.Duration // when the last heartbeat was sent
	beatGap  time.Duration // time between the last two heartbeats
	beatDone bool          // the last heartbeat was answered
	nearFor  int           // the number of slow responses after which the peer is no longer near

	samples   int
	mean      time.Duration
	deviation time.Duration
}

// appendSent records an append that ends at the given index. Retransmissions are not timed, because
// the response may belong to the first copy.
func (r *rttEstimator) appendSent(now time.Duration, last uint64) {
	if last <= r.lastSent {
		return
	}
	r.lastSent = last

	// One append is timed at a time.
	if r.timedAt == 0 {
		r.timedAt = now
		r.timedIndex = last
	}
}

func (r *rttEstimator) appendAnswered(now time.Duration, index uint64) {
	if r.timedAt == 0 || index < r.timedIndex {
		return
	}

	d := max(now-r.timedAt, 1) // 0 means that there is no sample.
	r.stopTiming()
	r.lastAppends[1] = r.lastAppends[0]
	r.lastAppends[0] = d
	r.add(d)
}

func (r *rttEstimator) stopTiming() {
	r.timedAt = 0
}

func (r *rttEstimator) beatSent(now time.Duration) {
	r.beatGap = now - r.beatAt
	r.beatAt = now
	r.beatDone = false
}

// beatAnswered records a response to a heartbeat. beat is Config.Beat.
func (r *rttEstimator) beatAnswered(now, beat time.Duration) {
	if r.beatDone {
		return
	}

	// Use the faster of the two appends, because one may have waited for a disk.
	fast := r.lastAppends[0]
	if r.lastAppends[1] != 0 {
		fast = min(fast, r.lastAppends[1])
	}
	attributable := fast != 0 && fast < r.beatGap
	took := now - r.beatAt

	// Reads make heartbeats too frequent to attribute. The appends must then bound the round trip.
	near := beat / nearTripsPerBeat
	switch {
	case took <= near && attributable:
		r.nearFor = nearSamples
	case took > near || fast > beat:
		r.nearFor = max(r.nearFor-1, 0)
	}
	if !attributable {
		return
	}

	r.beatDone = true
	r.add(took)
}

// isNear reports whether the round trip is known to be negligible for a probe.
func (r *rttEstimator) isNear() bool {
	return r.nearFor > 0
}

func (r *rttEstimator) add(d time.Duration) {
	r.samples = min(r.samples+1, minSamples)
	if r.samples == 1 {
		r.mean = d
		r.deviation = d / 2
		return
	}

	// The deviation is measured from the previous mean.
	r.deviation += (max(d-r.mean, r.mean-d) - r.deviation) / 4
	r.mean += (d - r.mean) / 8
}

// upperBound returns a time that round trips rarely exceed. It returns false if there are too few
// samples.
func (r *rttEstimator) upperBound() (time.Duration, bool) {
	return r.mean + 4*r.deviation, r.samples >= minSamples
}

// A scaler adapts the timeouts in env.cfg to the round-trip times.
type scaler struct {
	facts
	detector *detector
	contest  *contest

	level      int           // number of times the timeouts have been doubled
	neededAt   time.Duration // when the round-trip times last required that level
	computedAt time.Duration // when the level was last computed
}

// measure updates the estimators from a message that the local raft sends or receives as leader.
func (s *scaler) measure(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgHeartbeat:
		if p := s.roster.peer(fabric.MemberID(m.GetTo())); p != nil {
			p.rtt.beatSent(s.now)
		}

	case raftpb.MsgApp:
		if p := s.roster.peer(fabric.MemberID(m.GetTo())); p != nil {
			p.rtt.appendSent(s.now, m.GetIndex()+uint64(len(m.GetEntries())))
		}

	case raftpb.MsgHeartbeatResp, raftpb.MsgAppResp:
		p := s.roster.peer(fabric.MemberID(m.GetFrom()))
		if p == nil || s.raft.role != roleLeader || m.GetTerm() != s.raft.term {
			return
		}
		if m.GetType() == raftpb.MsgHeartbeatResp {
			p.rtt.beatAnswered(s.now, s.cfg.Beat)
		} else if !m.GetReject() {
			p.rtt.appendAnswered(s.now, m.GetIndex())
		}

		// Under load, responses are too frequent to compute the level for each.
		if s.now >= s.computedAt+s.cfg.Beat {
			s.computedAt = s.now
			s.rescale()
		}
	}
}

// rescale doubles the configured timeouts as few times as needed to cover the round-trip times of a
// majority.
func (s *scaler) rescale() {
	measured := s.roster.majorityWithSelf(func(p *peer) bool { return p.rtt.samples >= minSamples })
	if !measured {
		return
	}

	level := 0
	for level < s.maxLevel() && !s.covers(level) {
		level++
	}

	if level >= s.level {
		s.neededAt = s.now
	} else if s.now < s.neededAt+s.cfg.Backoff {
		// Wait before scaling down, because the improvement may be temporary.
		return
	}
	s.setLevel(level)
}

// covers reports whether the timeouts of a level suffice for the round trips to a majority.
func (s *scaler) covers(level int) bool {
	limit := (s.base.AttemptTimeout << level) / tripsPerAttempt
	if level < s.level {
		// Without a margin, round trips near the limit would make the level oscillate.
		limit -= limit / 8
	}

	return s.roster.majorityWithSelf(func(p *peer) bool {
		bound, ok := p.rtt.upperBound()
		return ok && bound <= limit
	})
}

// maxLevel returns how many times the timeouts can be doubled without exceeding MaxHold.
func (s *scaler) maxLevel() int {
	return bits.Len64(uint64(s.base.MaxHold/s.base.Hold)) - 1
}

// setLevel sets the timeouts to their configured values doubled level times. It does nothing during
// an election, because they determine how long the endorsements already given are binding.
func (s *scaler) setLevel(level int) {
	level = min(level, s.maxLevel())
	if level == s.level || s.detector.suspects || s.contest.inElection() {
		return
	}

	s.level = level
	s.cfg.AttemptTimeout = s.base.AttemptTimeout << level
	s.cfg.SettleTimeout = s.base.SettleTimeout << level
	s.cfg.Hold = s.base.Hold << level

	if s.mode != Off {
		s.event(Event{Kind: EventAttemptTimeout, Took: s.cfg.AttemptTimeout})
	}
}

// follow adopts the timeouts in the row of p if p is the leader. A member that has just started, or
// has never known a leader, also adopts longer timeouts from any other peer.
func (s *scaler) follow(p *peer) {
	if s.raft.role == roleLeader {
		return
	}
	fromLeader := s.leader.isLeaderRow(p)
	newcomer := s.justStarted() || s.leader.lastLeaderTerm == 0
	if !fromLeader && !newcomer {
		return
	}

	level := 0
	for level < s.maxLevel() && s.base.AttemptTimeout<<level < p.row.attemptTimeout {
		level++
	}
	if fromLeader || level > s.level {
		s.setLevel(level)
	}
}

// claimAdopted discards the measurements of earlier terms when this member becomes the leader.
func (s *scaler) claimAdopted(c claim) {
	if !c.isLeader(s.cfg.Self) {
		return
	}
	for _, p := range s.roster.peers {
		p.rtt = rttEstimator{}
	}
}
