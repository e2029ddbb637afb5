//go:build e2e

package demo

import (
	"errors"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

func TestDifferentDeliveryOrderHashesAreDetected(t *testing.T) {
	at := func(view, count uint64, digest string) status.Order {
		return status.Order{Member: true, View: view, DeliveredInView: count, Digest: digest}
	}
	for _, tt := range []struct {
		a, b status.Order
		same bool
		err  error
	}{
		{at(1, 5, "a"), at(1, 5, "a"), true, nil},
		{at(1, 5, "a"), at(1, 5, "b"), false, errDigestMismatch},
		{at(1, 5, "a"), at(1, 6, "b"), false, nil},
		{at(1, 5, "a"), at(2, 5, "b"), false, nil},
		{at(1, 0, "0"), at(1, 0, "0"), false, nil},
	} {
		if same, err := sameOrder([]status.Order{tt.a, tt.b}); same != tt.same || !errors.Is(err, tt.err) {
			t.Errorf("sameOrder(%+v, %+v) = %v, %v, want %v, %v", tt.a, tt.b, same, err, tt.same, tt.err)
		}
	}
}

func TestDeliveryIsSettledOnlyIfEveryFrameIsAcknowledgedOrLost(t *testing.T) {
	for name, tt := range map[string]struct {
		counters delivery
		want     bool
	}{
		"all acknowledged":              {counters: delivery{sent: 5, received: 5}, want: true},
		"one lost":                      {counters: delivery{sent: 5, lost: 1, received: 4}, want: true},
		"received but not acknowledged": {counters: delivery{sent: 5, waiting: 1, received: 5}},
		"acknowledged but not received": {counters: delivery{sent: 5, received: 4}},
	} {
		if got := tt.counters.isSettled(); got != tt.want {
			t.Errorf("%s: isSettled() = %v, want %v", name, got, tt.want)
		}
	}
}
