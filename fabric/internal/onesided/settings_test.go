//go:build e2e

package onesided

import (
	"fmt"
	"testing"

	"github.com/raftdv/dv/fabric/fabrictest"
)

// Delivery must not depend on the slot size, or on whether receivers poll or sleep.
func TestSlotSizeAndPollingDoNotAffectDelivery(t *testing.T) {
	for _, v := range []variant{{spin: -1}, {}, {slot: minSlot}, {spin: -1, slot: minSlot}} {
		t.Run(fmt.Sprintf("spin %v, slot size %d", v.spin, v.slot), func(t *testing.T) {
			for _, v := range fabrictest.MixedLoadViolations(t, factory(v)) {
				t.Error(v.Message)
			}
		})
	}
}
