package engine

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Raft adopts and stores any higher term, and can hold no election after the highest. One message could thus
// end a cluster for good. A fixed limit would only move that point, so the ceiling grows by one term per
// microsecond, which is faster than any cluster holds elections.

// baseTermCeiling is the ceiling when the clock reads 1970 or earlier. It takes 34 years to reach with an
// election every millisecond, so a wrong clock does not affect a cluster that was never attacked.
const baseTermCeiling = 1 << 40

// isPossibleTerm reports whether a cluster can have reached the term by now.
func (e *Engine) isPossibleTerm(term uint64) bool {
	sinceEpoch := time.Duration(max(e.instant.Clock.Nanos, 0))
	if term <= baseTermCeiling+uint64(sinceEpoch.Microseconds()) {
		return true
	}

	// The cluster may have passed the ceiling while it ran stock etcd, or before the clock was set back.
	return term <= e.startTerm || term-e.startTerm <= uint64(e.now.Microseconds())
}

// dropImpossibleTerm discards and reports a message whose term is above the ceiling.
func (e *Engine) dropImpossibleTerm(from fabric.MemberID, m *raftpb.Message) {
	e.out.discard(m)
	if e.arbiter != nil {
		e.arbiter.DroppedTerm(e.now, from, m.GetTerm())
		e.takeArbiter()
	}
}
