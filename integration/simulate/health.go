package simulate

import (
	"slices"
	"time"

	"github.com/raftdv/dv/internal/core/health"
)

// checkHealth fails if a member still has a symptom long after the last fault.
const checkHealth = "health"

// A diskMeter times the synchronous writes of one process, on its member's clock.
type diskMeter struct {
	pending  []time.Duration // when the writes in progress began, oldest first
	syncs    uint64
	syncTime time.Duration
	lastSync time.Duration // when the latest write that has returned began
}

func (m *diskMeter) begin(now time.Duration) { m.pending = append(m.pending, now) }

func (m *diskMeter) end(began, now time.Duration) {
	i := slices.Index(m.pending, began)
	m.pending = slices.Delete(m.pending, i, i+1)
	m.syncs++
	m.syncTime += now - began
	m.lastSync = began
}

func (m *diskMeter) read(now time.Duration) health.Disk {
	d := health.Disk{Syncs: m.syncs, SyncTime: m.syncTime, LastSync: now - m.lastSync}
	if len(m.pending) > 0 {
		d.Pending = now - m.pending[0]
	}
	return d
}

// sync calls done after a synchronous write that takes the given time.
func (n *node) sync(takes time.Duration, done func()) {
	began := n.m.clock()
	n.meter.begin(began)
	n.sim.After(takes, func() {
		n.meter.end(began, n.m.clock())
		done()
	})
}

// updateHealth passes the node's measurements to its engine if that is due. A leader that must not lead
// then passes leadership on.
func (n *node) updateHealth() {
	now := n.instant()
	if !n.features.Health.Due(now) {
		return
	}

	// The node applies entries as soon as its Ready loop sees that they are committed.
	local := health.Local{Committed: n.applied, Applied: n.applied, Disk: n.meter.read(now.Mono)}
	if h := n.c.cfg.hooks.health; h != nil {
		h(&local)
	}
	n.features.Health.Update(now, &local)

	if n.leads && n.features.Health.Monitor().TransferCause() != 0 {
		n.transferLeadership()
	}
}

func (n *node) transferLeadership() {
	transfer, ok := n.features.Health.BeginTransfer(n.instant(), new(n.rn.Status()))
	if !ok {
		return
	}

	n.c.trace("%s is impaired, and transfers leadership to %s", n.m.id, transfer.To)
	n.c.report.HealthTransfers++
	n.c.checks.bestLeader.superseded()
}

// checkHealthy checks that no running voter has a symptom at the end of the run.
func (c *cluster) checkHealthy() {
	leader := c.leader()
	if !c.cfg.Health || leader == nil {
		return
	}

	for _, m := range c.members {
		if !m.running() || !isVoter(leader.node.conf, uint64(m.id)) {
			continue
		}
		if own := m.node.features.Health.Monitor().Own(); own.Symptoms != 0 {
			c.fail(checkHealth, "%s still has symptoms at the end of the run: %+v", m.id, own)
		}
	}
}
