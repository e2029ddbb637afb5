package groupsim

const checkElection = "election safety"

// checkElectionSafety checks that r, which is a leader, is the only leader of its term.
func (c *cluster) checkElectionSafety(r *replica) {
	other, ok := r.g.leaders[r.term]
	switch {
	case !ok:
		r.g.leaders[r.term] = r.host.id
		c.count("leaders elected")
		c.trace(r.g, "host %v leads term %d", r.host.id, r.term)
	case other != r.host.id:
		c.fail(checkElection, r.g, "hosts %v and %v are both leaders of term %d", other, r.host.id, r.term)
	}
}
