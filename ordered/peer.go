package ordered

import (
	"maps"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// peer holds the endpoint's state for another member, apart from the state in the core and the
// failure detector.
type peer struct {
	id            fabric.MemberID
	incarnation   uint64 // incarnation in the peer's newest state update
	version       uint64
	directVersion uint64 // version of the newest state update that arrived without a relay
	latestTime    int64  // latest timestamp in the peer's newest state update, even if that update was rejected
	stall         stallState
	behindSince   time.Duration // when the peer first reported an older view
	isBehind      bool
	unsent        []Send // frames waiting for retransmission to the peer
}

// notifyNonMember sends the current view to a non-member whose published state (row) shows an older
// view. That process may have been unreachable when it was removed. Each one is notified at most
// once per IdleHeartbeat.
func (e *Endpoint) notifyNonMember(row *fabric.Row) {
	raw, ok := fabric.FindSection(row.Sections, fabric.SectionBarrier)
	if view, known := barrier.SectionView(&raw); ok && known && e.core.viewID.Replaces(view) && e.canReach(row.Owner) && e.now.Mono >= e.notifyAgainAt[row.Owner] {
		maps.DeleteFunc(e.notifyAgainAt, func(_ fabric.MemberID, again time.Duration) bool { return e.now.Mono >= again })
		e.notifyAgainAt[row.Owner] = e.now.Mono + e.cfg.IdleHeartbeat
		e.core.sendView(row.Owner)
	}
}

// setMember adds a peer to a set or removes it. It deletes the key, so that the set does not grow
// as members are replaced.
func setMember(set map[fabric.MemberID]bool, peer fabric.MemberID, in bool) {
	if in {
		set[peer] = true
	} else {
		delete(set, peer)
	}
}

// Restarted discards the recorded incarnation of a peer, so that its next state update is accepted
// even if the incarnation is lower. Call it when the recorded incarnation turns out to be wrong.
func (e *Endpoint) Restarted(id fabric.MemberID) {
	if p := e.peer(id); p != nil {
		p.incarnation, p.version, p.directVersion = 0, 0, 0
	}
	e.core.barrier.ForgetRow(id)
}
