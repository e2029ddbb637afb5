package onesided

import (
	"fmt"
	"testing"

	"github.com/raftdv/dv/fabric/fabrictest"
)

// TestSettingsDoNotAffectDelivery: whether receivers poll or sleep, and however large slots
// are, what is delivered is what was sent.
func TestSettingsDoNotAffectDelivery(t *testing.T) {
	for _, v := range []variant{{spin: -1}, {}, {slot: minSlot}, {spin: -1, slot: minSlot}} {
		t.Run(fmt.Sprintf("spin %v, slots of %d", v.spin, v.slot), func(t *testing.T) {
			for _, v := range fabrictest.MixedLoadViolations(t, factory(v)) {
				t.Error(v.Message)
			}
		})
	}
}
