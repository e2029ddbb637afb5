package simulate

// This file checks liveness: after all faults have ended, the cluster serves requests and every
// member catches up. The fault-free period at the end of a run is long, so this is not a check of
// recovery time.

// caughtUp checks that all running voters have applied the same entries as the leader.
func (c *cluster) caughtUp() {
	leader := c.leader()
	if leader == nil {
		c.fail(checkLive, "no leader at the end of the run")
		return
	}

	for _, m := range c.members {
		if !m.isRunningVoter(leader.node.conf) {
			continue
		}
		if n := m.node; n.applied != leader.node.applied || n.state != leader.node.state {
			c.fail(checkLive, "%s has applied index %d at the end of the run, but leader %s has applied %d",
				m.id, n.applied, leader.id, leader.node.applied)
		}
	}
}

// answered checks that at least one put succeeded after the last fault ended. With quorum reads or shared reads,
// every get that began well after that time must also have succeeded.
func (cs *clients) answered() {
	if cs.healed < 0 {
		return
	}

	last := cs.c.net.Now() - settle
	for _, c := range cs.calls {
		unanswered := !c.put && !c.rejected && c.end == 0
		hadTime := c.at > last-calm/2 && c.at < last-callTimeout
		if unanswered && hadTime && (cs.c.cfg.hasFastFollowers() || cs.c.cfg.sharesReads()) {
			cs.c.fail(checkLive, "a get that began at %v received no response", c.at)
		}
	}

	for _, c := range cs.calls[cs.healed:] {
		if c.put && c.end != 0 {
			return
		}
	}
	cs.c.fail(checkLive, "no put succeeded after the last fault ended")
}
