package endpoint

import (
	"maps"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// peer holds the endpoint's state for another member, apart from the state in the core and the
// failure detector.
type peer struct {
	id fabric.MemberID

	incarnation   uint64 // incarnation of the newest row
	version       uint64 // version of the newest row
	directVersion uint64 // version of the newest row that arrived without a relay
	latestTime    int64  // latest timestamp in the newest row, even if that row was rejected
	// earlierVersions holds the values of version at the last two checks for stalls, the older one first.
	earlierVersions [2]uint64

	isBehind    bool          // whether the peer's row shows an older view
	behindSince time.Duration // when that began, or when the peer was last sent the view

	transfer     transfer          // use Endpoint.transferTo
	transferView viewchange.ViewID // the view to which transfer belongs

	stall  stallState
	stay   stay
	unsent []Send // frames waiting for retransmission to the peer
}

// notifyNonMember sends the current view to a non-member whose row shows an older view. That
// process may have been unreachable when it was removed. Each one is notified at most once per
// IdleHeartbeat.
func (e *Endpoint) notifyNonMember(row *fabric.Row) {
	raw, ok := fabric.FindSection(row.Sections, sectionid.Barrier)
	if !ok {
		return
	}
	view, known := viewchange.SectionView(&raw)
	if !known || !e.core.viewID.Replaces(view) {
		return
	}

	now := e.now.Mono
	if !e.canReach(row.Owner) || now < e.notifyAgainAt[row.Owner] {
		return
	}

	// The configuration does not bound the number of non-members, so drop the expired entries.
	maps.DeleteFunc(e.notifyAgainAt, func(_ fabric.MemberID, again time.Duration) bool { return now >= again })
	e.notifyAgainAt[row.Owner] = now + e.cfg.IdleHeartbeat
	e.core.sendView(row.Owner)
}

// Restarted discards the recorded incarnation of a peer, so that its next row is accepted even if
// the incarnation is lower. Call it when the recorded incarnation turns out to be wrong.
func (e *Endpoint) Restarted(id fabric.MemberID) {
	if p := e.peer(id); p != nil {
		p.incarnation = 0
		p.version = 0
		p.directVersion = 0
		p.earlierVersions = [2]uint64{}
	}
	e.core.viewChange.ForgetRow(id)
}
