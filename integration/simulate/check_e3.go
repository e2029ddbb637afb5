package simulate

import "time"

// This file checks E3: a message for raft is held no longer than the value of Hold at its arrival.
// By then it must have been passed to raft or reported as discarded. Time is measured on the
// member's own clock, and its timers do not fire while it is paused or down.

// timeoutFactor returns the factor by which the arbiter currently scales AttemptTimeout and Hold.
func (n *node) pace() int64 { return max(1, int64(n.patience/electionPatience)) }

// heldCheck checks E3. A zero limit disables the check.
type heldCheck struct{ limit time.Duration }

// overdue reports whether h has been held for too long. It allows a small margin because a timer
// may fire a nanosecond late for each change of the clock rate.
func (k *heldCheck) overdue(n *node, h *keptMessage) bool {
	return k.limit > 0 && n.m.clock() > max(h.since, n.m.upClock)+time.Duration(h.pace)*k.limit+time.Microsecond
}

// released checks a held message when it is passed to raft or discarded.
func (k *heldCheck) over(n *node, h *keptMessage) {
	if k.overdue(n, h) {
		n.c.fail("E3", "%s held %v of %x for %v", n.m.id, h.m.GetType(), h.m.GetFrom(), n.m.clock()-h.since)
	}
}

// look reports messages that are overdue and still held.
func (k *heldCheck) look(c *cluster) {
	for _, m := range c.members {
		if m.dead || m.paused > 0 {
			continue
		}
		for i := range m.node.kept {
			if h := &m.node.kept[i]; k.overdue(m.node, h) {
				c.fail("E3", "%s holds %v of %x since %v, for %v so far", m.id, h.m.GetType(), h.m.GetFrom(), h.since, m.clock()-h.since)
				return
			}
		}
	}
}
