package simulate

// leaderCheck checks that each term has at most one leader.
type leaderCheck struct {
	of map[uint64]*member
}

func (l *leaderCheck) leads(n *node) {
	if other := l.of[n.term]; other != nil && other != n.m {
		n.c.fail(checkLeader, "%s and %s are both leaders of term %d", other.id, n.m.id, n.term)
	}
	l.of[n.term] = n.m
	n.c.checks.commits.newLeader(n)
}
