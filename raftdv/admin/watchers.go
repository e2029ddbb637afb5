package admin

import (
	"context"
	"net/netip"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// Limits on concurrent Watch calls, for the whole process and for each client.
const (
	maxWatchers          = 128
	maxWatchersPerClient = 16
)

// watchers is shared by all listeners, so that the limits apply to the process as a whole.
var watchers watcherLimiter

type watcherLimiter struct {
	mu        sync.Mutex // guards the fields below
	total     int
	perClient map[string]int // clients without watchers have no entry
}

func (w *watcherLimiter) acquire(client string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.perClient[client] >= maxWatchersPerClient:
		return status.Errorf(codes.ResourceExhausted, "limit of %d watchers per client reached for %s: close one of them", maxWatchersPerClient, client)
	case w.total >= maxWatchers:
		return status.Errorf(codes.ResourceExhausted, "limit of %d watchers reached: close one of them", maxWatchers)
	}
	if w.perClient == nil {
		w.perClient = map[string]int{}
	}
	w.total++
	w.perClient[client]++
	return nil
}

func (w *watcherLimiter) release(client string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.total--
	if w.perClient[client]--; w.perClient[client] == 0 {
		delete(w.perClient, client)
	}
}

// clientOf returns the key under which a watcher is counted: the user name if there is one, and
// otherwise the caller's address. IPv6 addresses are grouped by /64 network, because one host can
// use many of them.
func clientOf(ctx context.Context, user string) string {
	if user != "" {
		return "user " + user
	}
	p, ok := peer.FromContext(ctx)
	if !ok {
		return "unknown"
	}
	from, err := netip.ParseAddrPort(p.Addr.String())
	if err != nil {
		return "local" // Unix socket
	}
	addr := from.Addr().Unmap()
	if addr.Is4() {
		return addr.String()
	}
	const hostBits = 64
	network, _ := addr.Prefix(hostBits) // cannot fail for an IPv6 address
	return network.String()
}
