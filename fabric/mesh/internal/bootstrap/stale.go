package bootstrap

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"
)

const (
	// staleDialTimeout limits a dial to a remembered address, after which the name is looked up again.
	staleDialTimeout = 500 * time.Millisecond
	// maxStaleAddresses limits the number of names whose address is remembered.
	maxStaleAddresses = 1024
)

// verifiedKey is the key of a context value that is true if TLS will verify the name of the server. Only such
// a dial may use a remembered address, which could belong to another server by now.
type verifiedKey struct{}

// A staleDialer dials the address at which a name was last reached if no DNS server resolves the name. As in
// RFC 8767, it does not do so if a server says that the name does not exist. It is safe for concurrent use.
//
// A pause of more than the read timeout ends all control streams of a member, which would otherwise stay cut
// off until DNS works again. Stock etcd can survive that on an idle connection of its prober.
type staleDialer struct {
	next dialFunc

	mu   sync.Mutex
	last map[string]string // from host:port to IP:port
}

func newStaleDialer(next dialFunc) *staleDialer {
	return &staleDialer{next: next, last: map[string]string{}}
}

func (d *staleDialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := d.next(ctx, network, addr)
	if err == nil {
		d.remember(addr, conn.RemoteAddr())
		return conn, nil
	}

	stale, ok := d.replacement(addr, err)
	verified, _ := ctx.Value(verifiedKey{}).(bool)
	if !ok || !verified {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, staleDialTimeout)
	defer cancel()

	conn, staleErr := d.next(ctx, network, stale)
	if staleErr != nil {
		return nil, err // The peer may have moved, so a refusal must not count as its exit.
	}
	return conn, nil
}

// verifiesName reports whether client checks the server's certificate against the host in u.
func verifiesName(client *http.Transport, u url.URL) bool {
	skips := client.TLSClientConfig != nil && client.TLSClientConfig.InsecureSkipVerify
	return usesTLS(u) && !skips
}

func (d *staleDialer) remember(addr string, remote net.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if len(d.last) == maxStaleAddresses {
		clear(d.last)
	}
	d.last[addr] = remote.String()
}

// replacement returns the address to try after a dial to addr has failed with err, if there is one.
func (d *staleDialer) replacement(addr string, err error) (stale string, ok bool) {
	lookup, ok := errors.AsType[*net.DNSError](err)
	if !ok {
		return "", false
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	if lookup.IsNotFound {
		delete(d.last, addr)
	}
	stale, ok = d.last[addr]
	return stale, ok
}
