//go:build long

package ordered

import (
	"cmp"
	"testing"
)

// The random simulations run with at least the numbers of seeds below. Their flags can ask for more.
func TestSimulationsPassWithMoreSeeds(t *testing.T) {
	raise(t, worlds, 500)
	raise(t, storms, 5)
	raise(t, cuts, 50)
	raise(t, changings, 10)
	raise(t, restartSeeds, 50)
	raise(t, serviceSeeds, 100)

	t.Run("schedules", TestRandomSchedulesPreserveInvariants)
	t.Run("faults", TestRandomFaultsKeepInvariants)
	t.Run("mixed faults", TestDropsFullQueuesAndClockJumpsKeepInvariants)
	t.Run("link failures", TestDeliveryRecoversFromRandomLinkFailures)
	t.Run("reconfigurations", TestViewsConvergeAfterRandomReconfigurations)
	t.Run("restarts", TestRandomRestartsWithSynchronizedClocksRecover)
	t.Run("services", TestServicesKeepInvariantsUnderRandomFaults)
	t.Run("durable groups", TestDurableGroupsKeepInvariantsUnderRandomFaults)
}

// raise sets a flag's value to at least the given one until the test ends.
func raise[T cmp.Ordered](t *testing.T, value *T, least T) {
	old := *value
	*value = max(old, least)
	t.Cleanup(func() { *value = old })
}
