package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// The demo asks the members for their state at intervals that grow from orderPollInterval to
	// maxOrderPollInterval.
	orderPollInterval    = 10 * time.Millisecond
	maxOrderPollInterval = 500 * time.Millisecond

	orderedFlag = "--dv-delivery=ordered"
)

var errDigestMismatch = errors.New("members delivered different messages, or in a different order")

// showOrder starts the cluster with ordered delivery, writes to it, and checks the order.
func (r *run) showOrder(ctx context.Context) (err error) {
	r.heading("1. Acknowledged, ordered, barrier-synchronized delivery (%d real members, %s)",
		r.cfg.Members, orderedFlag)
	args := slices.Concat(r.cfg.Args, []string{orderedFlag})
	r.ordered, err = r.start(ctx, cluster.Config{Binary: r.cfg.Binary, Args: args})
	if err != nil {
		return err
	}

	if len(r.cfg.Args) > 0 {
		if _, err := r.showRoutes(ctx, r.ordered); err != nil {
			return err
		}
	}
	if err := r.showDigests(ctx, r.ordered); err != nil {
		return err
	}
	return r.ordered.verify(ctx)
}

// showDigests checks that every frame is accounted for, and that all members have delivered the same
// messages in the same order. No member may have restarted, because that resets its counters.
func (r *run) showDigests(ctx context.Context, s *system) error {
	d, err := awaitDelivery(ctx, s)
	if err != nil {
		return err
	}

	r.detail("%d frames sent: %d acknowledged, %d reported lost", d.sent, d.acknowledged(), d.lost)
	for i, m := range s.Members() {
		o := d.orders[i]
		r.detail("%s delivered %d frames behind the barrier, digest %.16s", m.Name, o.DeliveredInView, o.Digest)
	}
	r.detail("The order is the same at every member. A frame can carry several of raft's messages.")
	r.showUnordered(d)
	return nil
}

// showUnordered says how many messages the running processes have sent outside the order, and why.
func (r *run) showUnordered(d *delivery) {
	for _, reason := range slices.Sorted(maps.Keys(d.unordered)) {
		if n := d.unordered[reason]; n > 0 {
			r.detail("So far, %d messages were sent outside the order %s.", n, explain(reason))
		}
	}
}

// explain describes a key of status.Order.NotSent.
func explain(reason string) string {
	switch reason {
	case "no-view":
		return "while the members were forming a view"
	case "addressee":
		return "to a member that was not in the view"
	}
	return "for the reason " + reason
}

// A delivery sums up what the members report about their traffic.
type delivery struct {
	// The senders count the frames that they have sent, lost, or are still waiting to have acknowledged.
	sent    uint64
	lost    uint64
	waiting uint64
	// The receivers count the frames that have arrived.
	received uint64

	unordered map[string]uint64 // see status.Order.NotSent
	orders    []status.Order
}

func sumDelivery(states []status.Member) *delivery {
	d := &delivery{unordered: map[string]uint64{}}
	for i := range states {
		d.add(&states[i])
	}
	return d
}

func (d *delivery) acknowledged() uint64 { return d.sent - d.lost - d.waiting }

// isSettled reports whether every frame is acknowledged or lost, and the acknowledged ones have arrived.
// A frame that was reported as lost may have arrived too.
func (d *delivery) isSettled() bool { return d.waiting == 0 && d.received >= d.acknowledged() }

func (d *delivery) add(m *status.Member) {
	d.orders = append(d.orders, *m.Order)
	for reason, n := range m.Order.NotSent {
		d.unordered[reason] += n
	}

	for _, peer := range m.Peers {
		for _, link := range peer.Links {
			for _, lane := range link.Lanes {
				d.sent += lane.Sent
				d.waiting += uint64(lane.Queued)
				d.received += lane.Delivered
				d.lost += lane.Lost
			}
		}
	}
}

// String describes the counters that must agree.
func (d *delivery) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "of %d frames, %d have arrived, %d are acknowledged and %d lost",
		d.sent, d.received, d.acknowledged(), d.lost)
	for _, o := range d.orders {
		fmt.Fprintf(&b, "; a member has delivered %d in view %d of %v", o.DeliveredInView, o.View, o.Members)
	}
	return b.String()
}

// awaitDelivery polls the members until no frame is in flight and all have delivered equally many.
func awaitDelivery(ctx context.Context, s *system) (*delivery, error) {
	deadline := time.Now().Add(verifyTimeout)
	for pause := orderPollInterval; ; pause = min(2*pause, maxOrderPollInterval) {
		states, err := s.states(ctx)
		if err != nil {
			return nil, fmt.Errorf("wait until all frames are acknowledged and delivered: %w", err)
		}
		d := sumDelivery(states)

		same, err := sameOrder(d.orders)
		if err != nil {
			return nil, err
		}
		if same && d.isSettled() {
			return d, nil
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("not all frames were acknowledged and delivered within %v: %v", verifyTimeout, d)
		}

		// On a busy machine, the current view can be younger than the last write.
		if d.orders[0].DeliveredInView == 0 {
			if err := writeFor(ctx, s.Cluster, s.acked, orderPollInterval); err != nil {
				return nil, err
			}
		}
		task.Sleep(ctx, pause)
	}
}

// sameOrder reports whether all members have delivered the same non-empty sequence of messages in
// the same membership view. It returns errDigestMismatch if they have delivered equally many
// messages but their hashes of the sequence differ.
func sameOrder(orders []status.Order) (bool, error) {
	first := orders[0]
	for _, o := range orders {
		sameView := o.Member && o.Origin == first.Origin && o.View == first.View
		if !sameView || o.DeliveredInView == 0 || o.DeliveredInView != first.DeliveredInView {
			return false, nil
		}
	}
	for _, o := range orders {
		if o.Digest != first.Digest {
			return false, errDigestMismatch
		}
	}
	return true, nil
}
