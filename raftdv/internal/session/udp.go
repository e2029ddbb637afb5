package session

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
)

// MaxUDPPriority bounds Config.UDPPriority.
const MaxUDPPriority = udp.MaxPriority

type udpPort struct {
	*udp.Port
	cfg Config
}

// OpenUDP binds the configured address, or the peer listener's.
func OpenUDP(cfg Config, h fabric.Handler) (Port, error) {
	var refused error // no other address helps against it
	open := func(addr string) (*udp.Port, error) {
		port, err := udp.New(udp.Config{
			Self: cfg.Self, Listen: addr, Priority: cfg.UDPPriority,
			TicketTimeout: cfg.TicketTimeout, Spin: max(cfg.Spin, 0), RowInterval: cfg.RowInterval,
		}, h)
		switch {
		case errors.Is(err, udp.ErrPriority):
			refused = fmt.Errorf("--dv-udp-priority: %w", err)
		case errors.Is(err, udp.ErrFIPS):
			refused = err
		}
		return port, err
	}
	port, err := cfg.bindUDP(open)
	if refused != nil {
		return nil, refused
	}
	if err != nil {
		return nil, err
	}
	return &udpPort{port, cfg}, nil
}

func (cfg *Config) bindUDP(open func(string) (*udp.Port, error)) (*udp.Port, error) {
	if cfg.ListenUDP != "" {
		port, err := open(cfg.ListenUDP)
		if err != nil {
			return nil, fmt.Errorf("bind udp %s: %w: set --dv-listen-udp to an address of this host", cfg.ListenUDP, err)
		}
		return port, nil
	}
	if cfg.PeerListener == "" && len(cfg.URLs) == 0 { // a program that does not tell its own: peers learn the port
		return open(":0")
	}
	host, number, err := cfg.peerListener()
	if err != nil {
		return nil, err
	}
	port, err := open(net.JoinHostPort(host, number))
	if err != nil {
		port, err = open(net.JoinHostPort("", number))
	}
	if err != nil {
		return nil, fmt.Errorf("bind udp port %s: %w: set --dv-listen-udp", number, err)
	}
	return port, nil
}

func (s *udpPort) Address() string { return s.LocalAddr().String() }

func (s *udpPort) Given() bool { return s.cfg.ListenUDP != "" || s.cfg.AdvertiseUDP != "" }

func (s *udpPort) Offer() bootstrap.Offer {
	addr := s.cfg.AdvertiseUDP
	if addr == "" {
		addr = net.JoinHostPort("", strconv.Itoa(int(s.LocalAddr().Port())))
	}
	return bootstrap.Offer{Addr: addr, Wire: udp.WireVersion}
}

func (s *udpPort) Connect(ctx context.Context, peer fabric.MemberID, with bootstrap.Session) error {
	if with.Offer.Wire != udp.WireVersion {
		return fmt.Errorf("the peer speaks version %d of udp, this member version %d: messages go by %s until both run the same release", with.Offer.Wire, udp.WireVersion, "stream")
	}
	addr, err := s.cfg.resolve(ctx, with.Offer.Addr, with.Host)
	if err != nil {
		return err
	}
	return s.Port.Connect(peer, udp.Session{
		Addr: addr, PeerIncarnation: with.Incarnation, SendKey: with.Send, RecvKey: with.Recv,
		SendIndex: with.SendIndex, RecvIndex: with.RecvIndex,
	})
}

// peerListener is where udp listens unless it was told.
func (cfg *Config) peerListener() (host, port string, err error) {
	if cfg.PeerListener == "" {
		return urlAddress(cfg.URLs)
	}
	host, port, err = net.SplitHostPort(cfg.PeerListener)
	if err == nil && cfg.AdvertiseUDP == "" && !slices.ContainsFunc(cfg.URLs, func(u url.URL) bool { return u.Port() == port }) {
		err = fmt.Errorf("%w: they use %s, this member listens on %s: set --dv-advertise-udp to the address that passes udp, if one does",
			ErrForwarded, strings.Join(cfg.URLs.StringSlice(), ","), cfg.PeerListener)
	}
	return host, port, err
}

// ErrForwarded says that something stands between the peers and the listener (a proxy, a
// port mapping). It may know nothing of udp, and must not be gone round unasked:
// whatever cuts the peer URL has to cut the member off at once.
var ErrForwarded = errors.New("peers reach this member through something else")

// urlAddress is the address of the first URL that has one.
func urlAddress(urls types.URLs) (host, port string, err error) {
	for _, u := range urls {
		if u.Scheme == "http" || u.Scheme == "https" {
			if u.Port() == "" {
				continue
			}
			return u.Hostname(), u.Port(), nil
		}
	}
	return "", "", fmt.Errorf("no peer URL of this member has a host and port (%s): set --dv-listen-udp", strings.Join(urls.StringSlice(), ","))
}

// resolve turns an offered address into one to send to; it may be without its host.
func (cfg *Config) resolve(ctx context.Context, offered, missing string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(offered)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("peer offers address %q: %w", offered, err)
	}
	if host == "" {
		host = missing
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("peer offers address %q: %w", offered, err)
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addrs, err := cfg.Lookup(ctx, "ip", host)
	if err != nil {
		return netip.AddrPort{}, PassingError{fmt.Errorf("peer offers address %q: %w: mend the name service, or set --dv-advertise-udp there", offered, err)}
	}
	return netip.AddrPortFrom(preferIPv4(addrs).Unmap(), uint16(number)), nil
}

// lookupTimeout bounds asking the name service for a peer's address.
const lookupTimeout = 5 * time.Second

// preferIPv4 picks as net.ResolveUDPAddr does.
func preferIPv4(addrs []netip.Addr) netip.Addr {
	if i := slices.IndexFunc(addrs, func(a netip.Addr) bool { return a.Unmap().Is4() }); i >= 0 {
		return addrs[i]
	}
	return addrs[0]
}
