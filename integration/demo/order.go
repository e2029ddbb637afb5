package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/raftdv/status"
)

// orderPollInterval is how often the demo asks the members for their state.
const orderPollInterval = 10 * time.Millisecond

var errDigestMismatch = errors.New("members delivered different messages, or in a different order")

// showOrder writes to a cluster with ordered delivery. It checks that every frame is accounted for, and that
// all members have delivered the same messages in the same order.
func (r *run) showOrder(ctx context.Context) error {
	const flag = "--dv-delivery=ordered"
	r.heading("1. Acknowledged, ordered, barrier-synchronized delivery (%d real members, %s)", r.cfg.Members, flag)
	s, err := r.start(ctx, r.cfg.Binary, flag)
	if err != nil {
		return err
	}
	defer s.Close()

	d, err := awaitDelivery(ctx, s)
	if err != nil {
		return err
	}

	r.detail("%d frames sent: %d acknowledged, %d reported lost", d.sent, d.acknowledged, d.lost)
	for i, m := range s.Members() {
		o := d.orders[i]
		r.detail("%s delivered %d frames behind the barrier, digest %.16s", m.Name, o.DeliveredInView, o.Digest)
	}
	r.detail("The order is the same at every member.")
	for _, reason := range slices.Sorted(maps.Keys(d.unordered)) {
		if n := d.unordered[reason]; n > 0 {
			r.detail("%d messages were sent outside it %s.", n, explain(reason))
		}
	}
	return s.verify(ctx)
}

// explain describes a key of status.Order.NotSent.
func explain(reason string) string {
	if reason == "no-view" {
		return "while the members were forming a view"
	}
	return "for the reason " + reason
}

// A delivery sums up what the members report about their traffic.
type delivery struct {
	sent, acknowledged, lost uint64            // frames
	unordered                map[string]uint64 // see status.Order.NotSent
	orders                   []status.Order
}

func (d *delivery) add(m *status.Member) {
	d.orders = append(d.orders, *m.Order)
	for reason, n := range m.Order.NotSent {
		d.unordered[reason] += n
	}

	for _, peer := range m.Peers {
		for _, link := range peer.Links {
			for _, lane := range link.Lanes {
				d.sent += lane.Sent
				d.acknowledged += lane.Delivered
				d.lost += lane.Lost
			}
		}
	}
}

// awaitDelivery polls the members until no frame is in flight and all have delivered equally many.
func awaitDelivery(ctx context.Context, s *system) (*delivery, error) {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	for {
		d := delivery{unordered: map[string]uint64{}}
		for _, m := range s.Members() {
			states, err := m.States(ctx)
			if err != nil {
				return nil, fmt.Errorf("wait until all frames are acknowledged and delivered: %s: %w", m.Name, err)
			}
			if len(states) == 0 || states[0].Order == nil {
				return nil, fmt.Errorf("%s reports no order, because it does not run etcd-dv's transport", m.Name)
			}
			d.add(&states[0])
		}

		same, err := sameOrder(d.orders)
		if err != nil {
			return nil, err
		}
		if same && d.sent == d.acknowledged+d.lost {
			return &d, nil
		}

		// On a busy machine, the current view can be younger than the last write.
		if d.orders[0].DeliveredInView == 0 {
			if err := writeFor(ctx, s.Cluster, s.acked, orderPollInterval); err != nil {
				return nil, err
			}
		}
		load.Sleep(ctx, orderPollInterval)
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
