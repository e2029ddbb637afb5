//go:build verbs

package verbs

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// Supported reports whether this binary was built with RDMA support.
const Supported = true

// openDevice opens the device that cfg selects. It also returns the IP address of the chosen GID,
// or "" if it has none.
func openDevice(cfg *Config) (device, string, error) {
	ports, err := ibv.Devices()
	if err != nil && len(ports) == 0 {
		return nil, "", err
	}
	port, gid, err := choose(ports, cfg)
	if err != nil {
		return nil, "", err
	}
	d, err := ibv.OpenDevice(port.Device, port.Number, gid.Index)
	if err != nil {
		return nil, "", err
	}

	address := ""
	if gid.Type == "RoCE v2" {
		address = gid.Address.String()
	}
	return &card{Device: d, mtu: cfg.MTU}, address, nil
}

// choose returns the first of the ports and GIDs that best match cfg.
func choose(ports []ibv.Port, cfg *Config) (port ibv.Port, gid ibv.GID, err error) {
	best := -1
	for _, p := range ports {
		if cfg.Name != "" && cfg.Name != p.Device && cfg.Name != fmt.Sprintf("%s:%d", p.Device, p.Number) {
			continue
		}
		for _, g := range p.GIDs {
			if cfg.GID != "" && cfg.GID != strconv.Itoa(g.Index) && cfg.GID != g.Address.String() {
				continue
			}

			// Each criterion outweighs all those before it.
			fits := 0
			for i, good := range []bool{
				!g.Address.IsLinkLocalUnicast(),
				g.Type != "RoCE v1",
				p.State == ibv.Active,
				slices.Contains(cfg.Addresses, g.Address),
			} {
				if good {
					fits |= 1 << i
				}
			}
			if fits > best {
				port = p
				gid = g
				best = fits
			}
		}
	}
	if best >= 0 {
		return port, gid, nil
	}

	var have []string
	for _, p := range ports {
		for _, g := range p.GIDs {
			have = append(have, fmt.Sprintf("%s:%d gid %d (%v, %s)", p.Device, p.Number, g.Index, g.Address, g.Type))
		}
	}
	if len(have) == 0 {
		return port, gid, errors.New("this machine has no RDMA device that this process can use")
	}
	return port, gid, fmt.Errorf("no RDMA device %q with gid %q: available are %s",
		cfg.Name, cfg.GID, strings.Join(have, ", "))
}

// card implements device with libibverbs.
type card struct {
	*ibv.Device
	mtu int
}

// NewQueuePair retries with smaller inline sizes until the NIC accepts one.
func (c *card) NewQueuePair(cfg ibv.Config) (queuePair, ibv.End, int, error) {
	for _, inline := range inlineSizes {
		cfg.Inline = inline
		q, err := c.Device.NewQueuePair(cfg)
		if err == nil {
			if c.mtu > 0 {
				q.Local.MTU = min(q.Local.MTU, uint16(c.mtu))
			}
			return q, q.Local, inline, nil
		}

		maybeTooLarge := errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENOMEM)
		if !maybeTooLarge || inline == inlineSizes[len(inlineSizes)-1] {
			return nil, ibv.End{}, 0, err
		}
	}
	return nil, ibv.End{}, 0, nil // unreachable, because inlineSizes is not empty
}
