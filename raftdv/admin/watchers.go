package admin

import (
	"context"
	"net/netip"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// maxWatchers bounds the watchers of a process, maxWatchersEach those of one client.
const (
	maxWatchers          = 128
	maxWatchersPerClient = 16
)

// watchers of the process: the bounds hold for all listeners together.
var watchers watcherLimiter

type watcherLimiter struct {
	mu        sync.Mutex // guards the fields below
	total     int
	perClient map[string]int // by client; none is 0
}

func (w *watcherLimiter) acquire(client string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.perClient[client] >= maxWatchersPerClient:
		return status.Errorf(codes.ResourceExhausted, "%d watchers of one client (%s) are served at most: end one", maxWatchersPerClient, client)
	case w.total >= maxWatchers:
		return status.Errorf(codes.ResourceExhausted, "%d watchers are served at most: end one", maxWatchers)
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

// clientOf names whose watcher it is: the user's, or without users the host's that it comes
// from. A host has many addresses of IPv6, of one network.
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
		return "local" // a unix socket
	}
	addr := from.Addr().Unmap()
	if addr.Is4() {
		return addr.String()
	}
	const hostBits = 64
	network, _ := addr.Prefix(hostBits) // fails for more bits than there are
	return network.String()
}
