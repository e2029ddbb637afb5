package election

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/suspect"
)

// peer is what is known of another member.
type peer struct {
	suspect.Monitor
	id            fabric.MemberID
	pledgedAt     time.Duration // when its pre-vote last pledged this member, 0: not since it campaigned
	grantOwed     bool          // raft has not granted that pre-vote yet
	preVotedAt    time.Duration // when its pre-vote was last the best one, 0: not since it campaigned
	disruption    disruption
	incarnation   uint64
	version       uint64
	seen          bool // row is valid
	row           section
	next          section       // memory for the next row
	progressAt    time.Duration // when its progress counter last rose
	lastMessageAt time.Duration // when its last row or message came
	rtt           rttEstimator
	// askedAt is when this member, as leader, sent the first message since the peer's last sign of
	// life. It is not after Last if no answer is due.
	askedAt time.Duration
	// deafFor is for how long the peer's rows have had flagUnanswered, most recently at unansweredAt.
	deafFor, unansweredAt time.Duration
	// endorsements are those that its rows showed, newest first. endorsementAt is when the newest
	// was seen.
	endorsements  [maxEndorsements]endorsement
	endorsementAt time.Duration
}

// maxEndorsements bounds how many endorsements of a peer are remembered.
const maxEndorsements = 4

func (p *peer) suspected() bool { return p.Down || p.Silent || !p.Heard }

// beat is the pause between two signs of life that the peer intends, 0 if it announces none.
func (p *peer) beat(cfg *Config) time.Duration {
	switch {
	case !p.seen || !p.row.is(flagActs|flagObserves):
		return 0
	case p.row.isActive(p.id):
		return cfg.Beat
	}
	return cfg.IdleBeat
}

// isActive reports whether others wait for each row of its owner: it campaigns, takes part in an
// election, or leads and has something to do.
func (s *section) isActive(owner fabric.MemberID) bool {
	return s.claim.member == owner && !s.is(flagIdle) || s.is(flagSuspects|flagFenced|flagPledged)
}

func (c *Config) limits() suspect.Limits {
	return suspect.Limits{After: c.SuspectAfter, Max: c.MaxSuspectAfter}
}

// endorsementIn is whom the peer endorsed in an attempt, if its rows showed that.
func (p *peer) endorsementIn(term uint64, attempt uint32) (fabric.MemberID, bool) {
	for _, e := range p.endorsements {
		if e.term == term && e.attempt == attempt {
			return e.nominee, true
		}
	}
	return 0, false
}
