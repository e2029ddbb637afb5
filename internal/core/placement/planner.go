package placement

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// CalmPeriod is how long a voter must be clearly nearer to a majority than the leader before it takes over. A
// voter with a higher priority takes over as soon as it has kept up with the leader for an election timeout.
const CalmPeriod = time.Minute

// ChoicePeriod is how long the operator's choice of a leader overrides the ranks. The choice must end, because jobs
// for maintenance move leadership away from a member and do not move it back.
const ChoicePeriod = 10 * time.Minute

// A planner is updated every minInterval while a transfer is in prospect. Otherwise it is updated after
// minInterval to maxInterval, so that it can share the timer of other periodic work.
const (
	minInterval = 100 * time.Millisecond
	maxInterval = 500 * time.Millisecond
)

// Config holds the settings of a Planner.
type Config struct {
	Priority int
	// ElectionTimeout is raft's.
	ElectionTimeout time.Duration
}

// A View describes the cluster as a member sees it.
type View struct {
	// Peers lists the other members.
	Peers []Peer
	// IsVoter is set if this member is one.
	IsVoter bool
	// HasLeader is false during an election. Members would endorse different nominees if they saw different
	// reports, so the distance does not change then.
	HasLeader bool
	// StoredBytes is the total size of the entries that this process has stored, and HasSymptoms is set while
	// anything is wrong with it. Both tell whether load may explain its round trips.
	StoredBytes uint64
	HasSymptoms bool

	// Term is 0 unless this member leads that term, and all voters take part in placement. The remaining fields
	// are valid only otherwise.
	Term      uint64
	LastIndex uint64
	// Epoch identifies the configuration.
	Epoch uint64
	// Chosen is set if the operator has chosen this leader within ChoicePeriod.
	Chosen bool
	// Busy is set during another transfer, and in a joint configuration.
	Busy bool
}

// A Peer describes another member.
type Peer struct {
	ID    fabric.MemberID
	Voter bool
	Rank  Rank
	// Report is the peer's latest, which arrived at ReportedAt. It is valid if Reports is set.
	Reports    bool
	Report     Report
	ReportedAt time.Duration
	// Fit is set if nothing but its log and its rank can keep the peer from taking over.
	Fit bool
	// Match is the last index that the peer has acknowledged to this leader.
	Match uint64
}

// A Planner decides on the transfers of one member. It is not safe for concurrent use.
type Planner struct {
	cfg    Config
	now    time.Duration // of the last update
	report Report
	peers  []*peer

	load  loadWindow
	trips []time.Duration // scratch space

	term   uint64
	epoch  uint64
	budget budget
}

// peer holds a planner's own knowledge of another member.
type peer struct {
	id   fabric.MemberID
	link link

	// The leader follows one entry at a time, which it had at awaitedSince.
	awaited      uint64
	awaitedSince time.Duration

	better streak // the peer is fit and clearly better than this leader
	ready  streak // it also keeps up with the log
}

// A streak tells for how long a condition has held without interruption.
type streak struct {
	holds bool
	since time.Duration
}

func (s *streak) update(now time.Duration, holds bool) {
	if holds != s.holds {
		*s = streak{holds: holds, since: now}
	}
}

func (s *streak) lasted(now, d time.Duration) bool { return s.holds && now >= s.since+d }

// New returns the planner of a process that starts at now.
func New(cfg Config, now time.Duration) *Planner {
	return &Planner{
		cfg:    cfg,
		now:    now,
		report: Report{Priority: cfg.Priority, Distance: Unknown},
		load:   loadWindow{endsAt: now + window},
	}
}

// peer returns the state for a member, and creates it if necessary.
func (p *Planner) peer(id fabric.MemberID) *peer {
	for _, q := range p.peers {
		if q.id == id {
			return q
		}
	}

	q := &peer{id: id}
	p.peers = append(p.peers, q)
	return q
}

// Forget discards what is known about a member that was removed or has moved.
func (p *Planner) Forget(id fabric.MemberID) {
	p.peers = slices.DeleteFunc(p.peers, func(q *peer) bool { return q.id == id })
}

// Sample records the smoothed round-trip time of the direct link to a peer, which must be positive.
func (p *Planner) Sample(now time.Duration, id fabric.MemberID, rtt time.Duration) {
	p.peer(id).link.sample(now, rtt)
}

