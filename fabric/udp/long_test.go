//go:build long

package udp

import (
	"testing"

	"github.com/raftdv/dv/fabric/fabrictest"
)

// This test includes the checks that fail if the process stalls.
func TestConformanceWithRealDeadlines(t *testing.T) {
	f := factory(variant{host: "127.0.0.1", offload: true})
	f.TolerateStalls = false
	fabrictest.Run(t, f)
}

// setups returns the combinations of settings to test.
func setups() []setup {
	var all []setup
	for _, offload := range [][3]bool{noOffload, allOffload, someOffload} {
		for _, size := range []int{0, 1472, minDatagram} {
			all = append(all, setup{host: "127.0.0.1", offload: offload, maxDatagram: size})
		}
	}
	return append(all,
		setup{host: "127.0.0.1", offload: allOffload, maxDatagram: 1472, single: true},
		setup{host: "127.0.0.1", offload: allOffload, spin: true},
		setup{host: "::1", offload: allOffload, maxDatagram: 1452},
		setup{host: "::1", offload: noOffload},
	)
}

func TestNoCombinationOfOffloadsAffectsDelivery(t *testing.T) { checkDelivery(t, setups()) }
