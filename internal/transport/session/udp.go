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
	"github.com/raftdv/dv/internal/transport/bootstrap"
)

// MaxUDPPriority is the largest valid Config.UDPPriority.
const MaxUDPPriority = udp.MaxPriority

type udpPort struct {
	*udp.Port
	cfg Config
}

// OpenUDP opens the udp fabric on the configured address, or by default on the address of the peer
// listener.
func OpenUDP(cfg Config, h fabric.Handler) (Port, error) {
	var refused error // an error that trying another address cannot fix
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
	// If no address is known, bind any port. Peers learn it in the handshake.
	if cfg.PeerListener == "" && len(cfg.URLs) == 0 {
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

func (s *udpPort) Explicit() bool { return s.cfg.ListenUDP != "" || s.cfg.AdvertiseUDP != "" }

func (s *udpPort) Offer() bootstrap.Offer {
	addr := s.cfg.AdvertiseUDP
	if addr == "" {
		addr = net.JoinHostPort("", strconv.Itoa(int(s.LocalAddr().Port())))
	}
	return bootstrap.Offer{Addr: addr, Wire: udp.WireVersion}
}

func (s *udpPort) Connect(ctx context.Context, peer fabric.MemberID, with bootstrap.Session) error {
	if with.Offer.Wire != udp.WireVersion {
		return fmt.Errorf("the peer uses udp wire version %d, this member version %d: the %s fabric is used until both run the same release", with.Offer.Wire, udp.WireVersion, "stream")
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

// peerListener returns the default listen address for udp.
func (cfg *Config) peerListener() (host, port string, err error) {
	if cfg.PeerListener == "" {
		return urlAddress(cfg.URLs)
	}
	host, port, err = net.SplitHostPort(cfg.PeerListener)
	if err == nil && cfg.AdvertiseUDP == "" && !slices.ContainsFunc(cfg.URLs, func(u url.URL) bool { return u.Port() == port }) {
		err = fmt.Errorf("%w (peers connect to %s, but this member listens on %s); set --dv-advertise-udp to an address that forwards UDP to this member, if there is one",
			ErrForwarded, strings.Join(cfg.URLs.StringSlice(), ","), cfg.PeerListener)
	}
	return host, port, err
}

// ErrForwarded means that peers reach the listener through a proxy or a port mapping. That
// intermediary may not forward UDP, and must not be bypassed unless the operator asks for it,
// because blocking the peer URL has to isolate the member immediately.
var ErrForwarded = errors.New("peers reach this member through a proxy or port mapping")

// urlAddress returns the host and port of the first HTTP or HTTPS URL that has a port.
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

// resolve resolves an address that a peer offered. If the address has no host, resolve uses
// defaultHost.
func (cfg *Config) resolve(ctx context.Context, offered, defaultHost string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(offered)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("peer offers address %q, which is invalid: %w", offered, err)
	}
	if host == "" {
		host = defaultHost
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("peer offers address %q, which is invalid: %w", offered, err)
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addrs, err := cfg.Lookup(ctx, "ip", host)
	if err != nil {
		return netip.AddrPort{}, TemporaryError{fmt.Errorf("peer offers address %q: %w: fix name resolution, or set --dv-advertise-udp on the peer", offered, err)}
	}
	return netip.AddrPortFrom(preferIPv4(addrs).Unmap(), uint16(number)), nil
}

// lookupTimeout limits the time to resolve a host name.
const lookupTimeout = 5 * time.Second

// preferIPv4 returns the first IPv4 address, or else the first address, as net.ResolveUDPAddr does.
func preferIPv4(addrs []netip.Addr) netip.Addr {
	if i := slices.IndexFunc(addrs, func(a netip.Addr) bool { return a.Unmap().Is4() }); i >= 0 {
		return addrs[i]
	}
	return addrs[0]
}
