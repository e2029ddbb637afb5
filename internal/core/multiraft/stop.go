package multiraft

import (
	"fmt"
	"slices"
)

// Raft panics when a replica's storage fails or contradicts the rest of its group. A host has other
// groups to serve, so the core stops only that replica. To its peers, a stopped replica looks like a
// removed one.

// guard calls f, which uses the raft node of g. If f panics, guard stops the replica. Calls of guard
// must not be nested, because the outer f would continue to use the node.
func (c *Core) guard(g *group, f func()) {
	if err := catch(f); err != nil {
		c.stop(g, err)
	}
}

// catch calls f, and converts a panic to an error.
func catch(f func()) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case error:
			err = fmt.Errorf("raft panicked: %w", p) // It may be an error of the program's storage.
		default:
			err = fmt.Errorf("raft panicked: %v", p)
		}
	}()

	f()
	return nil
}

// stop stops a replica for the given reason, which the next batch reports.
func (c *Core) stop(g *group, reason error) {
	g.err = fmt.Errorf("group %d: %w: %w", g.id, ErrReplicaStopped, reason)
	c.detach(g)
	c.stopped[g.id] = g.err
	c.unreported = append(c.unreported, g)
}

// reportStopped adds a Ready to the batch for each replica that has stopped since the last batch.
func (c *Core) reportStopped(batch []Ready) []Ready {
	for _, g := range c.unreported {
		batch = append(batch, Ready{Group: g.id, Err: g.err, Loss: g.loss})
		c.batch = append(c.batch, stored{group: g})
	}
	c.unreported = nil
	return batch
}

// forgetStopped discards a stopped replica, so that the group can be added again.
func (c *Core) forgetStopped(id ID) {
	delete(c.stopped, id)
	c.unreported = slices.DeleteFunc(c.unreported, func(g *group) bool { return g.id == id })
}
