package netns

import (
	"context"
	"fmt"

	"github.com/prometheus/procfs"
)

// Traffic counts the packets and bytes that members have sent.
type Traffic struct{ Packets, Bytes uint64 }

// NoSegments disables segmentation offload on the members' devices, so that packets that the kernel
// would batch are counted individually.
func (h *Hosts) NoSegments(ctx context.Context) error {
	for i := range h.members {
		if err := h.Run(ctx, i, fmt.Sprintf("ip link set %s gso_max_segs 1", device)); err != nil {
			return err
		}
	}
	return nil
}

// Sent returns the total traffic that the members' devices have transmitted.
func (h *Hosts) Sent() (sum Traffic, err error) {
	for _, m := range h.members {
		proc, err := procfs.NewProc(m.Pid())
		if err != nil {
			return sum, err
		}
		devices, err := proc.NetDev()
		if err != nil {
			return sum, err
		}
		sum.Packets += devices[device].TxPackets
		sum.Bytes += devices[device].TxBytes
	}
	return sum, nil
}
