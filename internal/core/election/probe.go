package election

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// This file lets a leader do without frequent heartbeats while it answers its followers promptly.
// Such a leader is idle, even under a moderate load, and publishes its row only every IdleBeat.
//
// A follower whose request meets silence probes the leader, by setting flagWantsBeats in its row. The
// other members join in unless they have just heard the leader. The leader answers by resuming its
// frequent heartbeats, for which it needs neither raft nor a disk.
//
// A member treats the start of its own probe as the moment at which a frequent heartbeat is due, and
// the usual threshold applies from there. So neither the age of a request nor the word of a peer counts
// as silence, and all that a faulty peer can obtain is frequent heartbeats.

const (
	// pauseMemory is how long a leader sends frequent heartbeats after it has paused. Only these let its
	// followers measure its jitter, because a probe sees at most the end of a pause.
	pauseMemory = 15 * time.Second

	// A leader is heavily loaded if it sends each peer heavyLoad bytes within Config.IdleAfter, where each
	// entry and heartbeat counts as itemCost more. By default that is 1 MiB or 1,000 requests a second.
	// Frequent heartbeats then cost little in comparison, and let the peers learn the leader's delays.
	heavyLoad = 512 << 10
	itemCost  = 1 << 10

	// Raft's heartbeat is overdue once it is late by Config.Beat divided by tickMarginsPerBeat.
	tickMarginsPerBeat = 4

	// never is the deadline of a timer that is not running.
	never time.Duration = math.MaxInt64
)

// A prober decides when a follower probes its leader, and when a leader is idle.
type prober struct {
	facts
	requests *requests
	detector *detector

	asked    bool          // a live peer wants frequent heartbeats, or suspects the claimant
	pausedAt time.Duration // when this member, as the leader, last resumed after a pause, or 0
	// expectedAt is when this member began to wait for any sign of the leader. That wait is over if
	// the leader has been heard since.
	expectedAt time.Duration

	idle      bool          // this member is an idle leader
	neededAt  time.Duration // when this member, as the leader, last had a reason not to be idle
	load      int           // what it has sent since loadSince; see heavyLoad
	loadSince time.Duration

	measureUntil time.Duration // see Arbiter.MeasureStallsUntil
	tickedAt     time.Duration // when a periodic message of raft last carried the row
	tickGap      time.Duration // the time between the last two of those
}

// update starts a probe if one is due, and decides whether this member is an idle leader.
func (pr *prober) update() {
	pr.asked = slices.ContainsFunc(pr.roster.peers, func(p *peer) bool {
		return p.hasLiveRow() && p.row.is(flagWantsBeats|flagSuspects)
	})
	if pr.now >= pr.due() {
		pr.start(pr.leader.claimant())
	}

	leads := pr.raft.role == roleLeader && pr.leader.claim.isLeader(pr.cfg.Self)
	if leads && pr.beatsNeeded() {
		pr.neededAt = pr.now
	}
	pr.idle = leads && pr.now >= max(pr.neededAt, pr.leader.since)+pr.cfg.IdleAfter
}

// beatsNeeded reports whether this member, which leads, has a reason to send frequent heartbeats.
func (pr *prober) beatsNeeded() bool {
	// The probe of a distant peer would spend much of the threshold on its way.
	distant := slices.ContainsFunc(pr.roster.peers, func(p *peer) bool {
		return p.hasLiveRow() && !p.rtt.isNear()
	})
	return distant || pr.asked || pr.wantsBeats() || pr.detector.unanswered()
}

// mustLeaveIdle reports whether this idle leader has just become loaded, or may be deaf. It has no frequent
// steps in which it would notice that.
func (pr *prober) mustLeaveIdle() bool {
	return pr.idle && (pr.neededAt == pr.now || pr.detector.unanswered())
}

// sentAsLeader adds an outgoing message to the leader's load.
func (pr *prober) sentAsLeader(m *raftpb.Message) {
	if pr.now >= pr.loadSince+pr.cfg.IdleAfter {
		pr.load = 0
		pr.loadSince = pr.now
	}

	if m.GetType() == raftpb.MsgHeartbeat {
		pr.load += itemCost
	}
	for _, e := range m.Entries {
		pr.load += itemCost + len(e.GetData())
	}
	if pr.load >= heavyLoad*len(pr.roster.peers) {
		pr.neededAt = pr.now
	}
}

