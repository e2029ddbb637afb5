package nemesis

import (
	"context"
	"fmt"
	"net"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// These commands make a host refuse TCP connections from other hosts, and accept them again.
const (
	refuseCommand = `nft 'add table ip refuse; add chain ip refuse input { type filter hook input priority 0; };` +
		` add rule ip refuse input iifname != "lo" tcp flags & (syn|ack) == syn reject with tcp reset'`
	acceptCommand = "nft delete table ip refuse"
)

// lowerMTU sets the MTU of the victim's device. It can run before the members exist.
func lowerMTU(ctx context.Context, v *victim) error {
	hosts := v.scene.site.Namespaces
	v.observed = fmt.Sprintf("the MTU of %s is %d", v.name, v.step.Limit)
	v.heal = func(ctx context.Context) (string, error) { return "", hosts.SetMTU(ctx, timeline.MaxMTU, v.number) }
	return hosts.SetMTU(ctx, v.step.Limit, v.number)
}

// refuseConnections makes new connections between members fail while existing ones keep working, as
// when DNS is down or the certificates have expired.
func refuseConnections(ctx context.Context, v *victim) error {
	if err := guard.RequireRoot("the fault refuse-connections", "nft"); err != nil {
		return err
	}
	hosts := v.scene.site.Namespaces
	if err := hosts.Run(ctx, v.number, refuseCommand); err != nil {
		return err
	}

	v.observed = v.name + " refuses new connections"
	v.heal = func(ctx context.Context) (string, error) { return "", hosts.Run(ctx, v.number, acceptCommand) }
	return checkRefuses(hosts, v.number)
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
