package groupsim

const checkState = "state machine safety"

// A commit describes an entry at the time when it was first applied.
type commit struct {
	term  uint64
	state state  // the state after the entry
	by    uint64 // the term of the replica that applied it; it was committed in this term or earlier
}

// checkStateMachine checks that r, which has just applied an entry or a snapshot of the given term,
// has the same state as every other replica had at that index.
func (c *cluster) checkStateMachine(r *replica, term uint64) {
	g := r.g
	if r.applied == g.commitIndex()+1 {
		if c.cfg.bug != splitBrain { // That bug is meant for checkElectionSafety.
			c.checkDurability(g, r.applied, term)
		}
		g.committed = append(g.committed, commit{term: term, state: r.state, by: r.term})
	}

	known := r.applied <= g.commitIndex()
	agrees := known && g.committed[r.applied].term == term && g.committed[r.applied].state == r.state
	if !agrees {
		c.fail(checkState, g, "host %v has a different state at index %d than the first replica that applied it",
			r.host.id, r.applied)
	}
}
