package session

import (
	"cmp"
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

	"github.com/raftdv/dv/internal/network/bootstrap"
)

const (
	// lookupTimeout limits the time to resolve a peer's host name.
	lookupTimeout = 5 * time.Second
	// startLookupTimeout limits the time to resolve this member's own names, which delays its start.
	startLookupTimeout = 500 * time.Millisecond
	// maxOfferedListeners limits the addresses in an offer, so that it fits into a handshake message.
	maxOfferedListeners = 16
)

// ErrForwarded means that peers reach the listener through a proxy or a port mapping. That
// intermediary may not forward UDP, and must not be bypassed unless the operator asks for it,
// because blocking the peer URL has to isolate the member immediately.
var ErrForwarded = errors.New("peers reach this member through a proxy or port mapping")

// A listener is an address at which this member accepts TCP connections from its peers.
type listener struct {
	host string
	port string
	ip   netip.Addr // the zero value if host is empty or a name
}

func (l listener) wildcard() bool { return l.host == "" || l.ip.IsUnspecified() }

// listeners returns the peer listeners. If they are unknown, it assumes that they are at the peer URLs.
func (cfg *Config) listeners() []listener {
	addresses := cfg.PeerListeners
	if addresses == nil {
		for _, u := range cfg.URLs {
			if u.Scheme == "http" || u.Scheme == "https" {
				addresses = append(addresses, u.Host)
			}
		}
	}

	var all []listener
	for _, address := range addresses {
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			continue
		}

		ip, _ := netip.ParseAddr(host)
		if host == "localhost" { // the only name whose address is known without a lookup
			ip = netip.AddrFrom4([4]byte{127, 0, 0, 1})
		}
		all = append(all, listener{host: host, port: port, ip: canonical(ip)})
	}
	return all
}

// listenAddress returns the address that udp binds: the configured one, or else that of the peer
// listener that peers are most likely to reach. The order of the listeners does not matter.
func (cfg *Config) listenAddress() (string, error) {
	if cfg.ListenUDP != "" {
		return cfg.ListenUDP, nil
	}

	candidates := cfg.listeners()
	if len(candidates) == 0 {
		return "", fmt.Errorf("no peer listener of this member has a host and port: set %s", cfg.setting("ListenUDP"))
	}

	hasAdvertisedPort := func(l listener) bool {
		return slices.ContainsFunc(cfg.URLs, func(u url.URL) bool { return u.Port() == l.port })
	}
	if cfg.AdvertiseUDP == "" {
		if !slices.ContainsFunc(candidates, hasAdvertisedPort) {
			return "", fmt.Errorf("%w (peers connect to %s, but this member listens on %s); "+
				"set %s to an address that forwards UDP to this member, if there is one",
				ErrForwarded, cfg.URLs, strings.Join(cfg.PeerListeners, ","), cfg.setting("AdvertiseUDP"))
		}
		candidates = prefer(candidates, hasAdvertisedPort)
	}

	// Loopback comes last even if it is advertised. A program may fall back to a URL on localhost
	// when it restarts, although its peers still know it by another one.
	candidates = prefer(candidates, func(l listener) bool { return !l.ip.IsLoopback() })
	candidates = prefer(candidates, func(l listener) bool { return strings.HasSuffix(cfg.AdvertiseUDP, ":"+l.port) })
	candidates = prefer(candidates, listener.wildcard)
	if len(candidates) > 1 {
		advertised := cfg.advertisedIPs()
		candidates = prefer(candidates, func(l listener) bool { return slices.Contains(advertised, l.ip) })
	}

	// Members that have the same networks pick the same one, and IPv4 before IPv6.
	best := slices.MinFunc(candidates, func(a, b listener) int {
		return cmp.Or(a.ip.Compare(b.ip), cmp.Compare(a.port, b.port))
	})
	return net.JoinHostPort(best.host, best.port), nil
}

// advertisedIPs returns the addresses that peers are told to use. It omits names that do not resolve.
func (cfg *Config) advertisedIPs() []netip.Addr {
	var hosts []string
	for _, u := range cfg.URLs {
		hosts = append(hosts, u.Hostname())
	}
	if host, _, err := net.SplitHostPort(cfg.AdvertiseUDP); err == nil {
		hosts = []string{host}
	}

	ctx, cancel := context.WithTimeout(context.Background(), startLookupTimeout)
	defer cancel()

	var all []netip.Addr
	for _, host := range hosts {
		ips, _ := cfg.Lookup(ctx, "ip", host)
		for _, ip := range ips {
			all = append(all, canonical(ip))
		}
	}
	return all
}

