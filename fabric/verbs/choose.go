package verbs

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// choose returns the first of the ports and GIDs that best match cfg.
func choose(ports []ibv.Port, cfg *Config) (port ibv.Port, gid ibv.GID, err error) {
	best := -1
	for _, p := range ports {
		// The GID's type does not tell the transport, because iWARP reports that of InfiniBand.
		if p.Transport != ibv.TransportIB {
			continue
		}
		if cfg.Name != "" && cfg.Name != p.Device && cfg.Name != fmt.Sprintf("%s:%d", p.Device, p.Number) {
			continue
		}

		for _, g := range p.GIDs {
			if cfg.GID != "" && cfg.GID != strconv.Itoa(g.Index) && cfg.GID != g.Address.String() {
				continue
			}
			if r := rank(p, g, cfg); r > best {
				port = p
				gid = g
				best = r
			}
		}
	}
	if best < 0 {
		return port, gid, noMatch(ports, cfg)
	}
	return port, gid, nil
}

// rank returns a number that is higher for a better choice, and never negative.
func rank(p ibv.Port, g ibv.GID, cfg *Config) (r int) {
	// Each criterion outweighs all those before it.
	for i, good := range []bool{
		g.Type == "InfiniBand" || !g.Address.IsLinkLocalUnicast(), // InfiniBand's default prefix is link-local
		g.Type != "RoCE v1",
		p.State == ibv.Active,
		slices.Contains(cfg.Addresses, g.Address),
	} {
		if good {
			r |= 1 << i
		}
	}
	return r
}

// noMatch returns the error for ports of which none matches cfg.
func noMatch(ports []ibv.Port, cfg *Config) error {
	var have []string
	var unsupported strings.Builder
	for _, p := range ports {
		if p.Transport != ibv.TransportIB {
			fmt.Fprintf(&unsupported, "; %s:%d uses %s, which is not supported: switch it to RoCE v2 if you can",
				p.Device, p.Number, p.Transport)
			continue
		}
		for _, g := range p.GIDs {
			have = append(have, fmt.Sprintf("%s:%d gid %d (%v, %s)", p.Device, p.Number, g.Index, g.Address, g.Type))
		}
	}

	if len(have) == 0 {
		return errors.New("this machine has no RDMA device that this process can use" + unsupported.String())
	}
	return fmt.Errorf("no RDMA device %q with gid %q: available are %s%s",
		cfg.Name, cfg.GID, strings.Join(have, ", "), &unsupported)
}
