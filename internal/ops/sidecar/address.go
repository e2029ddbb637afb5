package sidecar

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// resolver is the part of net.Resolver that verifyAddress uses.
type resolver interface {
	LookupAddr(ctx context.Context, addr string) ([]string, error)
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// verifyAddress returns an error unless a client may present cert from the given address. It
// applies the rule of etcd's peer listener: a certificate that names any hosts must name this one,
// by its address or by a DNS name.
func verifyAddress(ctx context.Context, dns resolver, cert *x509.Certificate, from netip.Addr) error {
	from = from.Unmap().WithZone("")

	namesNoHost := len(cert.IPAddresses) == 0 && len(cert.DNSNames) == 0
	if namesNoHost || cert.VerifyHostname(from.String()) == nil {
		return nil
	}
	if len(cert.DNSNames) > 0 && hasName(ctx, dns, from, cert.DNSNames) {
		return nil
	}
	return fmt.Errorf("a client at %s presented a certificate for %v and %q: add its address to the certificate",
		from, cert.IPAddresses, cert.DNSNames)
}

// hasName reports whether a forward or a reverse lookup connects addr with one of the names. The
// lookups run concurrently, because a single slow one would outlast the handshake.
func hasName(ctx context.Context, dns resolver, addr netip.Addr, names []string) bool {
	ctx, cancel := context.WithTimeout(ctx, linkTimeout)
	defer cancel()

	var found atomic.Bool
	succeed := func() {
		found.Store(true)
		cancel()
	}

	// A failed lookup has no results, and thus counts as a mismatch.
	var lookups sync.WaitGroup
	lookups.Go(func() {
		hosts, _ := dns.LookupAddr(ctx, addr.String())
		if slices.ContainsFunc(hosts, func(host string) bool { return matchesAny(host, names) }) {
			succeed()
		}
	})
	for _, name := range names {
		if isWildcard(name) {
			continue
		}
		lookups.Go(func() {
			addrs, _ := dns.LookupNetIP(ctx, "ip", name)
			if slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == addr }) {
				succeed()
			}
		})
	}

	lookups.Wait()
	return found.Load()
}

// matchesAny reports whether host is one of the names. As in etcd, a wildcard matches any number of
// labels.
func matchesAny(host string, names []string) bool {
	host = strings.TrimSuffix(host, ".")
	return slices.ContainsFunc(names, func(name string) bool {
		if isWildcard(name) {
			return strings.HasSuffix(host, name[1:])
		}
		return host == name
	})
}

func isWildcard(name string) bool { return strings.HasPrefix(name, "*.") }
