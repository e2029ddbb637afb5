package nemesis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
)

const (
	// UsualDelay is the one-way delay of an emulated link unless a fault sets another. It is long
	// enough that throughput is limited by the links, and not by the CPUs that all members share.
	UsualDelay = 5 * time.Millisecond
	// usualMTU is the MTU of the members' devices unless a fault lowers it.
	usualMTU = 1500
)

// These commands make a host refuse TCP connections from other hosts, and accept them again.
const (
	refuseCommand = `nft 'add table ip refuse; add chain ip refuse input { type filter hook input priority 0; };` +
		` add rule ip refuse input iifname != "lo" tcp flags & (syn|ack) == syn reject with tcp reset'`
	acceptCommand = "nft delete table ip refuse"
)

// impair returns a fault that applies shape to links. It can be injected before the members exist.
func impair(name string, links linkSelector, shape netns.Shape) Fault {
	shape.Delay = cmp.Or(shape.Delay, UsualDelay)

	inject := func(_ context.Context, s *Scene, in *Injection) error {
		impaired := links(indexes(s.Hosts))
		before := s.Site.Emulated.Packets()
		s.Site.Emulated.Set(shape, impaired...)

		in.Observed = fmt.Sprintf("%d links are impaired", len(impaired))
		in.heal = func(context.Context) (string, error) {
			s.Site.Emulated.Set(netns.Shape{Delay: UsualDelay}, impaired...)
			packets := s.Site.Emulated.Packets() - before
			if packets == 0 {
				return "", errors.New("no packet has entered the impaired network: check that the members use it")
			}
			return fmt.Sprintf("%d packets entered the impaired network", packets), nil
		}
		return nil
	}
	return Fault{Name: name, Needs: site.EmulatedLinks, MinMembers: faultTolerant, Shape: shape, inject: inject}
}

// lowerMTU returns an injector that sets the MTU of all devices. It can run before the members exist.
func lowerMTU(mtu int) injector {
	return func(ctx context.Context, s *Scene, in *Injection) error {
		in.Observed = fmt.Sprintf("the MTU is %d", mtu)
		in.heal = func(ctx context.Context) (string, error) { return "", s.Site.Namespaces.SetMTU(ctx, usualMTU) }
		return s.Site.Namespaces.SetMTU(ctx, mtu)
	}
}

// refuseConnections makes new connections between members fail while existing ones keep working, as
// when DNS is down or the certificates have expired.
func refuseConnections(ctx context.Context, s *Scene, in *Injection) error {
	if err := guard.RequireRoot("refusing connections", "nft"); err != nil {
		return err
	}
	run := func(ctx context.Context, command string) error {
		return each(in.victims, func(h Host) error { return s.Site.Namespaces.Run(ctx, h.Index, command) })
	}

	in.Observed = names(in.victims) + " refuse new connections"
	in.heal = func(ctx context.Context) (string, error) { return "", run(ctx, acceptCommand) }
	if err := run(ctx, refuseCommand); err != nil {
		return err
	}
	return each(in.victims, func(h Host) error { return checkRefuses(s.Site.Namespaces, h.Index) })
}

// checkRefuses returns nil if another host cannot connect to a listener on the given host.
func checkRefuses(hosts *netns.Hosts, host int) error {
	listener, err := netns.Inside(hosts.Path(host), func() (net.Listener, error) {
		return net.Listen("tcp4", netns.Host(host)+":0")
	})
	if err != nil {
		return err
	}
	defer listener.Close()

	conn, err := netns.Inside(hosts.Path((host+1)%hosts.Size()), func() (net.Conn, error) {
		return net.DialTimeout("tcp4", listener.Addr().String(), observeTimeout)
	})
	if err != nil {
		return nil
	}
	conn.Close()
	return fmt.Errorf("%s still accepts connections: check that the kernel supports nftables", netns.Host(host))
}
