//go:build long && !race

package ordered

import (
	"testing"

	"github.com/raftdv/dv/internal/order/ordertest"
)

// The random simulations run with at least the numbers of seeds below. Their flags can ask for more.
func TestSimulationsPassWithMoreSeeds(t *testing.T) {
	ordertest.Raise(t, serviceSeeds, 100)
	ordertest.Raise(t, minoritySeeds, 100)

	t.Run("services", TestServicesKeepInvariantsUnderRandomFaults)
	t.Run("durable groups", TestDurableGroupsKeepInvariantsUnderRandomFaults)
	t.Run("changes of voters", TestChangesOfVotersKeepInvariantsUnderRandomFaults)
	t.Run("faulty minorities", TestHealthyMajorityKeepsDelivering)
}
