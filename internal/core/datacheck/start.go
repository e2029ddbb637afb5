package datacheck

import "github.com/raftdv/dv/fabric"

// This file holds the rules for a member that starts. docs/design/integrity.md gives the
// reason for each.

// A Start describes a member that has replayed its log, and whose database is not verified yet.
type Start struct {
	Voter   bool
	Suspect bool
	// Ready is true once the member has caught up with the cluster's log.
	Ready  bool
	Leader fabric.MemberID
	// Witnesses holds the other voters.
	Witnesses []Witness
}

// A Witness is another voter, as a starting member sees it.
type Witness struct {
	Peer
	// Reachable is true if the voter is connected, or was a moment ago. Otherwise Peer describes it as it was last seen.
	Reachable bool
	// Silent is true if the voter is reachable, and has had the time to publish a digest.
	Silent bool
	// Awaited is true if the voter is reachable, and a comparison with it may still succeed.
	Awaited bool
}

// Quorum returns the size of a majority of the voters.
func (s *Start) Quorum() int { return (len(s.Witnesses)+s.votes())/2 + 1 }

func (s *Start) votes() int {
	if s.Voter {
		return 1
	}
	return 0
}

// Verified reports whether the database of a starting member belongs to the cluster's log.
//
// A majority verifies a database, with one exception. Two members that were restored from the same
// backup and then received the third member's log agree with each other, but are both wrong. A suspect
// therefore needs the agreement of a member that was not restored, if one applies the same log.
func Verified(s Start) bool {
	if !s.Ready {
		return false
	}

	agreeing := s.votes()
	var witnessed, confirmed, awaited bool
	for _, w := range s.Witnesses {
		if w.Relation == Equal {
			agreeing++
		}

		leads := w.ID == s.Leader
		if w.Relation == Unknown && (w.Awaited || leads) {
			awaited = true
		}

		// The log of a peer without digests cannot be compared, but this member applies the leader's.
		sameLog := w.Publishes && w.Log != Different

		// An operator who keeps the restored data stops the member that differs.
		testifies := w.Relation == Equal || (w.Relation == Different && w.Reachable)
		if !w.Suspect && testifies && (sameLog || leads) {
			witnessed = true
			confirmed = confirmed || w.Relation == Equal
		}
	}

	switch {
	case !s.Suspect:
		return agreeing >= s.Quorum()
	case witnessed:
		return confirmed
	default:
		// A voter that was not restored could still overrule the majority.
		return agreeing >= s.Quorum() && !awaited
	}
}

// Outvoted reports whether a majority of the voters differs from the starting member and agrees on other
// data. It is for majorities that include voters without digests, which a Checker cannot see. agree
// compares two voters with each other.
func Outvoted(s Start, agree func(a, b fabric.MemberID) bool) bool {
	var opponents []fabric.MemberID
	allPublish := true
	for _, w := range s.Witnesses {
		counts := s.Suspect || !w.Suspect
		if w.Relation == Different && counts {
			opponents = append(opponents, w.ID)
			allPublish = allPublish && w.Publishes
		}
	}
	if allPublish {
		return false
	}

	// Split off those that agree with the first opponent, until too few remain.
	for len(opponents) >= s.Quorum() {
		var rest []fabric.MemberID
		for _, id := range opponents[1:] {
			if !agree(opponents[0], id) {
				rest = append(rest, id)
			}
		}
		if len(opponents)-len(rest) >= s.Quorum() {
			return true
		}
		opponents = rest
	}
	return false
}
