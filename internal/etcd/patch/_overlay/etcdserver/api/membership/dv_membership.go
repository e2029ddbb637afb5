package membership

import "sort"

// DVMembership returns the members, sorted by ID, and the number of members that have been removed.
// Both results describe the same configuration.
func (c *RaftCluster) DVMembership() (members []*Member, removed int) {
	c.Lock()
	defer c.Unlock()

	for _, m := range c.members {
		members = append(members, m.Clone())
	}
	sort.Sort(MembersByID(members))
	return members, len(c.removed)
}
