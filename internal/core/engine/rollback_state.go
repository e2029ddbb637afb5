package engine

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// A RollbackEvent reports progress in detecting or recovering from a disk rollback of this member
// or a peer.
type RollbackEvent struct {
	Kind   RollbackEventKind
	Member fabric.MemberID
	// Previous and Current are the log positions of Member before and after its disk was rolled
	// back. They are set for RollbackDetected and RollbackFatal.
	Previous, Current wire.LogPosition
	// Other is the successor for RollbackHandover, the best candidate or 0 for RollbackNoSuccessor,
	// and the leader for RollbackNoHandover and RollbackFatal.
	Other fabric.MemberID
	// Lacks is the number of committed entries that Other lacks. It is set for RollbackNoSuccessor.
	Lacks uint64
	// Missing lists the voters that have not answered the member's startup query. It is set for
	// RollbackWaiting.
	Missing []fabric.MemberID
	// Took is the duration of the recovery. It is set for RollbackRecovered.
	Took time.Duration
}

// RollbackEventKind is the type of a RollbackEvent.
type RollbackEventKind uint8

const (
	// RollbackDetected means that Member started from a rolled-back disk. Every member emits it
	// once per incarnation of Member.
	RollbackDetected RollbackEventKind = iota + 1
	// RollbackRecovered means that Member has caught up again.
	RollbackRecovered
	// RollbackHandover means that this member transfers leadership to Other, which will probe the
	// log of Member afresh.
	RollbackHandover
	// RollbackNoSuccessor means that this member stays the leader because no other voter has all
	// committed entries.
	RollbackNoSuccessor
	// RollbackWaiting means that this member does not vote until the voters in Missing have
	// answered, because only they may know what it lost.
	RollbackWaiting
	// RollbackNoHandover means that this member needs a new leader to recover, but the leader Other
	// does not transfer leadership. An operator can use etcdctl move-leader.
	RollbackNoHandover
	// RollbackFatal means that the leader Other has told this member to commit entries up to
	// Previous.LastIndex, but its log ends at Current. Raft would panic, so the caller must stop
	// the member. The event does not occur with Config.Recover.
	RollbackFatal
)

// RollbackState describes a member's log position and whether its disk was rolled back.
type RollbackState struct {
	// Position is the member's latest known log position.
	Position wire.LogPosition
	// Querying is true while this member waits for answers to its startup query. It is always false
	// for a peer.
	Querying bool
	// RolledBack is true if the member was rolled back from Previous to Current and has not
	// recovered yet.
	RolledBack        bool
	Previous, Current wire.LogPosition
}

// RollbackState returns the state of the member id, which may be this member or a peer. ok is false
// if the state is unknown.
func (e *Engine) RollbackState(id fabric.MemberID) (s RollbackState, ok bool) {
	d, p := e.rollback, e.peer(id)
	switch {
	case d == nil:
		return s, false
	case id == e.cfg.Self:
		return RollbackState{d.position, d.querying, d.rolledBack && !d.querying, d.previous, d.start}, true
	case p == nil || p.history.position.Term == 0:
		return s, false
	}
	r := p.history
	return RollbackState{r.position, false, r.section.FenceTerm != 0, r.section.Previous, r.section.Start}, true
}
