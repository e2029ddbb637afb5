package session

import (
	"context"
	"net"
	"net/netip"
	"strconv"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

type verbsPort struct {
	*verbs.Port
	cfg Config
}

// OpenVerbs opens the RDMA fabric.
func OpenVerbs(cfg Config, h fabric.Handler) (Port, error) {
	options := verbs.Options{
		Self:          cfg.Self,
		Incarnation:   cfg.Incarnation,
		TicketTimeout: cfg.TicketTimeout,
		Spin:          cfg.Spin,
		RowInterval:   cfg.RowInterval,
	}
	port, err := verbs.New(verbs.Config{Options: options, Device: cfg.RDMA, Addresses: cfg.addresses()}, h)
	if err != nil {
		return nil, err
	}
	return &verbsPort{Port: port, cfg: cfg}, nil
}

// addresses returns the IP addresses to which this member's peer URLs resolve.
func (cfg *Config) addresses() (all []netip.Addr) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()

	for _, u := range cfg.URLs {
		found, err := cfg.Lookup(ctx, "ip", u.Hostname())
		// A failed lookup is ignored, because any RDMA device is acceptable if no address is known.
		if err == nil {
			all = append(all, found...)
		}
	}
	return all
}

func (s *verbsPort) Address() string { return s.Port.Address().String() }

func (s *verbsPort) Offer() bootstrap.Offer {
	at := s.Port.Address().(*net.TCPAddr)
	host := ""
	if !at.IP.IsUnspecified() {
		host = at.IP.String()
	}
	return bootstrap.Offer{Addr: net.JoinHostPort(host, strconv.Itoa(at.Port))}
}

func (s *verbsPort) Connect(ctx context.Context, peer fabric.MemberID, with bootstrap.Session) error {
	addr, err := s.cfg.resolve(ctx, netip.Addr{}, with)
	if err != nil {
		return err
	}

	key := s.cfg.sharedKey(peer, with.Keys)
	return s.Port.Connect(peer, verbs.Session{PeerIncarnation: with.Incarnation, Address: addr.String(), Key: key})
}
