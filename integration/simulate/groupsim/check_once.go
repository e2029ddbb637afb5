package groupsim

const checkAtMostOnce = "at most once"

// checkOnce checks that a proposal that r applies is committed at no other index, and in no other
// group than its own.
func (c *cluster) checkOnce(r *replica, q *request, index uint64) {
	switch {
	case q.at.g != r.g:
		c.fail(checkAtMostOnce, r.g, "proposal %x of group %d is committed at index %d", q.number, q.at.g.id, index)
	case q.index == 0:
		q.index = index
		c.count("proposals committed")
	case q.index != index:
		c.fail(checkAtMostOnce, r.g, "proposal %x is committed at indexes %d and %d", q.number, q.index, index)
	}
}
