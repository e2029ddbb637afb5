package ordered

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A watchdog reports what keeps a member from working: members with different modes, and the lack of a view, of a
// majority or of deliveries.
type watchdog struct {
	*local

	otherMode bool // whether a member of this view has another mode
	modeSent  bool
	// readyAt is the last time at which the member could send, or warned that it could not.
	readyAt time.Duration

	isolated bool // see State.Isolated
	// contradictedSince is when the member's situation ceased to agree with isolated, or never.
	contradictedSince time.Duration

	// These fields belong to checkProgress.
	reached      position
	waitingSince time.Duration
	checkedAt    time.Duration
}

// install prepares for a new view.
func (w *watchdog) install() {
	w.otherMode = false
	w.modeSent = false

	// A majority has decided the view.
	w.isolated = false
	w.contradictedSince = never
}

// checkMode warns, once per view, if the sender of a control message has another mode. It stops a member
// that has strayed into a durable group.
func (w *watchdog) checkMode(from fabric.MemberID, c *control) {
	if c.mode == w.cfg.mode {
		return
	}

	err := fmt.Errorf("member %v has %v, but this member has %v; "+
		"set Snapshot, Restore and Durable on all members or on none", from, c.mode, w.cfg.mode)
	if !w.otherMode {
		w.otherMode = true
		w.warn("%w", err)
	}

	// The durable members would wait for this one's reports forever.
	if c.kind == kindReport {
		w.fail(err)
	}
}

// sendMode lets a member with another mode notice the difference too.
func (w *watchdog) sendMode() {
	if w.otherMode && !w.modeSent {
		w.modeSent = w.order(control{kind: kindMode})
	}
}

// These times are in units of StallAfter.
const (
	// isolatedStalls is how long a member must be without a working majority to count as isolated. It exceeds
	// a view change that has to wait for a stalled member.
	isolatedStalls = 3
	// reconnectedStalls is how long the majority must be back if no new view proves that. A member hears the
	// others before it learns that they have excluded it.
	reconnectedStalls = 1
)

// checkMajority decides whether the member is isolated.
func (w *watchdog) checkMajority() {
	// A member that hears a majority still cannot send if those voters have lost their votes.
	lacksMajority := w.endpoint.Isolated() || !w.endpoint.ViewChange().CanSend()
	if w.view == nil || lacksMajority == w.isolated {
		w.contradictedSince = never
		return
	}

	w.contradictedSince = min(w.contradictedSince, w.now.Mono)
	stalls := (w.now.Mono - w.contradictedSince) / w.endpoint.Config().StallAfter
	switch {
	case w.isolated && stalls >= reconnectedStalls:
		w.isolated = false
		w.contradictedSince = never
	case !w.isolated && stalls >= isolatedStalls:
		w.isolated = true
		w.contradictedSince = never
		w.warn("this member is not ready, because it works with no majority of the voters %v; it hears the "+
			"members %v; check the other voters, the network and this member's disk",
			w.view.Config.Voters, w.endpoint.Hears())
	}
}

// noViewStalls is how long, in units of StallAfter, a member waits for a view between two warnings.
const noViewStalls = 10

// checkView warns if the member has long been without a view.
func (w *watchdog) checkView() {
	e := w.endpoint
	b := e.ViewChange()
	if b.CanSend() {
		w.readyAt = w.now.Mono
		return
	}

	waited := w.now.Mono - w.readyAt
	if waited < noViewStalls*e.Config().StallAfter {
		return
	}
	w.readyAt = w.now.Mono

	if e.View().Origin == 0 || !slices.Contains(b.Voters(), e.Config().Self) {
		w.warn("this member is no voter of any group, and is linked to the members %v; "+
			"add it with AddVoter at one of them, or create a group with Found", e.Linked())
		return
	}
	w.warn("this member has had no usable view for %v, and hears the members %v; a view needs a majority "+
		"of the voters %v with their directories; check that this member is still a voter, "+
		"and that Network.Peers lists the present ones; if most directories are lost for good, see Recover",
		waited.Round(time.Second), e.Hears(), b.Voters())
}

// checkProgress warns if the group has waited for longer than invariant V3 allows for one faulty member. reached is
// the last entry that the application may receive, and awaited lists the members for which the next one waits.
func (w *watchdog) checkProgress(reached position, awaited func() []fabric.MemberID) {
	now := w.now.Mono
	if reached != w.reached {
		w.reached = reached
		w.waitingSince = now
		w.checkedAt = now
	}

	stallAfter := w.endpoint.Config().StallAfter
	if now-w.checkedAt < stallAfter {
		return
	}
	w.checkedAt = now

	members := awaited()
	if len(members) == 0 {
		w.waitingSince = now
		return
	}

	if waited := now - w.waitingSince; waited > endpoint.MaxWaitStalls*stallAfter {
		w.waitingSince = now
		w.warn("no message has been delivered for %v, because the group waits for the members %v; "+
			"check their links and disks, and that their programs call Receive", waited.Round(time.Second), members)
	}
}
