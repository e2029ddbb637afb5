package simulate

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/engine"
)

const (
	checkL1 = "L1"

	// fencedEvery selects the entries that count as fenced: those whose index is a multiple of it.
	// A fenced entry must wait until no earlier leader can still be confirmed, like lease grants
	// and revocations in etcd.
	fencedEvery = 4
	// confirmEvery is the interval at which a member that considers itself the leader asks its
	// engine to confirm that it still is.
	confirmEvery = 10 * time.Millisecond
	// longestPromise bounds how long a follower's promise to the current leader can last on the
	// slowest clock.
	longestPromise = 4 * electionTicks * raftTick
)

// confirmCheck checks that a deposed leader is never confirmed as the current one (invariant L1).
// While a leader is confirmed, no entry of a later term for which isFenced is true may be
// committed, and no leader of a later term may have been confirmed.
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

// fence returns how long raft's loop has to wait before it writes or sends entries.
func (n *node) fence(entries []*raftpb.Entry) (wait time.Duration) {
	for _, e := range entries {
		if n.c.cfg.Leases && isFenced(e) {
			wait = n.eng.Fence(n.instant(), e.GetTerm()) - n.m.clock()
		}
	}
	return time.Duration(float64(wait) / n.m.pace())
}

// confirm asks the engine whether this member is still the leader, as a lease renewal would, and
// checks the answer.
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

// started suspends the check for one election timeout, because a restarted member has forgotten the
// promises that it made to the leader.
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
