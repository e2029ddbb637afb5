package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

// orderPollInterval is how often the demo asks the members for the hash of the messages that they
// have delivered.
const orderPollInterval = 10 * time.Millisecond

var errDigestMismatch = errors.New("members delivered different messages, or in a different order")

// compareOrder checks that all members have delivered the same messages in the same order, by
// comparing their hashes of the delivered sequence. The members deliver at slightly different times,
// so it polls them until all have delivered equally many frames.
func (r *run) compareOrder(ctx context.Context) error {
	if !r.cfg.Ordered {
		return nil
	}
	r.out.step("comparing the members' digests of the global order")
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	members := r.cluster.Members()
	for tick := time.Tick(orderPollInterval); ; {
		var orders []status.Order
		for _, m := range members {
			states, err := m.States(ctx)
			if err != nil {
				return fmt.Errorf("read the hash of the messages that %s has delivered: %w", m.Name, err)
			}
			if len(states) == 0 || states[0].Order == nil {
				return fmt.Errorf("%s reports no message delivery order, because it does not run etcd-dv's transport", m.Name)
			}
			orders = append(orders, *states[0].Order)
		}
		if same, err := sameOrder(orders); same || err != nil {
			for i, o := range orders {
				r.out.detail("%s: view %d, %d frames, digest %.16s",
					members[i].Name, o.View, o.DeliveredInView, o.Digest)
			}
			if same {
				r.out.detail("all %d members delivered the same messages in the same order", len(members))
			}
			return err
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return fmt.Errorf("wait until all members have delivered the same number of messages: %w", ctx.Err())
		}
	}
}

// sameOrder reports whether all members have delivered the same non-empty sequence of messages in
// the same membership view. It returns errDigestMismatch if they have delivered equally many
// messages but their hashes of the sequence differ.
func sameOrder(orders []status.Order) (bool, error) {
	first := orders[0]
	for _, o := range orders {
		if !o.Member || o.DeliveredInView == 0 || o.Origin != first.Origin || o.View != first.View || o.DeliveredInView != first.DeliveredInView {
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
