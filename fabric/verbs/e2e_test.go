//go:build e2e

package verbs

import (
	"net"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

func TestChurnOfSessionsKeepsDeliveryGuarantees(t *testing.T) {
	fabrictest.RunChurn(t, reorderingNICs(false))
}

// slowDevice is a device that is slow to register memory.
type slowDevice struct{ device }

func (d slowDevice) NewQueuePair(c ibv.Config) (queuePair, ibv.End, int, error) {
	time.Sleep(1200 * time.Millisecond) // soft-RoCE on Linux 6.12 in the test VM is even slower
	return d.device.NewQueuePair(c)
}

// The handshake succeeds even if registering memory takes seconds.
func TestHandshakeToleratesSlowMemoryRegistration(t *testing.T) {
	c, all := newCluster(t, pair, nil, fabrictest.Options{QueueBytes: 1 << 18, MaxFrame: 1 << 12}), newNICs(1)
	c.open = func(fabric.MemberID) (func() (device, error), net.Listener) {
		return func() (device, error) {
			d, err := (&nic{all: all}).open()
			return slowDevice{d}, err
		}, listen(t)
	}
	defer c.close()
	c.startAll(map[fabric.MemberID]fabric.Handler{1: nopHandler{}, 2: nopHandler{}})
	c.up(1, 2)
}
