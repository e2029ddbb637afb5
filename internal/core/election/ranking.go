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
	rank := a.roster.rank(id)
	if a.mode == Off {
		return placement.Rank{ElectionTimeout: rank.ElectionTimeout}
	}

	if p := a.roster.peer(id); p != nil && a.isReportedSuspect(p) {
		rank.Condition = placement.Suspected
	}
	return rank
}

// SuccessorDue returns the time by which the transfer of leadership that a leader has announced must have
// succeeded. It is in the past if there is none.
func (a *Arbiter) SuccessorDue() time.Duration { return a.leader.successorUntil }

// Unranked returns a voter that takes no part in placement, or 0 if all do.
func (a *Arbiter) Unranked() fabric.MemberID { return a.roster.unranked() }

// Describe fills in what the arbiter knows of v. It reuses v.Peers.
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

	allTakePart := a.mode == On && a.roster.unranked() == 0
	for _, p := range a.roster.peers {
		isVoter := a.roster.isVoter(p.id)
		if isVoter && !p.suspected() && !a.roster.participates(p) {
			allTakePart = false
		}

		connected := a.roster.participates(p) && a.roster.isConnected(p.id)
		trusted := !a.guard.isDisruptive(p) && a.budget.charges(p) == 0 && !p.row.is(flagApplyStalled)
		seen := placement.Peer{
			ID:         p.id,
			Voter:      isVoter,
			Rank:       a.Rank(p.id),
			Reports:    p.row.is(flagReports),
			Report:     p.row.report,
			ReportedAt: p.rowAt,
			Fit:        connected && trusted,
		}
		// An entry of an older term may not be the leader's.
		if p.row.lower.term == a.raft.term && p.row.is(flagCanEndorse) {
			seen.Match = p.row.lower.index
		}
		v.Peers = append(v.Peers, seen)
	}

	if allTakePart && a.raft.role == roleLeader && a.leader.claim == leaderClaim(a.raft.term, a.cfg.Self) {
		v.Term = a.raft.term
	}
}

// rank returns the rank of a member by its own account. A member that has published none is assumed to be
// configured like this one.
//
// Members that ordered the nominees differently would split their endorsements. Priorities and distances therefore
// count only if all voters go by them.
func (r *roster) rank(id fabric.MemberID) placement.Rank {
	rank := placement.Rank{ElectionTimeout: r.cfg.ElectionTimeout}
	report := r.report
	if id != r.cfg.Self {
		report = placement.Report{Distance: placement.Unknown}
	}

	if p := r.peer(id); p != nil && p.seen {
		rank.ElectionTimeout = p.row.electionTimeout
		report = p.row.report
		if p.row.is(flagApplyStalled) {
			rank.Condition = placement.Stalled
		}
	}

	if r.unranked() == 0 {
		rank.Priority = report.Priority
		rank.Distance = report.Distance
	}
	return rank
}

// unranked returns a voter whose last row had no report, or 0. It does not matter whether that voter is alive,
// because the members may disagree about that.
func (r *roster) unranked() fabric.MemberID {
	if !r.reports {
		return r.cfg.Self
	}
	for _, p := range r.peers {
		if p.rowAt != 0 && !p.row.is(flagReports) && r.isVoter(p.id) {
			return p.id
		}
	}
	return 0
}
