package engine

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/placement"
)

// maxSuccessorLag is how many committed entries a peer may lack and still count as having caught up. During a
// transfer of leadership, raft accepts no writes until the successor has them all.
const maxSuccessorLag = 1000

// A trigger is a reason to transfer leadership.
type trigger uint8

const (
	forHealth    trigger = iota // the leader is impaired
	forPlacement                // another voter is clearly better placed
	forStall                    // the leader was elected although it cannot apply entries
	forShutdown                 // the leader is about to exit
	forOperator                 // the operator has named a successor
	numTriggers
)

// A ruling says what an objection means for a trigger.
type ruling uint8

const (
	ignore ruling = iota
	demote        // the peer comes after those without the objection
	refuse
)

// rulings holds a ruling for each trigger.
type rulings [numTriggers]ruling

// An objection is a possible reason against a peer as the successor.
type objection struct {
	rulings rulings
	applies bool
}

// Successors decides which peers may take over the leadership from this member, and in which order. The triggers
// decide only when a transfer is due, and whether a peer would be an improvement.
type Successors struct {
	*env
	dataCheck *DataCheck
	monitor   *health.Monitor // nil without Config.Health
}

// A successor is a peer as judged for one trigger.
type successor struct {
	id      fabric.MemberID
	refused bool
	demoted uint16 // a bit for each objection with the ruling demote
	rank    placement.Rank
	match   uint64 // the last index that the peer has acknowledged, or 0
}

// ForShutdown returns those of the given peers that may take over from a leader that shuts down, the best first.
// Equally good ones keep their order. status is the current one of the local raft.
func (s *Successors) ForShutdown(peers []fabric.MemberID, status *raft.Status) []fabric.MemberID {
	return s.choose(forShutdown, peers, status)
}

// OperatorMayChoose reports whether an operator may name a member as the successor.
func (s *Successors) OperatorMayChoose(id fabric.MemberID) bool {
	return !s.judge(forOperator, id, nil).refused
}

// choose returns those of the given peers that may take over, the best first.
func (s *Successors) choose(why trigger, peers []fabric.MemberID, status *raft.Status) (ids []fabric.MemberID) {
	var permitted []successor
	for _, id := range peers {
		if c := s.judge(why, id, status); !c.refused {
			permitted = append(permitted, c)
		}
	}

	slices.SortStableFunc(permitted, why.compare)
	for _, c := range permitted {
		ids = append(ids, c.id)
	}
	return ids
}

// compare returns a negative number if a is the better successor.
func (why trigger) compare(a, b successor) int {
	byObjections := cmp.Compare(a.demoted, b.demoted)
	byRank := a.rank.Compare(b.rank)
	byLog := cmp.Compare(b.match, a.match)

	switch why {
	case forStall:
		// There is only one attempt, and a peer with a shorter log may have just stopped.
		return cmp.Or(byObjections, byLog, byRank)
	case forShutdown:
		// The transfer waits for the log, so the caller's order breaks ties.
		return cmp.Or(byObjections, byRank)
	}
	return cmp.Or(byObjections, byRank, byLog)
}

// judge applies the rule to one peer. If status is nil, the rows tell how far the peer's log reaches. Raft's
// status also covers the peers that publish none.
func (s *Successors) judge(why trigger, id fabric.MemberID, status *raft.Status) successor {
	var seen election.Prospect
	if s.arbiter != nil {
		seen = s.arbiter.Prospect(id)
	}
	if status != nil {
		progress := status.Progress[uint64(id)]
		seen.Voter = !progress.IsLearner
		seen.Commit = status.GetCommit()
		seen.Match = 0
		if progress.State == tracker.StateReplicate {
			seen.Match = progress.Match
		}
	}

	var fitness health.Prospect
	if s.monitor != nil {
		fitness = s.monitor.Prospect(id)
	}
	data := s.dataCheck.checker.Peer(id)

	c := successor{id: id, rank: seen.Rank, match: seen.Match}
	c.rank.Condition = max(c.rank.Condition, fitness.Condition)
	caughtUp := seen.Match != 0 && seen.Match+maxSuccessorLag >= seen.Commit

	// The columns are health, placement, stall, shutdown and operator. An objection outweighs all those above
	// it. docs/design/elections.md#successors gives the reasons.
	for weight, o := range [...]objection{
		{rulings{ignore, refuse, ignore, ignore, ignore}, fitness.Sicker},
		{rulings{demote, refuse, demote, demote, ignore}, seen.Unsteady},
		{rulings{refuse, ignore, refuse, demote, ignore}, !caughtUp}, // The planner times the acks instead.
		{rulings{refuse, refuse, demote, demote, ignore}, data.Doubtful()},
		{rulings{demote, refuse, demote, demote, ignore}, fitness.Stopping},
		{rulings{refuse, refuse, refuse, demote, ignore}, seen.Stalled || fitness.CannotApply},
		{rulings{refuse, refuse, refuse, demote, ignore}, c.rank.Condition == placement.Suspected},
		{rulings{refuse, refuse, refuse, demote, ignore}, s.peers.isBarred(id)},
		{rulings{refuse, refuse, refuse, refuse, ignore}, !seen.Voter}, // etcd refuses the operator itself.
		{rulings{refuse, refuse, refuse, refuse, refuse}, data.Unfit},
	} {
		switch {
		case o.applies && o.rulings[why] == refuse:
			c.refused = true
		case o.applies && o.rulings[why] == demote:
			c.demoted |= 1 << weight
		}
	}
	return c
}
