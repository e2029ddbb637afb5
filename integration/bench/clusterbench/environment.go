package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/slowdisk"
)

// ErrUnavailable is returned if this machine or user cannot inject the requested fault.
var ErrUnavailable = guard.ErrUnavailable

// An environment hosts the members of a cluster, and provides the equipment that faults need. The
// fields for equipment that the clusterSpec does not ask for are zero. Without any, the members run
// on loopback.
type environment struct {
	// At most one of the networks is set.
	links    *netns.Network
	emulated *netns.Emulated
	loopback *netns.Network // has one namespace, which all members share

	// If freezable is set, each member has its data on a file system of its own, which can be
	// frozen to simulate a stalled disk. The members' logs are stored elsewhere.
	freezable      bool
	freezableDisks []*fault.FreezableDisk
	slowDisks      *slowdisk.Set
	syncGates      []fault.SyncGate

	limits limits
	// cpuGroups holds the members from their start, and has no limit until a fault sets one.
	cpuGroups limits
	// impairment is the injection of clusterSpec.impairment.
	impairment *nemesis.Injection
}

// open creates the equipment for a cluster below dir, or returns ErrUnavailable if this machine does
// not support it. The environment must be closed even if open fails.
func (e *environment) open(ctx context.Context, spec clusterSpec, dir string) error {
	if err := e.openNetwork(ctx, spec); err != nil {
		return err
	}

	if spec.needs.Has(nemesis.FreezableDisks) {
		if err := fault.ProbeFreezableDisk(dir); err != nil {
			return err
		}
		e.freezable = true
	}
	if spec.disk != nil {
		disks, err := slowdisk.New(*spec.disk)
		if err != nil {
			return err
		}
		e.slowDisks = disks
	}

	if spec.needs.Has(nemesis.SyncGates) {
		if err := guard.RequireRoot("delaying syncs"); err != nil {
			return err
		}
		e.syncGates = make([]fault.SyncGate, spec.members)
	}
	if spec.needs.Has(nemesis.CPUGroups) {
		for range spec.members {
			group, err := fault.NewCPUGroup()
			if err != nil {
				return err
			}
			e.cpuGroups = append(e.cpuGroups, group)
		}
	}

	var err error
	e.limits, err = newLimits(spec.cpuPercent, spec.members)
	if err != nil {
		return err
	}

	if spec.impairment != nil {
		// The hosts have no members yet.
		hosts := make([]nemesis.Host, spec.members)
		for i := range hosts {
			hosts[i].Index = i
		}
		e.impairment, err = spec.impairment.Inject(ctx, e.scene(hosts))
	}
	return err
}

func (e *environment) openNetwork(ctx context.Context, spec clusterSpec) error {
	switch {
	case spec.ethernetMTU:
		network, err := netns.New(ctx, 1)
		if err != nil {
			return err
		}
		e.loopback = network
		return network.Run(ctx, 0, "ip link set lo mtu 1500")

	case spec.rtt > 0 || spec.needs.Has(nemesis.EmulatedLinks):
		network, err := netns.NewEmulated(ctx, spec.members)
		if err != nil {
			return err
		}
		nemesis.ShapeLinks(network, netns.Shape{Delay: spec.rtt / 2}, spec.distances)
		e.emulated = network
		if spec.mtu != 0 {
			if err := network.SetMTU(ctx, spec.mtu); err != nil {
				return err
			}
		}

	case spec.needs.Has(nemesis.Links):
		network, err := netns.New(ctx, spec.members)
		if err != nil {
			return err
		}
		e.links = network
	}

	if spec.countPackets {
		return e.hosts().NoSegments(ctx)
	}
	return nil
}

// hosts returns the members' network namespaces. One of the networks must be set.
func (e *environment) hosts() *netns.Hosts {
	if e.emulated != nil {
		return &e.emulated.Hosts
	}
	return &e.links.Hosts
}

