package multiraft

import (
	"cmp"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/core/retention"
)

// A Compaction holds what the caller needs to decide how far a replica's log may be compacted. The caller passes
// Log and Needs to Meter, while it continues to serve the core.
type Compaction struct {
	Log   raft.Storage
	Needs []retention.Need
	Meter *retention.Meter
}

// Compaction returns the needs of a replica's followers that conflict with a compaction up to index.
func (c *Core) Compaction(now time.Duration, id ID, index uint64) (Compaction, error) {
	g, err := c.lookup(now, id)
	if err != nil {
		return Compaction{}, err
	}

	var first uint64
	c.guard(g, func() { first, err = g.storage.FirstIndex() })
	if err := cmp.Or(g.err, err); err != nil {
		return Compaction{}, err
	}

	s := g.node.Status()
	return Compaction{Log: g.storage, Needs: g.catchUps.Needs(now, &s, first-1, index), Meter: &g.meter}, nil
}
