package simulate

import (
	"time"

	"github.com/raftdv/dv/internal/core/placement"
)

const checkE8 = "E8"

// moveBoundCheck checks that the members together begin at most placement.MaxTransfersPerHour transfers for
// placement in any hour (invariant E8).
type moveBoundCheck struct {
	begun []time.Duration // the transfers of the hour up to the latest, oldest first
}

func (k *moveBoundCheck) moved(n *node) {
	now := n.c.net.Now()
	k.begun = append(k.begun, now)
	for k.begun[0] <= now-time.Hour {
		k.begun = k.begun[1:]
	}

	if len(k.begun) > placement.MaxTransfersPerHour {
		n.c.fail(checkE8, "%d transfers for placement have begun within %v, want at most %d in an hour",
			len(k.begun), now-k.begun[0], placement.MaxTransfersPerHour)
	}
}
