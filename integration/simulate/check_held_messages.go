package simulate

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// This file checks that the arbiter delays an incoming raft message for no longer
// than an election timeout (invariant E3). By then the message must
// have been passed to raft or reported as discarded. Time is measured on the member's own clock,
// and the member's timers do not fire while it is paused or down.

// heldCheck checks that no raft message is held back for longer than limit (invariant E3). A zero
// limit disables the check.
type heldCheck struct{ limit time.Duration }

// overdue reports whether h has been held for too long. It allows a small margin because a timer
// may fire a nanosecond late for each change of the clock rate.
func (k *heldCheck) overdue(n *node, h *heldMessage) bool {
	deadline := max(h.since, n.m.upClock) + k.limit

	// A vote may wait for the query of rollback detection before it reaches the arbiter.
	isVote := h.m.GetType() == raftpb.MsgVote || h.m.GetType() == raftpb.MsgVoteResp
	if isVote && n.options.RollbackDetection {
		deadline += k.limit
	}
	return k.limit > 0 && n.m.clock() > deadline+time.Microsecond
}

// released checks a held message when it is passed to raft or discarded.
func (k *heldCheck) released(n *node, h *heldMessage) {
	if k.overdue(n, h) {
		n.c.fail("E3", "member %s delayed %v from %x for %v, which exceeds the limit",
			n.m.id, h.m.GetType(), h.m.GetFrom(), n.m.clock()-h.since)
	}
}

// look reports messages that are overdue and still held.
func (k *heldCheck) look(c *cluster) {
	for _, m := range c.members {
		if !m.running() {
			continue
		}

		for i := range m.node.held {
			if h := &m.node.held[i]; k.overdue(m.node, h) {
				c.fail("E3", "member %s has not passed %v from %x to raft: it arrived at %v and has waited %v so far",
					m.id, h.m.GetType(), h.m.GetFrom(), h.since, m.clock()-h.since)
				return
			}
		}
	}
}
