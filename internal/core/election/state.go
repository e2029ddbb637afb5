package election

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// State is a snapshot of an arbiter, for metrics and status output.
type State struct {
	// Mode is the effective mode. It is Off while a voter runs stock etcd.
	Mode Mode
	// Term is the highest known term. Claimant is its leader if Leads is set and its candidate
	// otherwise, or 0 if the term has neither.
	Term     uint64
	Claimant fabric.MemberID
	Leads    bool
	// Suspects reports whether this member suspects that Claimant has failed, and Electing whether
	// an election is in progress.
	Suspects, Electing bool
	// Abstains is the reason why this member cannot support any candidate now, or empty if it can.
	Abstains string
	// Held is the number of messages being withheld from raft.
	Held int
	// AttemptTimeout and Hold are the configured timeouts as scaled to the network.
	AttemptTimeout, Hold time.Duration
	// LeaderSuspectAfter is the silence after which this member would suspect its leader, if that
	// leader has work to do. It is 0 unless another member leads. MinLeaderSuspectAfter is the value
	// to which it returns when no delays are observed. Both are StallAfter unless the mode is On.
	LeaderSuspectAfter, MinLeaderSuspectAfter time.Duration
	Peers                                     []PeerState
}

// PeerState is an arbiter's view of another member.
type PeerState struct {
	ID        fabric.MemberID
	Suspected bool
	// ApplyStalled reports whether the peer has announced that it cannot apply entries.
	ApplyStalled bool
	// SuspectAfter is the silence after which the peer is suspected. It is adapted to observed
	// delays and is at least Config.LeaderTimeout.
	SuspectAfter time.Duration
	// LastHeard is when the peer was last heard from. It is valid if Heard is set.
	LastHeard time.Duration
	Heard     bool
	Mode      Mode
}

// State returns a snapshot of the arbiter's state.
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
		ps.ApplyStalled = p.seen && p.row.is(flagApplyStalled)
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

// Abstain withdraws this member's support for the current candidate, and keeps it from supporting
// others for the given reason. An empty reason lets it support candidates again.
func (a *Arbiter) Abstain(now time.Duration, why string) {
	a.setNow(now)
	if a.abstainReason = why; why != "" {
		a.withdrawEndorsement()
	}
	a.step()
}

// Withhold prevents this member from declaring support for further candidates while on is true.
// Unlike Abstain, it does not withdraw support that is already declared.
func (a *Arbiter) Withhold(on bool) { a.withheld = on }

// Hears reports whether a peer has been heard from and is not suspected.
func (a *Arbiter) Hears(id fabric.MemberID) bool { return a.hears(id) }

// Endorsement returns the candidate that a peer last announced its support for. The result nominee
// is 0 if there is none.
func (a *Arbiter) Endorsement(id fabric.MemberID) (term uint64, attempt uint32, nominee fabric.MemberID) {
	if p := a.peer(id); p != nil && p.seen {
		return p.row.endorsement.term, p.row.endorsement.attempt, p.row.endorsement.nominee
	}
	return 0, 0, 0
}