// Report returns what this member must publish.
func (p *Planner) Report() Report { return p.report }

// Probation returns the time for which a successor must be better than the leader because of recent transfers.
func (p *Planner) Probation() time.Duration { return p.budget.probation(p.now) }

// Due reports whether a caller that is awake anyway should call Update.
func (p *Planner) Due(now time.Duration) bool { return now >= p.now+minInterval }

// Deadline returns the time by which Update must be called.
func (p *Planner) Deadline() time.Duration {
	if p.report.Reason == Moving {
		return p.now + minInterval
	}
	return p.now + maxInterval
}

// Update returns the member to which this one must now transfer leadership, or 0. The caller must end the
// transfer if the successor has not caught up after the time patience.
func (p *Planner) Update(now time.Duration, v *View) (successor fabric.MemberID, patience time.Duration) {
	p.now = now
	for i := range v.Peers {
		p.budget.merge(v.Peers[i].ReportedAt, &v.Peers[i].Report)
	}

	anyLags := p.observePeers(v)
	p.observeLoad(v.StoredBytes, v.HasSymptoms || anyLags)
	if v.HasLeader && v.IsVoter {
		p.updateDistance(v)
	}

	if best := p.plan(v); best != nil && p.isDue(best) && !v.Busy {
		p.budget.spend(now)
		p.resetStreaks() // The transfer may fail.
		successor = best.ID
		patience = p.maxLag(p.peer(best.ID)) + p.peer(best.ID).link.rtt
	}
	p.budget.describe(now, &p.report)
	return successor, patience
}

func (p *Planner) ownRank() Rank {
	return Rank{Priority: p.cfg.Priority, ElectionTimeout: p.cfg.ElectionTimeout, Distance: p.report.Distance}
}

// maxLag returns the time within which a successor must acknowledge an entry. Writes wait for about that long
// during a transfer.
func (p *Planner) maxLag(q *peer) time.Duration { return p.cfg.ElectionTimeout/2 + q.link.rtt }

// observePeers updates the streaks, and reports whether this member leads a live peer that does not keep up.
func (p *Planner) observePeers(v *View) (anyLags bool) {
	// The streaks belong to one term and configuration.
	if v.Term != p.term || v.Epoch != p.epoch {
		p.term = v.Term
		p.epoch = v.Epoch
		p.resetStreaks()
	}
	if v.Term == 0 {
		return false
	}

	for i := range v.Peers {
		seen := &v.Peers[i]
		q := p.peer(seen.ID)
		if seen.Match >= q.awaited {
			q.awaited = v.LastIndex
			q.awaitedSince = p.now
		}
		lags := p.now > q.awaitedSince+p.maxLag(q)
		anyLags = anyLags || (lags && seen.Rank.Condition != Suspected)

		fit := seen.Voter && seen.Fit && seen.Rank.Distance != Unknown
		q.better.update(p.now, fit && seen.Rank.ClearlyBetter(p.ownRank()))
		q.ready.update(p.now, q.better.holds && !lags)
	}
	return anyLags
}

func (p *Planner) resetStreaks() {
	for _, q := range p.peers {
		*q = peer{id: q.id, link: q.link}
	}
}

// plan sets the reason in this member's report. It returns the successor if that reason is Moving.
func (p *Planner) plan(v *View) *Peer {
	var best *Peer
	for i := range v.Peers {
		seen := &v.Peers[i]
		if p.peer(seen.ID).ready.holds && (best == nil || seen.Rank.Compare(best.Rank) < 0) {
			best = seen
		}
	}

	p.report.Successor = 0
	switch {
	case v.Term == 0:
		p.report.Reason = NoReason
	case v.Chosen:
		p.report.Reason = Chosen
	case best == nil:
		p.report.Reason = Best
	default:
		p.report.Reason = Moving
		p.report.Successor = best.ID
		return best
	}
	return nil
}

// isDue reports whether the successor has been better than this leader for long enough.
func (p *Planner) isDue(successor *Peer) bool {
	q := p.peer(successor.ID)
	wait := p.Probation()
	if successor.Rank.Priority == p.cfg.Priority {
		wait = max(wait, CalmPeriod)
	}
	return q.better.lasted(p.now, wait) && q.ready.lasted(p.now, p.cfg.ElectionTimeout)
}
