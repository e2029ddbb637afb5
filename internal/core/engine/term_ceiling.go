package engine

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

// isPossibleTerm reports whether a cluster can have reached the term by now.
func (e *Engine) isPossibleTerm(term uint64) bool {
	ceiling := election.TermCeiling{SinceEpoch: time.Duration(e.instant.Clock.Nanos), Uptime: e.now, StartTerm: e.startTerm}
	return ceiling.Admits(term)
}

// dropImpossibleTerm discards and reports a message whose term is above the ceiling.
func (e *Engine) dropImpossibleTerm(from fabric.MemberID, m *raftpb.Message) {
	e.out.discard(m)
	if e.arbiter != nil {
		e.arbiter.DroppedTerm(e.now, from, m.GetTerm())
		e.takeArbiter()
	}
}
