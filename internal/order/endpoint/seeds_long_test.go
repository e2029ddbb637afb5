//go:build long

package endpoint

import (
	"testing"

	"github.com/raftdv/dv/internal/order/ordertest"
)

// The random simulations run with at least the numbers of seeds below. Their flags can ask for more.
func TestSimulationsPassWithMoreSeeds(t *testing.T) {
	ordertest.Raise(t, worlds, 500)
	ordertest.Raise(t, storms, 5)
	ordertest.Raise(t, cuts, 50)
	ordertest.Raise(t, changings, 10)
	ordertest.Raise(t, restartSeeds, 50)

	t.Run("schedules", TestRandomSchedulesPreserveInvariants)
	t.Run("faults", TestRandomFaultsKeepInvariants)
	t.Run("mixed faults", TestDropsFullQueuesAndClockJumpsKeepInvariants)
	t.Run("link failures", TestDeliveryRecoversFromRandomLinkFailures)
	t.Run("reconfigurations", TestViewsConvergeAfterRandomReconfigurations)
	t.Run("restarts", TestRandomRestartsWithSynchronizedClocksRecover)
}
