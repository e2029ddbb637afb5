package clusterbench

import (
	"context"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/netns"
)

// ErrUnavailable is returned if this machine or user cannot inject the requested fault.
var ErrUnavailable = guard.ErrUnavailable

// An environment hosts the members of a cluster, and provides the equipment that faults need.
type environment interface {
	place(i int, dir string) (cluster.Placement, error)
	// equip adds the environment's equipment to a scene that has its hosts.
	equip(*nemesis.Scene)
	// release unblocks the members so that they can exit. close frees the remaining resources after
	// they have exited.
	release() error
	close() error
}

// newEnvironment returns an environment with the given equipment, or ErrUnavailable if this machine
// does not support it. rtt is the round-trip time between members.
func newEnvironment(
	ctx context.Context, needs nemesis.Equipment, dir string, members int, rtt time.Duration,
) (environment, error) {
	switch {
	case rtt > 0:
		n, err := netns.NewEmulated(ctx, members)
		if err != nil {
			return nil, err
		}
		n.Set(netns.Shape{Delay: rtt / 2})
		return emulatedNetwork{network: n}, nil
	case needs.Has(nemesis.Links):
		n, err := netns.New(ctx, members)
		return network{Network: n}, err
	case needs.Has(nemesis.FreezableDisks):
		return newDisks(dir)
	}
	return loopback{}, nil
}

// scene describes the system for a fault, with the leader that its members last agreed on.
func (s *system) scene() *nemesis.Scene {
	scene := &nemesis.Scene{Cluster: s.cluster}
	leader, rest := s.memberIndexes()
	members := s.cluster.Members()
	for _, i := range slices.Insert(rest, 0, leader) {
		scene.Hosts = append(scene.Hosts, nemesis.Host{Index: i, Member: members[i]})
	}

	s.env.equip(scene)
	return scene
}

// loopback is an environment without equipment, in which the members run on loopback.
type loopback struct{}

func (loopback) place(int, string) (cluster.Placement, error) { return cluster.Placement{}, nil }
func (loopback) equip(*nemesis.Scene)                         {}
func (loopback) release() error                               { return nil }
func (loopback) close() error                                 { return nil }

// network is an environment of network namespaces, whose links can be cut.
type network struct {
	loopback
	*netns.Network
}

func (l network) place(i int, dir string) (cluster.Placement, error) { return l.Placement(i, dir) }
func (l network) equip(s *nemesis.Scene)                             { s.Links = l }
func (l network) close() error                                       { return l.Close() }

// Cut implements [nemesis.Cutter]. It sends no probes, which would disturb the measurement.
func (l network) Cut(_ context.Context, links []netns.Link) error { return l.Only(links) }

// emulatedNetwork is an environment with emulated links.
type emulatedNetwork struct {
	loopback
	network *netns.Emulated
}

func (f emulatedNetwork) place(i int, dir string) (cluster.Placement, error) {
	return f.network.Placement(i, dir)
}

func (f emulatedNetwork) equip(s *nemesis.Scene) {
	s.Emulated = f.network
	s.Namespaces = &f.network.Hosts
}

func (f emulatedNetwork) close() error { return f.network.Close() }
