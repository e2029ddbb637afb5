package simulate

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/engine"
)

const (
	checkL1 = "L1"

	// fencedEvery makes every so many entries fenced, as lease grants and revocations are in etcd.
	fencedEvery = 4
	// confirmEvery is the interval at which a member that considers itself the leader requests a
	// confirmation.
	confirmEvery = 10 * time.Millisecond
	// longestPromise is the maximum duration of a promise on the slowest clock.
	longestPromise = 4 * electionTicks * raftTick
)

// confirmCheck checks L1: while a leader is confirmed, no fenced entry of a later term is committed
// and no leader of a later term has been confirmed.
type confirmCheck struct {
	fenced    uint64 // the latest term of a committed fenced entry
	confirmed uint64 // the latest term whose leader was confirmed
	// excusedUntil is the time at which the assumptions of L1 hold again after a restart or clock
	// drift.
	excusedUntil time.Duration
}

func isFenced(e *raftpb.Entry) bool {
	return e.GetType() != raftpb.EntryNormal || e.GetIndex()%fencedEvery == 0
}

// fence returns how long raft's loop has to wait before it writes or sends entries.
func (n *node) fence(entries []*raftpb.Entry) (wait time.Duration) {
	for _, e := range entries {
		if n.c.cfg.Leases && isFenced(e) {
			wait = n.eng.Fence(n.instant(), e.GetTerm()) - n.m.clock()
		}
	}
	return time.Duration(float64(wait) / n.m.pace())
}

// confirm requests a confirmation, as a lease renewal would, and checks the result.
func (n *node) confirm() {
	n.sim.After(confirmEvery, n.confirm)
	k, now := &n.c.checks.confirms, n.c.net.Now()
	if n.m.skew < -1e-9 || n.m.skew > 1e-9 {
		k.excusedUntil = max(k.excusedUntil, now+longestPromise)
	}
	if !n.leads {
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
		n.c.fail(checkL1, "%s is confirmed in term %d, but a fenced entry of term %d is committed", n.m.id, n.term, k.fenced)
	case k.confirmed > n.term:
		n.c.fail(checkL1, "%s is confirmed in term %d, after the leader of term %d was confirmed", n.m.id, n.term, k.confirmed)
	}
	k.confirmed = max(k.confirmed, n.term)
}

// started suspends the check until the promises of the member's previous incarnation have expired.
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
