package election

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/placement"
)

// This file derives each member's placement.Rank from the rows.

// SetReport makes this member take part in placement, and sets the report in its row. The peers learn of a change
// with the next call of Advance.
func (a *Arbiter) SetReport(r placement.Report) {
	a.roster.report = r
	a.roster.reports = true
}

// Rank returns the rank of a member. In mode Off, only the election timeouts differ.
func (a *Arbiter) Rank(id fabric.MemberID) placement.Rank {
	rank := a.detector.rank(id)
	if a.mode == Off {
		return placement.Rank{ElectionTimeout: rank.ElectionTimeout}
	}

	if p := a.roster.peer(id); p != nil && a.isReportedSuspect(p) {
		rank.Condition = placement.Suspected
	}
	return rank
}

// A Prospect is what the rows tell a leader about a peer as its successor.
type Prospect struct {
	Rank  placement.Rank
	Voter bool
	// Stalled is set if the peer has announced any field of Health.
	Stalled bool
	// Unsteady is set if the peer is late with its heartbeats, hears no majority, or keeps causing elections.
	Unsteady bool
	// Match is the last index that the peer has acknowledged in this term, or 0. Commit is this leader's.
	Match  uint64
	Commit uint64
}

// Prospect describes a peer. In mode Off, only Rank and Voter are set.
func (a *Arbiter) Prospect(id fabric.MemberID) Prospect {
	seen := Prospect{Rank: a.Rank(id), Voter: a.roster.isVoter(id)}
	p := a.roster.peer(id)
	if p == nil || a.mode == Off {
		return seen
	}

	isolated := p.suspected() || (a.roster.participates(p) && !a.roster.isConnected(id))
	seen.Unsteady = isolated || a.guard.isDisruptive(p) || a.budget.charges(p) >= allowance
	seen.Stalled = p.announces(flagApplyStalled)
	seen.Commit = a.raft.commit

	// An entry of an older term may not be the leader's. A voter that cannot endorse may have been rolled back.
	if p.row.lower.term == a.raft.term && (a.abstention.canEndorse(id) || !seen.Voter) {
		seen.Match = p.row.lower.index
	}
	return seen
}

// SuccessorDue returns the time by which the transfer of leadership that a leader has announced must have
// succeeded. It is in the past if there is none.
func (a *Arbiter) SuccessorDue() time.Duration {
	l := a.leader
	if l.lastLeader == l.successor {
		// It has won, but the program learns of that only after a sync.
		return min(l.successorUntil, l.adoptedAt+a.cfg.attemptTimeout()/2)
	}
	return l.successorUntil
}

// IsVoter reports whether a member is a voter.
func (a *Arbiter) IsVoter(id fabric.MemberID) bool { return a.roster.isVoter(id) }

// Unranked returns a live voter that takes no part in placement, or 0 if all do.
func (a *Arbiter) Unranked() fabric.MemberID { return a.roster.unranked(0) }

// Describe fills in what the arbiter knows of v, apart from what Prospect tells. It reuses v.Peers.
func (a *Arbiter) Describe(v *placement.View) {
	members := &a.roster.members
	*v = placement.View{
		Peers:     v.Peers[:0],
		IsVoter:   a.roster.isVoter(a.cfg.Self),
		HasLeader: a.detector.trustsLeader(),
		LastIndex: a.raft.position.lower.index,
		Epoch:     members.Epoch,
		Busy:      len(members.Outgoing) > 0 || a.leader.transfer != 0,
	}

	for _, p := range a.roster.peers {
		v.Peers = append(v.Peers, placement.Peer{
			ID:         p.id,
			Voter:      a.roster.isVoter(p.id),
			Rank:       a.Rank(p.id),
			Reports:    p.row.is(flagReports),
			Report:     p.row.report,
			ReportedAt: p.rowAt,
		})
	}

	leads := a.raft.role == roleLeader && a.leader.claim == leaderClaim(a.raft.term, a.cfg.Self)
	if leads && a.Unranked() == 0 {
		v.Term = a.raft.term
	}
}

// rank returns the rank of a member by its own account. A member that has published none is assumed to be
// configured like this one.
//
// Members that ordered the nominees differently would split their endorsements. Priorities and distances therefore
// count only if all that may endorse go by them.
func (f facts) rank(id fabric.MemberID) placement.Rank {
	rank := placement.Rank{ElectionTimeout: f.cfg.ElectionTimeout}
	report := f.roster.report
	if id != f.cfg.Self {
		report = placement.Report{Distance: placement.Unknown}
	}

	if p := f.roster.peer(id); p != nil && p.seen {
		rank.ElectionTimeout = p.row.electionTimeout
		report = p.row.report
	}

	// Some members may still hear the claimant that they are replacing.
	if f.roster.unranked(f.leader.claim.member) == 0 {
		rank.Priority = report.Priority
		rank.Distance = report.Distance
	}
	return rank
}

// unranked returns a live voter other than except that takes no part in placement, or 0. A voter that is down
// does not count, because a member that has restarted since knows nothing of it.
func (r *roster) unranked(except fabric.MemberID) fabric.MemberID {
	if !r.reports || r.mode != On {
		return r.cfg.Self
	}
	for _, p := range r.peers {
		takesPart := p.announces(flagReports) && p.announces(flagActs)
		if p.id != except && r.isVoter(p.id) && !p.suspected() && !takesPart {
			return p.id
		}
	}
	return 0
}
