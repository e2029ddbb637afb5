package netns

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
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
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", m.Pid()))
		if err != nil {
			return sum, err
		}
		t, err := parseTraffic(text, device)
		if err != nil {
			return sum, err
		}
		sum.Packets += t.Packets
		sum.Bytes += t.Bytes
	}
	return sum, nil
}

// parseTraffic extracts a device's transmit counters from the contents of /proc/net/dev, where
// bytes and packets are the ninth and tenth columns. See proc_net_dev(5).
func parseTraffic(text []byte, device string) (t Traffic, err error) {
	for lines := bufio.NewScanner(bytes.NewReader(text)); lines.Scan(); {
		name, rest, _ := strings.Cut(lines.Text(), ":")
		if f := strings.Fields(rest); strings.TrimSpace(name) == device && len(f) >= 10 {
			var errs [2]error
			t.Bytes, errs[0] = strconv.ParseUint(f[8], 10, 64)
			t.Packets, errs[1] = strconv.ParseUint(f[9], 10, 64)
			return t, errors.Join(errs[:]...)
		}
	}
	return t, fmt.Errorf("/proc/net/dev has no traffic counters for device %s", device)
}
