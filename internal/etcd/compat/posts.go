package compat

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

const (
	// maxLoggedPosts limits the claimed senders whose last post is remembered. Senders can invent IDs.
	maxLoggedPosts = 64
	// postMemory is how long after a post its address is mentioned in findings.
	postMemory = time.Minute
	// hostLookupTimeout limits how long a finding waits for the members' host names to be resolved.
	hostLookupTimeout = 500 * time.Millisecond
)

// An unprovenPost is a raft message that was posted without proof of its sender.
type unprovenPost struct {
	from fabric.MemberID // the claimed sender
	addr string          // the remote address of the connection
	at   time.Time
}

// A postLog remembers the last unproven post of each claimed sender. The zero value is ready to use,
// and it is safe for concurrent use.
type postLog struct {
	mu    sync.Mutex     // guards the field below
	posts []unprovenPost // oldest first
}

func (l *postLog) add(p unprovenPost) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.posts = slices.DeleteFunc(l.posts, func(o unprovenPost) bool { return o.from == p.from })
	if len(l.posts) == maxLoggedPosts {
		l.posts = slices.Delete(l.posts, 0, 1)
	}
	l.posts = append(l.posts, p)
}

// recent returns the address of the last post in the name of from, or false if there was none within
// postMemory.
func (l *postLog) recent(from fabric.MemberID) (addr string, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, p := range l.posts {
		if p.from == from && time.Since(p.at) < postMemory {
			return p.addr, true
		}
	}
	return "", false
}

// Explain returns sentences to append to the text of f. They tell where recent posts in the name
// of the members in f came from, because those members may not have sent what they are blamed for. It
// may block for hostLookupTimeout.
func (fb *fallback) Explain(f *audit.Finding) string {
	ctx, cancel := context.WithTimeout(fb.ctx, hostLookupTimeout)
	defer cancel()

	var text strings.Builder
	for _, id := range append([]fabric.MemberID{f.Member}, f.Involved...) {
		addr, ok := fb.posts.recent(id)
		if !ok {
			continue
		}

		// A member that posts from its own host is not worth a remark.
		owner := fb.memberAt(ctx, addr)
		if owner == id {
			continue
		}

		fmt.Fprintf(&text, ". The last unauthenticated POST in the name of member %s came from %s", id, addr)
		if owner != 0 {
			fmt.Fprintf(&text, ", the host of member %s", owner)
		}
	}
	return text.String()
}

// memberAt returns the only member that has a peer URL on the host of the remote address addr. It
// returns 0 if there is none, if there are several, or if a host name cannot be resolved.
func (fb *fallback) memberAt(ctx context.Context, addr string) fabric.MemberID {
	remote, err := netip.ParseAddrPort(addr)
	if err != nil {
		return 0
	}

	urls := map[types.ID][]string{fb.stock.ID: fb.stock.URLs.StringSlice()}
	for l := range fb.host.Links() {
		peer := l.(*link).peer
		urls[peer.ID] = peer.Links.URLs()
	}

	var owner fabric.MemberID
	for id, own := range urls {
		found, err := fb.hasHost(ctx, own, remote.Addr())
		if err != nil || (found && owner != 0) {
			return 0
		}
		if found {
			owner = fabric.MemberID(id)
		}
	}
	return owner
}

// hasHost reports whether one of the URLs has a host with the address ip.
func (fb *fallback) hasHost(ctx context.Context, urls []string, ip netip.Addr) (bool, error) {
	lookup := fb.cfg.Lookup
	if lookup == nil {
		lookup = net.DefaultResolver.LookupNetIP // It needs no query for a numeric address.
	}

	for _, text := range urls {
		u, err := url.Parse(text)
		if err != nil {
			return false, err
		}
		addrs, err := lookup(ctx, "ip", u.Hostname())
		if err != nil {
			return false, err
		}

		if slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == ip.Unmap() }) {
			return true, nil
		}
	}
	return false, nil
}
