package ordered

import (
	"maps"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// peer is what an endpoint knows of another member, besides what core and detector know.
type peer struct {
	id            fabric.MemberID
	incarnation   uint64 // of its newest row
	version       uint64
	directVersion uint64 // of the newest row that came by no relay
	latestTime    int64  // latest time in its newest row, also if that was refused
	stall         stallState
	behindSince   time.Duration // when its row was first seen to show an older view
	isBehind      bool
	unsent        []Send // frames that did not reach it
}

// notifyNonMember sends the view to the owner of a row that is no member any more, if its row shows
// an older view: it may have been unreachable when it was removed. Each one is told at most once in
// an IdleBeat.
func (e *Endpoint) notifyNonMember(row *fabric.Row) {
	raw, ok := fabric.FindSection(row.Sections, fabric.SectionBarrier)
	if view, known := barrier.SectionView(&raw); ok && known && e.core.viewID.Replaces(view) && e.canReach(row.Owner) && e.now.Mono >= e.notifyAgainAt[row.Owner] {
		maps.DeleteFunc(e.notifyAgainAt, func(_ fabric.MemberID, again time.Duration) bool { return e.now.Mono >= again })
		e.notifyAgainAt[row.Owner] = e.now.Mono + e.cfg.IdleHeartbeat
		e.core.sendView(row.Owner)
	}
}

// setMember adds a peer to a set or removes it. Removed peers leave nothing behind, as members come
// and go.
func setMember(set map[fabric.MemberID]bool, peer fabric.MemberID, in bool) {
	if in {
		set[peer] = true
	} else {
		delete(set, peer)
	}
}

// Restarted says that a peer's next row is of another process, even if its incarnation is lower:
// the one known so far was wrong.
func (e *Endpoint) Restarted(id fabric.MemberID) {
	if p := e.peer(id); p != nil {
		p.incarnation, p.version, p.directVersion = 0, 0, 0
	}
	e.core.barrier.ForgetRow(id)
}
