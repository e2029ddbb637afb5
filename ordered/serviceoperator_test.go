//go:build !race

package ordered

import (
	"errors"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

var (
	errG9      = errors.New("G9: the voters are not what their changes have reported")
	errUnsaved = errors.New("a change succeeded before a majority of the new voters had saved it")
)

// An operator founds a simulated group and changes its voters, with the inputs behind Found, AddVoter and
// RemoveVoter. It checks the outcomes.
type operator struct {
	sim *serviceSim

	views  map[uint64]*viewchange.View // the decided views, by number
	latest *viewchange.View
	// proposed holds, for each member, the latest epoch in which its addition or removal was proposed.
	proposed map[fabric.MemberID]uint64
	// saved holds, for each member, the latest epoch that it has ever saved.
	saved map[fabric.MemberID]uint64
	// recycles makes the operator restart removed members, and destroy their disks as early as it may.
	recycles bool
}

// A changeCall is a change of voters that a simulated application has begun.
type changeCall struct {
	change
	since uint64 // number of the latest decided view at its start
}

// found does to the disk of a stopped member what Found and Recover do.
func (o *operator) found(id fabric.MemberID, group uint64) {
	disk := o.sim.disks[id-1]
	stored, err := disk.readLog()
	if err != nil {
		panic(err)
	}

	write, votes := founding(id, group, stored)
	disk.apply(new(memberDir).encodeWrite(write))
	disk.votes = votes

	o.views = map[uint64]*viewchange.View{}
	o.proposed = map[fabric.MemberID]uint64{}
	o.saved = map[fabric.MemberID]uint64{}
	o.latest = &viewchange.View{Origin: group, Config: viewchange.Config{Epoch: group, Voters: []fabric.MemberID{id}}}
}

func (o *operator) isVoter(id fabric.MemberID) bool {
	return slices.Contains(o.latest.Config.Voters, id)
}

// begin starts a change at h, which must have no other.
func (o *operator) begin(h *host, member fabric.MemberID, add bool) *change {
	c := &changeCall{change: change{member: member, add: add}, since: o.latest.Number}
	h.pending = c
	h.changeVoters(h.instant(), &c.change)
	h.act()
	return &c.change
}

// cancel ends the change at h, as the end of its context does.
func (o *operator) cancel(h *host) {
	h.pending = nil
	h.changer.end()
}

// grow takes a step toward a group that includes ids, and reports whether it does.
func (o *operator) grow(ids ...fabric.MemberID) bool {
	missing := slices.DeleteFunc(slices.Clone(ids), o.isVoter)
	hosts := o.sim.running()
	first := slices.IndexFunc(hosts, func(h *host) bool { return o.isVoter(h.id) })
	if len(missing) > 0 && first >= 0 && hosts[first].pending == nil {
		h := hosts[first]
		h.later(0, func() {
			if h.pending == nil {
				o.begin(h, missing[0], true)
			}
		})
	}
	return len(missing) == 0
}

// randomChange sometimes begins or cancels a change at h. It takes no care that the change is reasonable.
func (o *operator) randomChange(h *host) {
	w := o.sim
	id := fabric.MemberID(1 + w.rand.IntN(len(w.hosts)))
	switch p := w.rand.IntN(100); {
	case h.pending != nil && p < 3:
		o.cancel(h)
	case h.pending == nil && p < 1:
		o.begin(h, id, o.isVoter(id))
	case h.pending == nil && p < 8:
		o.begin(h, id, !o.isVoter(id))
	}
}

// observe checks a member after each of its steps.
func (o *operator) observe(h *host) {
	if v := h.endpoint.View(); v != h.observed && v.Number > 0 && v.Origin == o.latest.Origin {
		h.observed = v
		o.recordView(h, v)
	}
	if h.endpoint.View().Origin == o.latest.Origin {
		o.saved[h.id] = max(o.saved[h.id], h.endpoint.ViewChange().SavedEpoch())
	}
	if c := h.pending; c != nil && c.attempt.proposed {
		o.proposed[c.member] = max(o.proposed[c.member], c.epoch)
	}
	if c := h.pending; c != nil && c.done {
		h.pending = nil
		o.checkOutcome(h, c)
	}

	if o.recycles && errors.Is(h.failure, ErrRemoved) {
		o.sim.counts["members told of their removal"]++
		o.sim.net.After(0, func() { o.recycle(h) })
	}
}

func (o *operator) recordView(h *host, v *viewchange.View) {
	if known := o.views[v.Number]; known != nil && known.ID() != v.ID() {
		o.sim.fail(errG9, h, "the views %v and %v have both been decided", known.ID(), v.ID())
	}
	o.views[v.Number] = v
	if v.Number > o.latest.Number {
		o.latest = v
	}
}

func (o *operator) checkOutcome(h *host, c *changeCall) {
	w := o.sim
	switch {
	case errors.Is(c.err, ErrRefused):
		w.counts["refused changes"]++
	case errors.Is(c.err, ErrConflict):
		w.counts["conflicting changes"]++
	case !o.hasHeld(c):
		w.fail(errG9, h, "the change of member %v has succeeded, but no view since its start shows it", c.member)
	case !o.isSaved(h.endpoint.View().Config.Epoch):
		w.fail(errUnsaved, h, "the change of member %v has succeeded with the saved epochs %v", c.member, o.saved)
	case c.add:
		w.counts["additions"]++
	default:
		w.counts["removals"]++
		isLatest := h.endpoint.View().Config.Epoch == o.latest.Config.Epoch
		if o.recycles && isLatest && w.rand.IntN(2) == 0 {
			w.net.After(0, func() { o.destroyRemoved(c.member) })
		}
	}
}

func (o *operator) hasHeld(c *changeCall) bool {
	for number := c.since; number <= o.latest.Number; number++ {
		if v := o.views[number]; v != nil && c.holdsIn(&v.Config) {
			return true
		}
	}
	return false
}

// isSaved reports whether the configuration of an epoch, or a later one, has been saved by most of its voters.
// Until then, a crash can make them depend on the disk of a removed member.
func (o *operator) isSaved(epoch uint64) bool {
	for _, v := range o.views {
		hasSaved := func(id fabric.MemberID) bool { return o.saved[id] >= v.Config.Epoch }
		if v.Config.Epoch >= epoch && v.Config.Majority(hasSaved) {
			return true
		}
	}
	return false
}

// recycle restarts a member that has stopped itself.
func (o *operator) recycle(h *host) {
	if o.sim.hosts[h.id-1] == h {
		o.sim.stopFor(h.id, o.sim.delay(50*time.Millisecond))
	}
}

// destroyRemoved destroys the disk of a removed member, unless the member is being added again.
func (o *operator) destroyRemoved(id fabric.MemberID) {
	if !o.isVoter(id) && !o.isChanging(id) {
		o.sim.counts["destroyed disks of removed members"]++
		o.sim.destroyDisk(id)
	}
}

// isChanging reports whether a member may be added or removed without a further call.
func (o *operator) isChanging(id fabric.MemberID) bool {
	concerns := func(h *host) bool { return h.pending != nil && h.pending.member == id }
	return o.proposed[id] == o.latest.Config.Epoch || slices.ContainsFunc(o.sim.running(), concerns)
}
