package engine

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
)

// A DiskEvent is of a member that came back with less on its disk than it had: this one, or another one.
type RollbackEvent struct {
	Kind   RollbackEventKind
	Member fabric.MemberID
	// Previous is what it had, Has what it came back with: DiskWentBack.
	Previous, Current wire.LogPosition
	// Other is whom the leader hands over to: DiskHandover. Who would be next, 0 if nobody: DiskStays. The leader: DiskStock.
	Other fabric.MemberID
	// Lacks is how many committed entries Other lacks: DiskStays.
	Lacks uint64
	// Missing are the voters that have not said what they know: DiskWaits.
	Missing []fabric.MemberID
	// Took is the time since it came back: DiskMended.
	Took time.Duration
}

// RollbackEventKind says what a DiskEvent reports.
type RollbackEventKind uint8

const (
	// RollbackDetected: Member has less than it had. All members say so, once for each process.
	RollbackDetected RollbackEventKind = iota + 1
	// RollbackRecovered: it has caught up with a leader that was elected since.
	RollbackRecovered
	// RollbackHandover: this member leads, and hands over to Other: a new leader asks Member anew what it has.
	RollbackHandover
	// RollbackNoSuccessor: this member leads on, as nobody else is far enough.
	RollbackNoSuccessor
	// RollbackWaiting: this member promises nothing before Missing are back. Nobody else may know what it forgot.
	RollbackWaiting
	// RollbackNoHandover: this member waits for another leader, and Other, which leads, does not hand over: etcdctl move-leader helps.
	RollbackNoHandover
	// RollbackFatal reports that the leader, Other, has told this member to commit entries up to Had.LastIndex, which its log, Has,
	// lacks. Raft would panic, so the caller must stop the member. It does not occur with Config.Recover.
	RollbackFatal
)

// RollbackState is what is known of a member's disk.
type RollbackState struct {
	// Position is how far it has come.
	Position wire.LogPosition
	// Querying: it has just started, and promises nothing before the others have said what they know of it. Of this member only.
	Querying bool
	// RolledBack: it came back with Has, which is less than Had, and is not mended yet.
	RolledBack        bool
	Previous, Current wire.LogPosition
}

// RollbackState says what is known of the disk of a member, this one or a peer; false: nothing.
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
