//go:build e2e

package udp

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/fabrictest"
)

func TestConformanceOfVariants(t *testing.T) {
	t.Run("ipv6", func(t *testing.T) {
		requireIPv6(t)
		fabrictest.Run(t, factory(variant{host: "::1"}))
	})
	t.Run("ipv4 small datagrams", func(t *testing.T) {
		fabrictest.Run(t, factory(variant{host: "127.0.0.1", offload: true, small: true}))
	})
}

func TestChurnFromRepeatedReconnectsDoesNotBreakDelivery(t *testing.T) {
	fabrictest.RunChurn(t, factory(variant{host: "127.0.0.1", offload: true, idle: 300 * time.Millisecond, faults: func(n *testNet) {
		n.loss, n.double, n.reorder = 0.05, 0.05, 0.1
	}}))
}

// This negative control splits a received batch into datagrams at the wrong offsets. The port
// recovers by retransmitting, so the delivery check must detect the fault from the count of dropped
// datagrams.
func TestDeliveryCheckDetectsWrongGROSegmentSize(t *testing.T) {
	w := setup{host: "127.0.0.1", offload: allOffload, maxDatagram: 1472}
	w.require(t)
	for what, split := range map[string]func() func(b []byte, n, seg int) (int, int){
		"a segment of another size": func() func([]byte, int, int) (int, int) {
			var struck atomic.Bool
			return func(_ []byte, n, seg int) (int, int) {
				if seg < n && struck.CompareAndSwap(false, true) {
					return n, seg - 1
				}
				return n, seg
			}
		},
		"a segment twice the size": func() func([]byte, int, int) (int, int) {
			var struck atomic.Bool
			return func(_ []byte, n, seg int) (int, int) {
				if seg < n && struck.CompareAndSwap(false, true) {
					return n, min(n, 2*seg)
				}
				return n, seg
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			s := &spy{split: split()}
			found := fmt.Sprint(fabrictest.MixedLoadViolations(t, offloadFactory(w, s, nil)))
			if s.coalesced.Load() == 0 {
				t.Fatal("test is ineffective: no datagrams were coalesced")
			}
			if !strings.Contains(found, "has refused") {
				t.Errorf("the wrong segment size was not detected: %s", found)
			}
		})
	}
}
