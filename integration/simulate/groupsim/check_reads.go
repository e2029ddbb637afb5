package groupsim

const checkReads = "reads"

// checkRead checks that a read is answered once, at the replica that requested it, with an index
// that covers every entry that any replica had applied when the read began.
func (c *cluster) checkRead(r *replica, q *request, index uint64) {
	switch {
	case q.at != r:
		c.fail(checkReads, r.g, "host %v got the answer to read %x of another replica", r.host.id, q.number)
	case q.index != 0:
		c.fail(checkReads, r.g, "host %v got a second answer to read %x", r.host.id, q.number)
	case index < q.floor:
		c.fail(checkReads, r.g, "read %x at host %v has index %d, but index %d was applied before it began",
			q.number, r.host.id, index, q.floor)
	}

	q.index = index
	c.count("reads answered")
}