// place gives member i, whose directory is dir, its disk and its network.
func (e *environment) place(i int, dir string) (cluster.Placement, error) {
	if e.slowDisks != nil {
		return e.slowDisks.Place(e.placeInNetwork)(i, dir)
	}

	if e.freezable {
		disk, err := fault.NewFreezableDisk(context.Background(), filepath.Join(dir, "data"))
		if err != nil {
			return cluster.Placement{}, err
		}
		e.freezableDisks = append(e.freezableDisks, disk)
	}

	p, err := e.placeInNetwork(i, dir)
	if e.syncGates != nil {
		p.Prepare = e.syncGates[i].InterceptSyncs
	}
	if e.cpuGroups != nil {
		p.Command = append(e.cpuGroups[i].Command(), p.Command...)
	}
	return p, err
}

// placeWithoutSocket is like place, but the member serves its clients over TCP.
func (e *environment) placeWithoutSocket(i int, dir string) (cluster.Placement, error) {
	p, err := e.place(i, dir)
	p.Socket = ""
	return p, err
}

func (e *environment) placeInNetwork(i int, dir string) (cluster.Placement, error) {
	switch {
	case e.loopback != nil:
		p, err := e.loopback.Placement(0, dir)
		return cluster.Placement{Command: p.Command}, err
	case e.links != nil:
		return e.links.Placement(i, dir)
	case e.emulated != nil:
		return e.emulated.Placement(i, dir)
	}
	return cluster.Placement{}, nil
}

// dialLoopback connects to a TCP address in the namespace that the members share.
func (e *environment) dialLoopback(ctx context.Context, address string) (net.Conn, error) {
	return dialInside(ctx, e.loopback.Path(0), address)
}

// dialLocally connects to a member's TCP address from that member's own namespace.
func (e *environment) dialLocally(ctx context.Context, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}

	for i := range e.emulated.Size() {
		if netns.Host(i) == host {
			return dialInside(ctx, e.emulated.Path(i), address)
		}
	}
	return nil, fmt.Errorf("dial %s: no member has this address", address)
}

func dialInside(ctx context.Context, namespace, address string) (net.Conn, error) {
	return netns.Inside(namespace, func() (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	})
}

// scene returns a scene with the given hosts and the environment's equipment.
func (e *environment) scene(hosts []nemesis.Host) *nemesis.Scene {
	scene := &nemesis.Scene{Hosts: hosts}
	if e.links != nil {
		scene.Links = e
	}
	if e.emulated != nil {
		scene.Links = e.emulated
		scene.Emulated = e.emulated
		scene.Namespaces = &e.emulated.Hosts
	}

	for i, h := range hosts {
		if e.freezable {
			scene.Hosts[i].FreezableDisk = e.freezableDisks[h.Index]
		}
		if e.syncGates != nil {
			scene.Hosts[i].Syncs = &e.syncGates[h.Index]
		}
		if e.cpuGroups != nil {
			scene.Hosts[i].CPU = e.cpuGroups[h.Index]
		}
	}
	return scene
}

// Cut implements [nemesis.Cutter]. It sends no probes, which would disturb the measurement.
func (e *environment) Cut(_ context.Context, links []netns.Link) error {
	return e.links.Only(links)
}

// thaw thaws all disks that are frozen.
func (e *environment) thaw() error {
	var errs []error
	for _, disk := range e.freezableDisks {
		// EINVAL means that the disk was not frozen.
		if err := disk.Thaw(); !errors.Is(err, unix.EINVAL) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// close removes the equipment. The members must have exited.
func (e *environment) close() error {
	errs := []error{e.limits.close(), e.cpuGroups.close()}

	for _, disk := range e.freezableDisks {
		errs = append(errs, disk.Close())
	}
	if e.slowDisks != nil {
		errs = append(errs, e.slowDisks.Close())
	}

	if e.loopback != nil {
		errs = append(errs, e.loopback.Close())
	}
	if e.links != nil {
		errs = append(errs, e.links.Close())
	}
	if e.emulated != nil {
		errs = append(errs, e.emulated.Close())
	}
	return errors.Join(errs...)
}
