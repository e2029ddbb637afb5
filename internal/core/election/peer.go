package election

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/suspect"
)

// peer holds the arbiter's knowledge of another member.
type peer struct {
	suspect.Monitor
	id fabric.MemberID
	// pledgedAt is when a pre-vote from the peer last made this member stop supporting other
	// candidates; see Arbiter.pledge. It is reset to 0 when the peer campaigns.
	pledgedAt time.Duration
	grantOwed bool // raft has received the peer's pre-vote but has not granted it yet
	// preVotedAt is when the peer's pre-vote was last recorded as the one with the most up-to-date
	// log. It is reset to 0 when the peer campaigns.
	preVotedAt    time.Duration
	disruption    disruption
	incarnation   uint64
	version       uint64
	seen          bool // the field row holds state published by the peer's current process
	row           section
	next          section       // scratch space for decoding the peer's next state update
	progressAt    time.Duration // when the peer's progress counter last increased
	lastMessageAt time.Duration // when the peer's last state update or raft message arrived
	rtt           rttEstimator
	// askedAt is when this member, as leader, sent the first message since it last heard from the
	// peer. A response is outstanding only if askedAt is after Last.
	askedAt time.Duration
	// deafFor is how long the peer, as leader, has been reporting that it gets no responses from a
	// majority. unansweredAt is the time of its latest such report.
	deafFor, unansweredAt time.Duration
	// endorsements holds the peer's published choices of the next candidate, newest first.
	// endorsementAt is when the newest was seen.
	endorsements  [maxEndorsements]endorsement
	endorsementAt time.Duration
}

// maxEndorsements bounds how many of a peer's past choices of candidate are remembered.
const maxEndorsements = 4

func (p *peer) suspected() bool { return p.Down || p.Silent || !p.Heard }

// beat returns the heartbeat interval that the peer's published state implies, or 0 if the peer
// announces no heartbeats.
func (p *peer) beat(cfg *Config) time.Duration {
	switch {
	case !p.seen || !p.row.is(flagActs|flagObserves):
		return 0
	case p.row.isActive(p.id):
		return cfg.Beat
	}
	return cfg.IdleBeat
}

// isActive reports whether the member that published s sends heartbeats at the short interval
// Config.Beat. It does while it campaigns, takes part in an election, or leads and is not idle.
func (s *section) isActive(owner fabric.MemberID) bool {
	return s.claim.member == owner && !s.is(flagIdle) || s.is(flagSuspects|flagFenced|flagPledged)
}

func (c *Config) limits() suspect.Limits {
	return suspect.Limits{After: c.SuspectAfter, Max: c.MaxSuspectAfter}
}

// endorsementIn returns the candidate that the peer supported in the given election attempt, if
// that is known.
func (p *peer) endorsementIn(term uint64, attempt uint32) (fabric.MemberID, bool) {
	for _, e := range p.endorsements {
		if e.term == term && e.attempt == attempt {
			return e.nominee, true
		}
	}
	return 0, false
}
