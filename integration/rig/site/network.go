package site

import (
	"context"
	"fmt"
	"net"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
)

// percent converts a probability to the unit of netns.Shape.
const percent = 100

func (s *Site) openNetwork(ctx context.Context) (err error) {
	needs := s.Config.Needs
	switch {
	case needs.Has(EmulatedLinks):
		s.Emulated, err = netns.NewEmulated(ctx, len(s.Hosts))
		if err := s.keep(s.Emulated, err); err != nil {
			return err
		}
		s.Namespaces = &s.Emulated.Hosts
		s.SetLoss(0)

	case needs.Has(Links):
		return s.openBridge(ctx, len(s.Hosts))

	case needs.Has(SharedNamespace):
		if err := s.openBridge(ctx, 1); err != nil {
			return err
		}
		return s.Namespaces.Run(ctx, 0, "ip link set lo mtu 1500")
	}
	return nil
}

func (s *Site) openBridge(ctx context.Context, namespaces int) (err error) {
	s.Bridge, err = netns.New(ctx, namespaces)
	if err == nil {
		s.Namespaces = &s.Bridge.Hosts
	}
	return s.keep(s.Bridge, err)
}

// usesSockets reports whether clients use Unix sockets, which have no TLS.
func (s *Site) usesSockets() bool { return s.Config.Needs.Has(Links) && !s.Config.Cluster.TLS }

func (s *Site) placeInNetwork(h *Host, dir string) (cluster.Placement, error) {
	if s.Namespaces == nil {
		return cluster.Placement{}, nil
	}
	if s.Config.Needs.Has(SharedNamespace) {
		p, err := s.Namespaces.Placement(0, dir)
		return cluster.Placement{Command: p.Command}, err
	}

	p, err := s.Namespaces.Placement(h.Index, dir)
	if !s.usesSockets() {
		p.Socket = ""
	}
	return p, err
}

// dial connects to a member's TCP address from that member's own namespace.
func (s *Site) dial(ctx context.Context, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}

	for i := range s.Namespaces.Size() {
		if netns.Host(i) == host || s.Config.Needs.Has(SharedNamespace) {
			return netns.Inside(s.Namespaces.Path(i), func() (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", address)
			})
		}
	}
	return nil, fmt.Errorf("dial %s: no member has this address", address)
}

// Cut cuts the given links and restores all others. The site must have links.
func (s *Site) Cut(ctx context.Context, links []netns.Link) error {
	switch {
	case s.Emulated != nil:
		return s.Emulated.Cut(ctx, links)
	case s.Config.Measured:
		return s.Bridge.Only(links)
	}
	return s.Bridge.Cut(ctx, links)
}

// Shape returns the shape of an emulated link without faults.
func (s *Site) Shape(link netns.Link) netns.Shape {
	rtt, distant := s.Config.Distances.Between(link.From, link.To)
	if !distant {
		rtt = s.Config.RTT
	}
	return netns.Shape{Delay: rtt / 2, Loss: percent * s.loss}
}

// SetLoss makes all emulated links drop packets with the given probability. No fault of the links may be in force.
func (s *Site) SetLoss(probability float64) {
	if s.Emulated == nil {
		return
	}

	s.loss = probability
	for _, link := range s.Emulated.Links() {
		s.Emulated.Set(s.Shape(link), link)
	}
}
