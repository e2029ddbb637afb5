//go:build verbs

package verbs

import "github.com/raftdv/dv/fabric/verbs/internal/ibv"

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
	return &card{Device: d, port: port, mtu: cfg.MTU}, address, nil
}

// card implements device with libibverbs.
type card struct {
	*ibv.Device
	port ibv.Port
	mtu  int
}

// NewQueuePair implements device.
func (c *card) NewQueuePair(cfg ibv.Config) (queuePair, ibv.End, int, error) {
	var q *ibv.QueuePair
	pair, inline, err := negotiatePair(c.port, cfg, func(cfg ibv.Config) (_ queuePair, _ int, err error) {
		q, err = c.Device.NewQueuePair(cfg)
		if err != nil {
			return nil, 0, err
		}
		return q, q.Inline, nil
	})
	if err != nil {
		return nil, ibv.End{}, 0, err
	}

	if c.mtu > 0 {
		q.Local.MTU = min(q.Local.MTU, uint16(c.mtu))
	}
	return pair, q.Local, inline, nil
}