// addressOffer tells peers how to reach a socket that is bound to local.
func (cfg *Config) addressOffer(local netip.AddrPort) bootstrap.Offer {
	offer := bootstrap.Offer{Addr: cmp.Or(cfg.AdvertiseUDP, fmt.Sprintf(":%d", local.Port()))}
	if local.Addr().IsUnspecified() {
		return offer
	}

	offer.Bound = canonical(local.Addr())
	if cfg.AdvertiseUDP != "" {
		return offer
	}
	for _, l := range cfg.listeners() {
		if l.ip.IsValid() && len(offer.Listeners) < maxOfferedListeners {
			offer.Listeners = append(offer.Listeners, l.ip)
		}
	}
	return offer
}

// resolve returns the address at which a socket that is bound to local reaches a peer.
func (cfg *Config) resolve(ctx context.Context, local netip.Addr, peer bootstrap.Session) (netip.AddrPort, error) {
	offered := peer.Offer.Addr
	host, port, err := net.SplitHostPort(offered)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("peer offers address %q, which is invalid: %w", offered, err)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("peer offers address %q, which is invalid: %w", offered, err)
	}

	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	ips, err := cfg.Lookup(ctx, "ip", cmp.Or(host, peer.Host))
	if err != nil {
		err = fmt.Errorf("peer offers address %q: %w: fix name resolution, or set %s on the peer",
			offered, err, cfg.setting("AdvertiseUDP"))
		return netip.AddrPort{}, TemporaryError{error: err}
	}

	ip := destination(ips, local, peer)
	if ip == peer.Offer.Bound && !supportsFamily(local, ip) {
		return netip.AddrPort{}, fmt.Errorf("udp is bound to %s here and to %s at the peer: "+
			"set %s to addresses of one IP version", local, ip, cfg.setting("ListenUDP"))
	}
	return netip.AddrPortFrom(ip, uint16(number)), nil
}

// destination chooses where to send a peer's datagrams. ips holds the addresses of the peer's host
// name, and must not be empty.
func destination(ips []netip.Addr, local netip.Addr, peer bootstrap.Session) netip.Addr {
	bound := peer.Offer.Bound
	if i := slices.IndexFunc(ips, func(ip netip.Addr) bool { return canonical(ip) == bound }); i >= 0 {
		return ips[i].Unmap()
	}

	// If the name leads to another of the peer's listeners, then no NAT is in between, and the
	// bound address means the same here as there. That never holds for another host's loopback.
	for _, ip := range ips {
		direct := slices.Contains(peer.Offer.Listeners, canonical(ip))
		sameHost := bound.IsLoopback() && ip.IsLoopback()
		if direct && (bound.IsGlobalUnicast() || sameHost) {
			return bound
		}
	}

	ips = prefer(ips, func(ip netip.Addr) bool { return supportsFamily(local, ip) })
	ips = prefer(ips, func(ip netip.Addr) bool { return supportsFamily(bound, ip) })
	ips = prefer(ips, func(ip netip.Addr) bool { return canonical(ip) == canonical(peer.Reached) })
	ips = prefer(ips, func(ip netip.Addr) bool { return ip.Unmap().Is4() })
	return ips[0].Unmap()
}

// supportsFamily reports whether a socket that is bound to the given address can use the IP version
// of ip. It assumes so if the address is unknown. A socket on "::" supports both versions.
func supportsFamily(bound, ip netip.Addr) bool {
	return !bound.IsValid() || bound == netip.IPv6Unspecified() || bound.Is4() == ip.Unmap().Is4()
}

// canonical returns the form of ip in which different hosts can compare it.
func canonical(ip netip.Addr) netip.Addr { return ip.Unmap().WithZone("") }

// prefer returns the candidates that satisfy ok, or all of them if none does.
func prefer[T any](candidates []T, ok func(T) bool) []T {
	if !slices.ContainsFunc(candidates, ok) {
		return candidates
	}
	return slices.DeleteFunc(slices.Clone(candidates), func(c T) bool { return !ok(c) })
}
