package ordered

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// departure is the part of a service that implements Group.Leave.
type departure struct {
	*local
	roster   *roster
	throttle *throttle
	uploader *uploader
	state    *stateTransfer
	channels *channels

	begun bool

	// leavers lists the members of the view whose kindLeaving has been delivered, by their latest one. Of
	// several members that leave at once, the last one thus knows that it is.
	leavers []leaver
	// sent describes the local member's latest kindLeaving, and seq is its sequence number.
	sent      leaveNotice
	seq       uint64
	delivered bool

	// connectedAt is the last time at which the member could hear a majority of the voters.
	connectedAt time.Duration
}

type leaver struct {
	instance viewchange.Instance
	isJoiner bool // A joiner leaves without looking for a successor.
}

// A leaveNotice describes when a kindLeaving was sent. It is repeated in each view, because new members
// have not seen it, and when a joiner has become current.
type leaveNotice struct {
	view     uint64
	isJoiner bool
}

// checkFinished returns an error while other members depend on the local one.
func (d *departure) checkFinished() error {
	if consumers := d.channels.owedConsumers(); len(consumers) > 0 {
		d.throttle.probe(consumers...)
		return fmt.Errorf("ordered: members %v had not received all keyed messages", consumers)
	}
	if len(d.uploader.uploads) > 0 {
		return errors.New("ordered: the member was sending a large message or the state")
	}
	if d.cfg.mode == modeVolatile && !d.handOver() {
		return ErrLastCopy
	}
	return nil
}

// handOver announces that a member of a volatile group leaves, and reports whether the group can do
// without its state.
func (d *departure) handOver() bool {
	hasOldState := !d.state.version.isZero()
	if d.view == nil {
		isVoter := slices.Contains(d.endpoint.ViewChange().Voters(), d.endpoint.Config().Self)
		return !hasOldState || !isVoter
	}

	// A joiner announces it too, because its donor may already count on it. The message is safe, so that a
	// member that has stopped cannot remain in the view when it is delivered.
	notice := leaveNotice{view: d.view.Number, isJoiner: d.roster.joining}
	if d.sent != notice {
		c := control{kind: kindLeaving}
		if !notice.isJoiner {
			c.at = d.last.at
		}

		d.delivered = false
		if seq, sent := d.orderAs(fabric.ClassSafe, c); sent {
			d.sent = notice
			d.seq = seq
		}
	}

	switch {
	case !d.delivered:
		return false
	case notice.isJoiner:
		return !hasOldState
	}
	return d.hasSuccessor()
}

// hasSuccessor reports whether another member has the state, and will find that the local one has left
// before it.
func (d *departure) hasSuccessor() bool {
	leavers := d.leavers
	indexOf := func(m viewchange.Instance) int {
		return slices.IndexFunc(leavers, func(l leaver) bool { return l.instance == m })
	}

	return slices.ContainsFunc(d.view.Members, func(m viewchange.Instance) bool {
		i := indexOf(m)
		mayHaveLeft := i >= 0 && (i <= indexOf(d.self) || leavers[i].isJoiner)
		return !mayHaveLeft && !isJoiner(d.roster.joiners, m.Member)
	})
}

// applyLeaving processes the kindLeaving e, whose position is zero if its sender was a joiner.
func (d *departure) applyLeaving(e *event, at position) {
	d.leavers = slices.DeleteFunc(d.leavers, func(l leaver) bool {
		return l.instance == e.From || !slices.Contains(d.view.Members, l.instance)
	})
	d.leavers = append(d.leavers, leaver{instance: e.From, isJoiner: at.isZero()})

	if e.From == d.self && e.Seq == d.seq {
		d.delivered = true
	}
}

// run notes whether the member hears a majority.
func (d *departure) run() {
	if !d.endpoint.Isolated() {
		d.connectedAt = d.now.Mono
	}
}

// isAlone reports whether waiting for other members is pointless.
func (d *departure) isAlone() bool {
	isOnlyVoter := slices.Equal(d.endpoint.ViewChange().Voters(), []fabric.MemberID{d.endpoint.Config().Self})
	if isOnlyVoter && d.delivered {
		return true
	}
	return d.now.Mono-d.connectedAt >= d.endpoint.Config().StallAfter
}
