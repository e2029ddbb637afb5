package simulate

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
)

const (
	checkL1 = "L1"

	// fencedEvery is the spacing of the log entries that are treated like etcd's lease grants and
	// revocations. Such an entry is "fenced": it may not be written while an earlier leader could
	// still consider itself the leader.
	fencedEvery = 4
	// confirmEvery is the interval at which a member that considers itself the leader asks its
	// engine to confirm that it still is.
	confirmEvery = 10 * time.Millisecond
	// renewalCycle is the time from one gap in the renewals to the next; see renewsAt.
	renewalCycle = 930 * time.Millisecond
	// windowPoll is the interval at which a waiting raft loop checks whether a window has ended.
	windowPoll = time.Millisecond
	// longestAssurance bounds how long a follower stays committed to its current leader after
	// acknowledging it, on the slowest clock.
	longestAssurance = 4 * electionTicks * raftTick
)

// confirmCheck checks that a deposed leader never concludes that it is still the leader (invariant
// L1). When a leader confirms its leadership, no leader of a later term may have done so, and no
// lease-like entry (see isFenced) of a later term may be committed.
type confirmCheck struct {
	fenced    uint64 // the latest term of a committed entry for which isFenced is true
	confirmed uint64 // the latest term whose leader was confirmed
	// excusedUntil is the time until which violations are ignored, because a restart or clock drift
	// has broken the assumptions of leader confirmation.
	excusedUntil time.Duration
}

func isFenced(e *raftpb.Entry) bool {
	return e.GetType() != raftpb.EntryNormal || e.GetIndex()%fencedEvery == 0
}

// fence returns how long raft's loop has to wait before it asks again whether it may write or send entries, so that no
// earlier leader can still consider itself the leader.
func (n *node) fence(entries []*raftpb.Entry) (wait time.Duration) {
	if !n.c.cfg.usesLeases() || len(entries) == 0 {
		return 0
	}

	// A window can end early.
	if n.eng.FenceTerm(n.instant(), entries[len(entries)-1].GetTerm()) > n.m.clock() {
		return windowPoll
	}

	for _, e := range entries {
		if isFenced(e) {
			wait = n.eng.Fence(n.instant(), e.GetTerm()) - n.m.clock()
		}
	}
	return time.Duration(float64(wait) / n.m.pace())
}

// storeWindow writes the engine's record of its windows.
func (n *node) storeWindow(w engine.Window) {
	n.sim.After(n.m.syncTime(), func() {
		n.m.disk.window = w
		n.features.Confirmer.WindowStored(n.instant())
		n.settle()
	})
}

// renewsAt reports whether leases are being renewed at the given time. Some seeds have gaps, in which a leader whose
// voters are near lets its confirmation expire.
func (c *Config) renewsAt(now time.Duration) bool {
	return c.Seed%5 != 3 || now%renewalCycle < renewalCycle/3
}

// confirm asks the engine whether this member is still the leader, as a lease renewal would, and
// checks the answer.
func (n *node) confirm() {
	n.sim.After(confirmEvery, n.confirm)
	k := &n.c.checks.confirms
	now := n.c.net.Now()

	// Confirmation assumes accurate clocks. Faults that have ended may leave a rounding error in skew.
	if n.m.skew < -1e-9 || n.m.skew > 1e-9 {
		k.excusedUntil = max(k.excusedUntil, now+longestAssurance)
	}

	if !n.leads || !n.c.cfg.renewsAt(now) {
		return
	}
	defer n.settle()
	if n.eng.Confirm(n.instant(), n.m.clock(), false) != engine.Confirmed {
		return
	}

	n.c.report.Confirmations++
	switch {
	case now < k.excusedUntil:
	case k.fenced > n.term:
		n.c.fail(checkL1, "%s confirms its leadership of term %d, "+
			"but a lease-related entry of the later term %d is already committed",
			n.m.id, n.term, k.fenced)
	case k.confirmed > n.term:
		n.c.fail(checkL1,
			"%s confirms its leadership of term %d, but the leader of the later term %d has already confirmed its own",
			n.m.id, n.term, k.confirmed)
	}
	k.confirmed = max(k.confirmed, n.term)
}

// started suspends the check for one election timeout, because a restarted member has forgotten
// its assurance to the leader.
func (k *confirmCheck) started(n *node) {
	k.excusedUntil = max(k.excusedUntil, n.c.net.Now()+electionTicks*raftTick)
}

func (k *confirmCheck) committed(entries []*raftpb.Entry) {
	for _, e := range entries {
		if isFenced(e) {
			k.fenced = max(k.fenced, e.GetTerm())
		}
	}
}
