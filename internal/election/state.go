package election

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// State is what an arbiter knows, for metrics and people.
type State struct {
	// Mode is the one in force. It is Off while a voter is stock.
	Mode Mode
	// Term is the highest known one. Claimant leads in it if Leads is set, and campaigns otherwise;
	// 0: nobody.
	Term     uint64
	Claimant fabric.MemberID
	Leads    bool
	// Suspects: this member suspects the claimant. Electing: an election is under way.
	Suspects, Electing bool
	// Abstains is why this member would not endorse anybody now; empty if it would.
	Abstains string
	// Held is the number of messages that are held.
	Held int
	// AttemptTimeout and Hold are those in force on this network.
	AttemptTimeout, Hold time.Duration
	// LeaderSuspectAfter is the silence after which this member would suspect its leader, if that
	// leader has work to do. It is 0 unless another member leads. MinLeaderSuspectAfter is the value
	// to which it returns when no delays are observed. Both are StallAfter unless the mode is On.
	LeaderSuspectAfter, MinLeaderSuspectAfter time.Duration
	Peers                                     []PeerState
}

// PeerState is what an arbiter knows of another member.
type PeerState struct {
	ID        fabric.MemberID
	Suspected bool
	// SuspectAfter is the silence after which it is suspected, adapted to observed delays, and at
	// least Config.LeaderTimeout.
	SuspectAfter time.Duration
	// LastHeard is the time of its last sign of life; valid if Heard is set.
	LastHeard time.Duration
	Heard     bool
	Mode      Mode
}

// State returns a copy of the state.
func (a *Arbiter) State() State {
	s := State{
		Mode: a.mode(), Term: a.claim.term, Claimant: a.claim.member, Leads: a.claim.kind == claimLead,
		Suspects: a.suspects, Electing: a.electing, Abstains: a.whyAbstaining(), Held: len(a.held),
		AttemptTimeout: a.cfg.AttemptTimeout, Hold: a.cfg.Hold,
	}
	s.MinLeaderSuspectAfter = max(a.cfg.SuspectAfter, a.cfg.LeaderTimeout)
	if s.Mode != On {
		s.MinLeaderSuspectAfter = a.cfg.StallAfter
	}
	if p := a.peer(a.claim.member); p != nil && s.Leads {
		s.LeaderSuspectAfter = s.MinLeaderSuspectAfter
		if s.Mode == On {
			s.LeaderSuspectAfter = max(p.Threshold(a.cfg.Beat, a.cfg.limits()), a.patience())
		}
	}
	for _, p := range a.peers {
		ps := PeerState{ID: p.id, Suspected: p.suspected(), SuspectAfter: max(p.SuspectAfter, a.cfg.LeaderTimeout), LastHeard: p.Last, Heard: p.Heard}
		if p.Silent && !p.Down && a.now < p.lastMessageAt+a.patience() {
			ps.Suspected = false
		}
		switch {
		case p.seen && p.row.is(flagActs):
			ps.Mode = On
		case p.seen && p.row.is(flagObserves):
			ps.Mode = Observe
		}
		s.Peers = append(s.Peers, ps)
	}
	return s
}

// Abstain has this member endorse nobody, for a reason that the caller knows; with "" it may again.
func (a *Arbiter) Abstain(now time.Duration, why string) {
	a.setNow(now)
	if a.abstainReason = why; why != "" {
		a.withdrawEndorsement()
	}
	a.step()
}

// Withhold has this member give no further endorsement while it is on. Unlike Abstain it leaves the one that was given as it is.
func (a *Arbiter) Withhold(on bool) { a.withheld = on }

// Hears reports whether a peer is heard, and not suspected.
func (a *Arbiter) Hears(id fabric.MemberID) bool { return a.hears(id) }

// Endorsement is the last one that a peer's row has shown; nominee 0: none.
func (a *Arbiter) Endorsement(id fabric.MemberID) (term uint64, attempt uint32, nominee fabric.MemberID) {
	if p := a.peer(id); p != nil && p.seen {
		return p.row.endorsement.term, p.row.endorsement.attempt, p.row.endorsement.nominee
	}
	return 0, 0, 0
}
