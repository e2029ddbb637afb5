package election

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// This file limits needless elections, which replace a leader that has only paused.
//
// A member misses its leader while the leader is silent, deaf or stalled beyond the usual threshold. If a
// majority misses the leader and it soon returns, it has paused. The members of that majority are then
// cautious for CautionPeriod: they tolerate a longer absence of any leader before they suspect it. A pause
// that they tolerate counts too, or steady pauses would cause an election in every period.
//
// There are two tolerances. A pause that outlasts the lower one leads to the higher one, at which a member
// waits for raft's own timer. A period therefore has at most two elections that plain raft would avoid. Raft
// draws each node's timeout anew only at an election, so repeated pauses stop causing elections once all
// followers have drawn longer ones. The members need not agree on the tolerance, because every majority that
// could start an election includes a cautious member.

// CautionPeriod is how long a leader's pause raises the suspicion threshold. It is the period over which
// etcd's alert etcdHighNumberOfLeaderChanges counts.
const CautionPeriod = 15 * time.Minute

// These durations are percentages of Config.StallAfter.
const (
	// A pause of up to maxShortPause leads to lowTolerance, and a longer one to all of StallAfter.
	maxShortPause = 25
	lowTolerance  = 40
	// An absence of more than maxPause is a failure, because it outlasts every timeout that raft can draw.
	maxPause = 200
)

// Caution describes how the pause of a leader has raised a member's suspicion threshold.
type Caution struct {
	// Tolerance is the shortest absence after which the member suspects a leader.
	Tolerance time.Duration
	// Member is the leader that has paused, and Pause is how long it was silent, unable to receive or stalled.
	Member fabric.MemberID
	Pause  time.Duration
	// Remaining is the time for which this pause still counts.
	Remaining time.Duration
	// Age is how long the member has been cautious, or has doubted exits, without interruption.
	Age time.Duration
}

// An absence records that a majority has missed a peer as its leader, and that the peer has not returned.
type absence struct {
	open        bool
	since       time.Duration
	incarnation uint64
	// If the peer has stalled, it returns only when its progress counter has moved on from progress.
	stalled  bool
	progress uint64
}

// A pause is an absence from which the leader has returned in time.
type pause struct {
	member  fabric.MemberID
	length  time.Duration
	endedAt time.Duration
}

// recentPauses holds the latest pause for each tolerance, so that short pauses do not prolong the higher one.
type recentPauses struct {
	short         pause
	long          pause
	falseExit     pause // see false_exit.go
	cautiousSince time.Duration
}

func (d *detector) percentOfTimeout(percent time.Duration) time.Duration {
	return d.cfg.StallAfter * percent / 100
}

// caution returns the effect of the recent pauses. It is zero unless they raise the configured threshold.
func (d *detector) caution() Caution {
	cause := d.pauses.long
	tolerance := d.cfg.StallAfter
	if !d.within(CautionPeriod, cause.endedAt) {
		cause = d.pauses.short
		tolerance = d.percentOfTimeout(lowTolerance)
	}

	configured := max(d.cfg.SuspectAfter, d.cfg.LeaderTimeout)
	if !d.within(CautionPeriod, cause.endedAt) || tolerance <= configured {
		return Caution{}
	}
	return Caution{
		Tolerance: tolerance,
		Member:    cause.member,
		Pause:     cause.length,
		Remaining: cause.endedAt + CautionPeriod - d.now,
		Age:       d.now - d.pauses.cautiousSince,
	}
}

// updateAbsence decides from the result of suspicionReason whether this member misses its leader, and
// records the absence if a majority misses the leader or has seen it exit.
func (d *detector) updateAbsence(reason string) {
	missed := d.misses
	d.misses = d.leader.elected() && (reason == ReasonSilence || reason == ReasonDeaf || reason == ReasonStalled)
	exited := reason == ReasonClosed && d.leader.claimant().exit.open
	if !d.misses && !exited {
		return
	}
	if !missed {
		d.missedSince = d.lastWorked(reason)
	}

	// A minority could cause no election, and the fault may be in its own links.
	majorityMisses := d.roster.majorityWithSelf(func(p *peer) bool {
		return p.hasLiveRow() && p.holds(d.leader.claim) && p.row.is(flagMisses|flagSuspects)
	})
	if majorityMisses {
		p := d.leader.claimant()
		p.absence = absence{
			open:        true,
			since:       d.missedSince,
			incarnation: p.incarnation,
			stalled:     reason == ReasonStalled,
			progress:    p.row.progress,
		}
	}
}

// noteReturn ends the absence and the exit of p if its new row shows that it sends, receives and makes progress.
func (d *detector) noteReturn(p *peer) {
	stalled := p.absence.stalled && p.row.progress == p.absence.progress
	deaf := p.row.is(flagUnanswered) || !p.row.hears(d.cfg.Self)
	if stalled || deaf || d.mayBePosthumous(p) {
		return
	}

	d.closeExit(p)
	if !p.absence.open {
		return
	}

	length := d.now - p.absence.since
	restarted := p.incarnation != p.absence.incarnation
	p.absence = absence{}
	if restarted || length > d.percentOfTimeout(maxPause) {
		return
	}

	before := d.caution().Tolerance
	d.beginCaution()

	latest := pause{member: p.id, length: length, endedAt: d.now}
	if length <= d.percentOfTimeout(maxShortPause) {
		d.pauses.short = latest
	} else {
		d.pauses.long = latest
	}

	if d.caution().Tolerance > before {
		d.event(Event{Kind: EventCautious, Member: p.id, Took: length})
	}
}

// beginCaution must be called before a pause or a false exit is recorded.
func (d *detector) beginCaution() {
	if d.caution().Tolerance == 0 && !d.doubtsExits() {
		d.pauses.cautiousSince = d.now
	}
}

// toleratedUntil returns when this member stops waiting for the leader that it misses. A leader that had
// stalled before gains no time, because raft's election timers are running already.
func (d *detector) toleratedUntil() time.Duration {
	tolerance := d.caution().Tolerance
	due := min(d.missedSince+tolerance, d.stallDue(d.leader.claimant()))

	// The shortest timers fire up to a tick early. A voter mostly ignores such a pre-vote, unless its own timer has
	// fired too.
	raftWouldElect := d.raftTimedOutAt >= due || d.otherTimedOutAt > d.missedSince
	if tolerance == d.cfg.StallAfter && !raftWouldElect {
		// No timer fires while a deaf leader keeps sending heartbeats, so the wait needs a limit.
		return d.missedSince + d.percentOfTimeout(maxPause)
	}
	return due
}

// tolerates reports whether this member misses its leader, but is too cautious to suspect it yet.
func (d *detector) tolerates() bool {
	if !d.misses || d.now >= d.toleratedUntil() || d.hasResigned(d.leader.claimant()) {
		return false
	}

	// A voter that believes in exits would otherwise overrule this member's doubt.
	if d.doubtsExits() {
		return true
	}

	// A voter that suspects the leader without missing it has better evidence, such as a closed connection
	// that this member has not seen. If that voter lies, it only restores the usual threshold.
	return !slices.ContainsFunc(d.roster.peers, func(p *peer) bool {
		return d.roster.isVoter(p.id) && d.sharesSuspicion(p.id) && !p.row.is(flagMisses)
	})
}
