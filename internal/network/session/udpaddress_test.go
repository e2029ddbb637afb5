package session

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/network/bootstrap"
)

// lookup resolves addresses and the names "dual", "v6" and "self". It hangs for any other name.
func lookup(ctx context.Context, _, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	switch host {
	case "dual":
		return []netip.Addr{netip.MustParseAddr("fd00::1"), netip.MustParseAddr("::ffff:10.0.0.1")}, nil
	case "v6":
		return []netip.Addr{netip.MustParseAddr("fd00::1")}, nil
	case "self":
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

// configWith returns a Config with the given space-separated listeners and advertised addresses.
func configWith(listeners, advertised string) Config {
	var urls []string
	for address := range strings.FieldsSeq(advertised) {
		urls = append(urls, "http://"+address)
	}
	return Config{Self: 1, PeerListeners: strings.Fields(listeners), URLs: bootstrap.URLs(types.MustNewURLs(urls)), Lookup: lookup}
}

func TestUDPBindsListenerThatPeersReachInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct{ listeners, advertised, want string }{
			{"localhost:7", "localhost:7", "localhost:7"},
			{"127.0.0.1:7 192.0.2.1:7", "192.0.2.1:7", "192.0.2.1:7"},
			{"localhost:7 192.0.2.1:7", "self:7", "192.0.2.1:7"},
			{"[::1]:7 [fd00::1]:7", "unresolved:7", "[fd00::1]:7"},
			{"10.0.0.1:7 10.1.0.1:7", "10.1.0.1:7", "10.1.0.1:7"},
			{"10.0.0.1:7 10.1.0.1:7", "10.1.0.1:7 10.0.0.1:7", "10.0.0.1:7"},
			{"10.0.0.1:7 [fd00::1]:7", "v6:7", "[fd00::1]:7"},
			{"10.0.0.1:7 [fd00::1]:7", "dual:7", "10.0.0.1:7"},
			{"10.0.0.1:7 [fd00::1]:7", "unresolved:7", "10.0.0.1:7"},
			{"0.0.0.0:8 10.0.0.1:7", "dual:7", "10.0.0.1:7"},
			{"[::]:8 10.0.0.1:7", "dual:7 dual:8", "[::]:8"},
		} {
			cfg := configWith(c.listeners, c.advertised)
			for range 2 {
				if got, err := cfg.listenAddress(); err != nil || got != c.want {
					t.Errorf("%v advertised as %s: got %q, %v, want %s", cfg.PeerListeners, c.advertised, got, err, c.want)
				}
				slices.Reverse(cfg.PeerListeners)
			}
		}
	})
}

func TestUDPBindsNoAddressOtherThanPeerListener(t *testing.T) {
	for name, cfg := range map[string]Config{
		"the address cannot be bound": configWith("192.0.2.77:0", "192.0.2.77:0"),
		"there is no TCP listener":    configWith("", "127.0.0.1:0"),
		"no address is known":         {Self: 1},
	} {
		port, err := OpenUDP(cfg, nopHandler{})
		if err != nil {
			continue
		}
		if !strings.HasPrefix(port.Address(), "192.0.2.77:") { // Some hosts can bind foreign addresses.
			t.Errorf("%s: bound %s", name, port.Address())
		}
		port.Close()
	}
}

// A member behind a proxy or a port mapping uses udp only if an advertised address is configured.
func TestUDPBehindProxyRequiresAdvertisedAddress(t *testing.T) {
	cfg := configWith("127.0.0.1:1", "127.0.0.1:2")
	if _, err := cfg.listenAddress(); !errors.Is(err, ErrForwarded) {
		t.Errorf("without AdvertiseUDP: got %v, want ErrForwarded", err)
	}
	cfg.AdvertiseUDP = "127.0.0.1:2"
	if _, err := cfg.listenAddress(); err != nil {
		t.Errorf("with AdvertiseUDP: %v", err)
	}
}

func TestDatagramsGoToAddressOnWhichPeerListens(t *testing.T) {
	// The peer has bound the first of its listeners. An empty want stands for an error.
	for name, c := range map[string]struct{ local, listeners, host, reached, want string }{
		"the peer has only IPv6":    {"::", "[fd00::1]:7", "dual", "", "fd00::1"},
		"this member has only IPv6": {"fd00::2", "[::]:7", "dual", "10.0.0.1", "fd00::1"},
		"this member has only IPv4": {"10.0.0.2", "[::]:7", "dual", "fd00::1", "10.0.0.1"},
		"TCP works over IPv6":       {"::", "[::]:7", "dual", "fd00::1", "fd00::1"},
		"TCP goes to an HTTP proxy": {"::", "[::]:7", "dual", "192.0.2.1", "10.0.0.1"},
		"reached at another URL":    {"10.0.0.2", "10.0.0.1:7 [fd00::1]:7", "v6", "fd00::1", "10.0.0.1"},
		"NAT":                       {"::", "172.16.0.1:7", "dual", "fd00::1", "10.0.0.1"},
		"another host's loopback":   {"::", "127.0.0.1:7 10.0.0.1:7", "10.0.0.1", "", "10.0.0.1"},
		"no common IP version":      {"10.0.0.2", "[fd00::1]:7", "dual", "fd00::1", ""},
	} {
		peer := configWith(c.listeners, c.host+":7")
		s := bootstrap.Session{Host: c.host, Offer: peer.addressOffer(netip.MustParseAddrPort(peer.PeerListeners[0]))}
		s.Reached, _ = netip.ParseAddr(c.reached)

		cfg := Config{Lookup: lookup}
		got, err := cfg.resolve(t.Context(), netip.MustParseAddr(c.local), s)
		if want, _ := netip.ParseAddr(c.want); got.Addr() != want {
			t.Errorf("%s: got %v, %v, want %q", name, got, err, c.want)
		}
	}
}