// due returns when this member must probe the leader if nothing arrives from it.
func (pr *prober) due() time.Duration {
	p := pr.leader.claimant()
	followsIdleLeader := p != nil && p.announces(flagIdle)
	if pr.mode == Off || !followsIdleLeader {
		return never
	}
	if alreadyInDoubt := p.probed || p.suspected(); alreadyInDoubt {
		return never
	}

	silentAt := p.Last + pr.cfg.Beat
	if pr.asked {
		return silentAt
	}

	// With a short election timeout, raft would give up on the leader before three idle heartbeats
	// are missed.
	due := p.Last + pr.cfg.StallAfter/2

	// Half an interval is the mean wait for a frequent heartbeat, so a request that is made as the
	// leader fails is delayed no longer than with those.
	patience := pr.cfg.Beat / 2
	if overdueAt := max(silentAt, pr.requests.since+patience); pr.requests.openAt(overdueAt) {
		due = min(due, overdueAt)
	}
	if pr.expectedAt > p.Last {
		due = min(due, max(silentAt, pr.expectedAt+patience))
	}
	return due
}

// start begins to probe the leader p. Its next row or message ends the probe.
func (pr *prober) start(p *peer) {
	p.probed = true
	p.heardBeforeProbe = p.Last
	p.Last = pr.now - pr.cfg.Beat
	p.SetBeat(pr.cfg.Beat, pr.cfg.limits())

	// Config.LeaderTimeout also counts from here, unless the leader would then outlast raft's timers.
	if patience := pr.detector.patience(); patience < pr.cfg.StallAfter {
		p.lastMessageAt = min(p.Last, p.lastMessageAt+pr.cfg.StallAfter-patience)
	}
}

// expect implements Arbiter.Expect.
func (pr *prober) expect(since time.Duration) {
	if p := pr.leader.claimant(); p != nil && pr.expectedAt <= p.Last {
		pr.expectedAt = max(since, p.Last+1)
	}
}

// noteTick records that periodic messages of raft carry the row. The others do not count, or a short
// heartbeat interval would make the leader notice more of its pauses.
func (pr *prober) noteTick() {
	pr.tickGap = pr.now - pr.tickedAt
	pr.tickedAt = pr.now
}

// notePause records that this member, which leads, has resumed after a pause.
func (pr *prober) notePause() {
	// Members that start together delay each other, which says nothing about the future.
	if pr.now >= pr.startedAt+pr.cfg.WarmUp {
		pr.pausedAt = pr.now
	}
}

// probing reports whether this member waits for the answer to a probe. A member that is cut off gives
// up after the longest threshold.
func (pr *prober) probing() bool {
	p := pr.leader.claimant()
	return p != nil && p.probed && pr.now < p.Last+pr.cfg.MaxSuspectAfter
}

// wantsBeats reports whether this member sets flagWantsBeats.
func (pr *prober) wantsBeats() bool {
	// Only frequent heartbeats show whether the delays that have raised the threshold continue.
	p := pr.leader.claimant()
	delayed := p != nil && p.wasDelayed(&pr.cfg)
	return delayed || pr.probing() || pr.within(pauseMemory, pr.pausedAt)
}

func (pr *prober) reset() {
	pr.idle = false
}

func (pr *prober) addTimers(next *earliest) {
	if !pr.idle || len(pr.roster.voterIDs) == 0 {
		return
	}

	// A pause shows only as a missed deadline, and raft's heartbeats keep postponing all others. This one
	// expires only if a heartbeat is overdue. If raft merely waits for its disk, it then expires on time.
	next.add(pr.tickedAt + pr.tickGap + pr.cfg.Beat/tickMarginsPerBeat)

	if pr.cfg.MeasuresStalls || pr.now < pr.measureUntil {
		next.add(pr.now + pr.cfg.Beat)
	}
}
