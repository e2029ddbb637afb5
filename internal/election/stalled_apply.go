package election

// This file keeps leadership away from a member that cannot apply entries, for example because it
// defragments its database. Such a member replicates and votes as usual. As the leader, it could do
// nothing that depends on its state machine: etcd would renew no lease. See "Members that cannot
// apply" in docs/decisions/0003-elections.md.

// SetApplyStalled records whether this member is unable to apply committed entries. The peers learn
// of a change with the next call of Advance.
func (a *Arbiter) SetApplyStalled(stalled bool) {
	a.applyStalled = stalled
}

// leaderMayReturn reports whether the suspected leader may still be alive, and raft by itself would
// still wait for it.
func (a *Arbiter) leaderMayReturn() bool {
	leader := a.peer(a.claim.member)
	if a.claim.kind != claimLead || leader == nil || leader.Down {
		return false
	}

	resigned := leader.seen && leader.row.claim == a.claim && leader.row.is(flagSuspects)
	raftTimedOut := a.own.raftTimedOutAt > leader.progressAt
	return !resigned && !raftTimedOut
}
