package groupsim

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
)

const checkDurable = "durability"

// checkDurability checks that an entry that is applied for the first time is on the disks of a
// majority. The leader may have committed it before it applied the latest configuration.
func (c *cluster) checkDurability(g *group, index, term uint64) {
	stored := 0 // bit i stands for host i
	for id, r := range g.replicas {
		has := g.tombstones[id] != nil // A deleted replica may have had the entry.
		if r != nil && r.lastIndex() > 0 {
			t, err := r.Term(index)
			has = t == term || errors.Is(err, raft.ErrCompacted)
		}
		if has {
			stored |= 1 << id
		}
	}

	hasMajority := func(conf configuration) bool { return isQuorum(stored, conf.ConfState) }
	lastTwo := g.confs[max(0, len(g.confs)-2):]
	if !slices.ContainsFunc(lastTwo, hasMajority) {
		c.fail(checkDurable, g, "index %d is applied before a majority has stored it%s", index, g.describe())
	}
}
