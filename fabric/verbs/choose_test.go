package verbs

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// The ports in this file are as the sources in drivers/infiniband of Linux 6.12 describe them. None was observed on a
// card. The node type of mlx5, bnxt_re and hns is always RDMA_NODE_IB_CA, whose transport is InfiniBand's.

func activePort(device, transport string, gids ...ibv.GID) ibv.Port {
	for i := range gids {
		gids[i].Index = i
	}
	return ibv.Port{Device: device, Number: 1, Transport: transport, State: ibv.Active, GIDs: gids}
}

func newGID(kind, address string) ibv.GID {
	return ibv.GID{Type: kind, Address: netip.MustParseAddr(address)}
}

// rocePort returns a port with a GID of each kind for its link-local address and for each other one, as
// core/roce_gid_mgmt.c adds them. mlx5, bnxt_re and hns can offer both kinds, and irdma offers only RoCE v2.
func rocePort(device string, addresses ...string) ibv.Port {
	var gids []ibv.GID
	for _, address := range append([]string{"fe80::1"}, addresses...) {
		if !strings.HasPrefix(device, "irdma") {
			gids = append(gids, newGID("RoCE v1", address))
		}
		gids = append(gids, newGID("RoCE v2", address))
	}
	return activePort(device, ibv.TransportIB, gids...)
}

// infiniBandPort returns a port with the default subnet prefix, IB_DEFAULT_GID_PREFIX, which is link-local.
func infiniBandPort(device string) ibv.Port {
	return activePort(device, ibv.TransportIB, newGID("InfiniBand", "fe80::2:c903:1:1"))
}

// iWARPPort returns a port of irdma outside RoCE mode. Its node type is RDMA_NODE_RNIC, and its GID begins with the MAC
// address (hw/irdma/verbs.c, irdma_query_gid). config_non_roce_gid_cache in core/cache.c gives it InfiniBand's type.
func iWARPPort(device string) ibv.Port {
	return activePort(device, "iWARP", newGID("InfiniBand", "b496:91aa:bbcc::"))
}

func portDown(p ibv.Port) ibv.Port {
	p.State = "down"
	return p
}

func TestChoiceAmongTheDevicesOfRealDrivers(t *testing.T) {
	const own, other = "10.0.0.1", "10.1.0.1"
	for _, c := range []struct {
		name   string
		ports  []ibv.Port
		device Device
		want   string // the choice, or a part of the error
	}{
		{"mlx5", []ibv.Port{rocePort("mlx5_0", other), rocePort("mlx5_1", own)}, Device{}, "chose mlx5_1 gid 3"},
		{"bnxt_re", []ibv.Port{rocePort("bnxt_re0"), rocePort("bnxt_re1", other)}, Device{}, "chose bnxt_re1 gid 3"},
		{"irdma", []ibv.Port{rocePort("irdma0", other, own)}, Device{}, "chose irdma0 gid 2"},
		{"hns", []ibv.Port{portDown(rocePort("hns_0", other)), rocePort("hns_1", other)}, Device{}, "chose hns_1 gid 3"},

		{"iWARP and InfiniBand", []ibv.Port{iWARPPort("irdma0"), infiniBandPort("mlx5_0")}, Device{}, "chose mlx5_0 gid 0"},
		{"iWARP and RoCE", []ibv.Port{iWARPPort("irdma0"), rocePort("mlx5_0", other)}, Device{}, "chose mlx5_0 gid 3"},
		{"only iWARP", []ibv.Port{iWARPPort("irdma0")}, Device{}, "irdma0:1 uses iWARP"},
		{"named iWARP", []ibv.Port{iWARPPort("irdma0"), rocePort("mlx5_0")}, Device{Name: "irdma0"}, "irdma0:1 uses iWARP"},

		{"InfiniBand and unused RoCE", []ibv.Port{rocePort("bnxt_re0"), infiniBandPort("mlx5_0")}, Device{}, "chose mlx5_0 gid 0"},
		{"InfiniBand and own RoCE", []ibv.Port{infiniBandPort("mlx5_0"), rocePort("mlx5_1", own)}, Device{}, "chose mlx5_1 gid 3"},
		{"named InfiniBand", []ibv.Port{infiniBandPort("mlx5_0"), rocePort("mlx5_1", own)}, Device{Name: "mlx5_0"}, "chose mlx5_0 gid 0"},

		{"GID by address", []ibv.Port{rocePort("mlx5_0", own, other)}, Device{GID: other}, "chose mlx5_0 gid 5"},
		{"GID by index", []ibv.Port{rocePort("mlx5_0", own)}, Device{GID: "2"}, "chose mlx5_0 gid 2"},
		{"unknown port", []ibv.Port{rocePort("mlx5_0")}, Device{Name: "mlx5_0:2"}, "available are mlx5_0:1 gid 0"},
		{"no device", nil, Device{}, "no RDMA device that this process can use"},
	} {
		t.Run(c.name, func(t *testing.T) {
			port, gid, err := choose(c.ports, &Config{Device: c.device, Addresses: []netip.Addr{netip.MustParseAddr(own)}})
			got := fmt.Sprintf("chose %s gid %d", port.Device, gid.Index)
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
