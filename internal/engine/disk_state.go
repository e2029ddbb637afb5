package engine

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
)

// A DiskEvent is of a member that came back with less on its disk than it had: this one, or another one.
type DiskEvent struct {
	Kind   DiskEventKind
	Member fabric.MemberID
	// Had is what it had, Has what it came back with: DiskWentBack.
	Had, Has wire.LogPosition
	// Other is whom the leader hands over to: DiskHandover. Who would be next, 0 if nobody: DiskStays. The leader: DiskStock.
	Other fabric.MemberID
	// Lacks is how many committed entries Other lacks: DiskStays.
	Lacks uint64
	// Missing are the voters that have not said what they know: DiskWaits.
	Missing []fabric.MemberID
	// Took is the time since it came back: DiskMended.
	Took time.Duration
}

// DiskEventKind says what a DiskEvent reports.
type DiskEventKind uint8

const (
	// DiskWentBack: Member has less than it had. All members say so, once for each process.
	DiskWentBack DiskEventKind = iota + 1
	// DiskMended: it has caught up with a leader that was elected since.
	DiskMended
	// DiskHandover: this member leads, and hands over to Other: a new leader asks Member anew what it has.
	DiskHandover
	// DiskStays: this member leads on, as nobody else is far enough.
	DiskStays
	// DiskWaits: this member promises nothing before Missing are back. Nobody else may know what it forgot.
	DiskWaits
	// DiskStock: this member waits for another leader, and Other, which leads, does not hand over: etcdctl move-leader helps.
	DiskStock
	// DiskFatal reports that the leader, Other, has told this member to commit entries up to Had.LastIndex, which its log, Has,
	// lacks. Raft would panic, so the caller must stop the member. It does not occur with Config.Recover.
	DiskFatal
)

// DiskState is what is known of a member's disk.
type DiskState struct {
	// Spot is how far it has come.
	Spot wire.LogPosition
	// Asks: it has just started, and promises nothing before the others have said what they know of it. Of this member only.
	Asks bool
	// Back: it came back with Has, which is less than Had, and is not mended yet.
	Back     bool
	Had, Has wire.LogPosition
}

// Disk says what is known of the disk of a member, this one or a peer; false: nothing.
func (e *Engine) Disk(id fabric.MemberID) (s DiskState, ok bool) {
	d, p := e.disk, e.peer(id)
	switch {
	case d == nil:
		return s, false
	case id == e.cfg.Self:
		return DiskState{d.spot, d.asking, d.back && !d.asking, d.had, d.start}, true
	case p == nil || p.remembered.spot.Term == 0:
		return s, false
	}
	r := p.remembered
	return DiskState{r.spot, false, r.said.FenceTerm != 0, r.said.Previous, r.said.Start}, true
}
