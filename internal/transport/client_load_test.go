package transport

import (
	"testing"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

func TestBytesFromClientsReachArbiterWithoutWaitingForDriver(t *testing.T) {
	const burstBytes = 64 << 20

	peertest.Virtual(t, func(t *testing.T) {
		members := func() Members { return Members{} }
		tr := startNodes(t, nodeOptions{config: Config{Elections: ElectionsOn, Members: members}})[0].dv

		tr.driver.mu.Lock()
		tr.ReceivedFromClient(burstBytes)
		tr.driver.mu.Unlock()

		// The bytes are reported by the first call that finds the driver free.
		for tr.clientBytes.Load() > 0 {
			tr.ReceivedFromClient(1)
		}

		tr.driver.mu.Lock()
		defer tr.driver.mu.Unlock()
		if tr.driver.engine.Arbiter().LoadDelay() == 0 {
			t.Error("the arbiter does not know of the burst")
		}
	})
}
