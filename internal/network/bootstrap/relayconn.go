package bootstrap

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A relay connection is a byte stream that a relay forwards to the destination's URL, or to the
// next relay on the path. It carries the same bytes as a direct connection, including end-to-end
// TLS. With TLS, the relay can therefore neither read nor alter the traffic. Acknowledgments always
// come from the destination.
const (
	// viaHeader requests a relay connection. Its value is the destination's member ID and the
	// number of further relays allowed. relayedHeader marks a relayed control stream, and names the
	// first relay.
	viaHeader     = "X-Dv-Via"
	relayedHeader = "X-Dv-Relayed"

	// maxRelayConns limits the connections that a member relays in total, and maxRelayConnsEach
	// limits those for one requesting member.
	maxRelayConns     = 64
	maxRelayConnsEach = 8
	// maxHops limits the number of relays on one path.
	maxHops = 8
	// relayConnTimeout limits the time to establish a relay connection.
	relayConnTimeout = time.Second
)

// relayConns is the set of connections that this member relays for other members.
type relayConns struct {
	opened atomic.Uint64 // connections
	bytes  atomic.Uint64 // forwarded by connections that have closed

	wg      sync.WaitGroup
	mu      sync.Mutex // guards the fields below
	open    map[*relayConn]bool
	stopped bool
}

// A relayConn connects two other members through this member.
type relayConn struct {
	from fabric.MemberID
	to   fabric.MemberID
	near net.Conn // to the requester
	far  net.Conn // toward the destination
	cut  bool     // the connection was aborted, possibly while the destination was still being dialed
}

// end aborts the connection. relayConns.mu must be held.
func (rc *relayConn) end() {
	rc.cut = true
	rc.close()
}

func (rc *relayConn) close() {
	for _, c := range []net.Conn{rc.near, rc.far} {
		if c != nil {
			c.Close()
		}
	}
}

// serveVia serves the peer's request for a relay connection.
func (p *Peer) serveVia(w http.ResponseWriter, r *http.Request, theirs *hello) *refusal {
	id, hops, err := parseVia(r.Header.Get(viaHeader))
	if err != nil {
		return &refusal{status: http.StatusBadRequest, err: err}
	}

	self := p.l.cfg.ID
	to := p.l.peer(id)
	proven, err := p.checkProof(theirs)
	switch {
	case p.l.cfg.Relay == nil:
		return refuse(http.StatusNotImplemented, "member %s has relays disabled", self)
	case err != nil:
		return &refusal{status: http.StatusForbidden, err: err}
	case !proven:
		return refuse(http.StatusForbidden,
			"relay request of member %s has come before the handshake: retry after this member has dialed it", p.id)
	case p.Provisional():
		return refuse(http.StatusForbidden,
			"member %s is not in the configuration of member %s: retry after that member has caught up", p.id, self)
	case id == self && !p.paused.Load():
		return p.serveInner(w, r)
	case to == nil || to == p:
		return refuse(http.StatusNotFound, "member %s is not a peer of member %s", id, self)
	case to.paused.Load() || p.paused.Load():
		return refuse(http.StatusServiceUnavailable,
			"member %s has paused traffic to the source or the destination", self)
	}

	// The connection is registered before the dial, so that pending dials count toward the limits.
	rc, bad := p.l.admitRelayConn(p.id, id)
	if bad != nil {
		return bad
	}

	conns := &p.l.relayConns
	ctx, cancel := context.WithTimeout(p.l.ctx, relayConnTimeout)
	defer cancel()
	far, err := to.reach(ctx, p, hops)

	// A cut during the dial could not close far yet.
	conns.mu.Lock()
	rc.far = far
	if err == nil && rc.cut {
		err = errors.New("the peer was paused or removed, or this member is stopping")
	}
	conns.mu.Unlock()

	if err != nil {
		conns.end(rc)
		return refuse(http.StatusBadGateway, "member %s cannot reach member %s: %w", self, id, err)
	}
	return p.l.join(w, r, rc)
}

func parseVia(text string) (to fabric.MemberID, hops int, err error) {
	id, rest, _ := strings.Cut(text, " ")
	to, err = parseID(id)
	if err == nil {
		hops, err = strconv.Atoi(rest)
	}
	if err != nil || hops < 0 || hops > maxHops {
		return 0, 0, fmt.Errorf("header %s is %.64q, want a member ID and a hop count from 0 to %d", viaHeader, text, maxHops)
	}
	return to, hops, nil
}

// admitRelayConn registers a new relay connection if the limits allow it and both ends are still in
// the cluster. Membership is checked under the lock, because a concurrent removal may already have
// closed that member's connections and would miss this one.
func (l *Local) admitRelayConn(from, to fabric.MemberID) (*relayConn, *refusal) {
	conns := &l.relayConns
	conns.mu.Lock()
	defer conns.mu.Unlock()

	same := 0
	for o := range conns.open {
		if o.from == from {
			same++
		}
	}

	arePeers := l.peer(from) != nil && (to == l.cfg.ID || l.peer(to) != nil)
	full := len(conns.open) >= maxRelayConns || same >= maxRelayConnsEach
	if !arePeers || conns.stopped || full {
		return nil, refuse(http.StatusServiceUnavailable,
			"member %s has reached its limit on relayed connections (%d in total, %d per member)",
			l.cfg.ID, maxRelayConns, maxRelayConnsEach)
	}

	if conns.open == nil {
		conns.open = map[*relayConn]bool{}
	}
	rc := &relayConn{from: from, to: to}
	conns.open[rc] = true
	conns.wg.Add(1)
	return rc, nil
}

// takeOver hijacks the requester's connection and completes the upgrade. It returns the connection
// and its buffered reader. On failure it ends the relay connection and returns a nil connection.
func (l *Local) takeOver(w http.ResponseWriter, r *http.Request, rc *relayConn) (net.Conn, *bufio.Reader, *refusal) {
	conns := &l.relayConns
	conn, rw, bad := l.hijack(w)
	if bad != nil {
		conns.end(rc)
		return nil, nil, bad
	}

	conns.mu.Lock()
	rc.near = conn
	if rc.cut {
		conn.Close() // The upgrade fails then, and cleans up.
	}
	conns.mu.Unlock()

	if !l.answerUpgrade(conn, rw, r, nil) {
		conns.end(rc)
		return nil, nil, nil
	}
	return conn, rw.Reader, nil
}

func (conns *relayConns) end(rc *relayConn) {
	rc.close()
	conns.forget(rc)
}

func (conns *relayConns) forget(rc *relayConn) {
	conns.mu.Lock()
	delete(conns.open, rc)
	conns.mu.Unlock()
	conns.wg.Done()
}

// reach connects to the peer on behalf of the member from, either directly or through a further
// relay.
func (p *Peer) reach(ctx context.Context, from *Peer, hops int) (net.Conn, error) {
	direct, members := p.h.Relays()
	if direct {
		// With TLS, ask the destination to serve the inner connection itself; see serveInner. If
		// that fails, its listener may still accept the requester's certificate from this address.
		if u := p.urls.pick(); u.Scheme == "https" {
			if conn, err := p.openRelayConn(ctx, p.id, 0); err == nil {
				return conn, nil
			}
		}
		return p.connect(ctx)
	}

	// Only the requester tries alternatives. If every relay did, the attempts would multiply with each hop.
	for _, id := range members {
		if via := p.l.peer(id); via != nil && via != from && hops > 0 {
			return via.openRelayConn(ctx, p.id, hops-1)
		}
	}
	return nil, errors.New("this member has no direct link to the destination and cannot forward through another relay")
}

// connect opens a plain connection to the peer's URL. TLS, if any, runs end to end inside it.
func (p *Peer) connect(ctx context.Context) (net.Conn, error) {
	u := p.urls.pick()
	if err := relayable(&u); err != nil {
		return nil, err
	}
	if proxy, err := p.l.dialer.Proxy(&http.Request{URL: &u}); err != nil || proxy != nil {
		// The proxy may be what encrypts the traffic between members.
		return nil, fmt.Errorf("peer URL %s is reached through an HTTP proxy, which a relay must not bypass: "+
			"use peer TLS, or name the members in NO_PROXY", u.Redacted())
	}

	var d net.Dialer
	if local := p.l.cfg.LocalHost; local != "" {
		a, err := net.ResolveTCPAddr("tcp", net.JoinHostPort(local, "0"))
		if err != nil {
			return nil, err
		}
		d.LocalAddr = a
	}
	dial := d.DialContext
	if p.l.cfg.Dial != nil {
		dial = p.l.cfg.customDial
	}

	conn, err := p.l.marking(hedgedDial(dial))(ctx, "tcp", u.Host)
	if err != nil {
		p.urls.unreachable(u)
	}
	return conn, err
}

// relayable returns an error unless u is a TCP URL. Unix sockets are not reachable from other
// hosts.
func relayable(u *url.URL) error {
	if u.Scheme != "http" && u.Scheme != "https" {
		return fmt.Errorf("peer URL %s cannot be reached from another host", u.Redacted())
	}
	return nil
}

// join hijacks the requester's connection and starts forwarding bytes in both directions.
func (l *Local) join(w http.ResponseWriter, r *http.Request, rc *relayConn) *refusal {
	conn, rest, bad := l.takeOver(w, r, rc)
	if conn == nil {
		return bad
	}

	conns := &l.relayConns
	conns.opened.Add(1)
	l.lg.Info("relaying a connection", slog.String("from", rc.from.String()), slog.String("to", rc.to.String()))

	early := buffered(rest)
	go func() {
		defer conns.end(rc)

		// The direction that ends first closes both connections, which ends the other one.
		var both sync.WaitGroup
		both.Go(func() {
			defer rc.close()
			if _, err := rc.far.Write(early); err == nil {
				conns.pass(rc.far, conn)
			}
		})
		both.Go(func() {
			defer rc.close()
			conns.pass(conn, rc.far)
		})
		both.Wait()
	}()
	return nil
}

func (conns *relayConns) pass(dst, src net.Conn) {
	n, _ := io.Copy(dst, src) // either end may disconnect at any time
	conns.bytes.Add(uint64(n))
}

// cut closes the relay connections from or to the given member.
func (conns *relayConns) cut(id fabric.MemberID) {
	conns.mu.Lock()
	defer conns.mu.Unlock()
	for rc := range conns.open {
		if rc.from == id || rc.to == id {
			rc.end()
		}
	}
}

// stop closes all relay connections and waits for their goroutines.
func (conns *relayConns) stop() {
	conns.mu.Lock()
	conns.stopped = true
	for rc := range conns.open {
		rc.end()
	}
	conns.mu.Unlock()

	conns.wg.Wait()
}

// count returns the number of open relay connections.
func (conns *relayConns) count() int {
	conns.mu.Lock()
	defer conns.mu.Unlock()
	return len(conns.open)
}

// openRelayConn asks this peer to relay a connection to another member.
func (p *Peer) openRelayConn(ctx context.Context, to fabric.MemberID, hops int) (net.Conn, error) {
	p.mu.Lock()
	greeted := p.greeted
	p.mu.Unlock()
	if !greeted {
		return nil, fmt.Errorf("member %s cannot relay, because it has not completed a handshake", p.id)
	}

	ours, _, err := p.dialHello()
	if err != nil {
		return nil, err
	}
	ours.Token = nil // Only the dial of a direct control stream delivers the token.

	via := http.Header{viaHeader: {fmt.Sprintf("%s %d", formatID(uint64(to)), hops)}}
	return p.requestUpgrade(ctx, p.urls.pick(), ours, via)
}

// requestUpgrade dials the peer at u, and returns the upgraded connection. The headers in more say
// what it is for. The response carries no hello.
func (p *Peer) requestUpgrade(ctx context.Context, u url.URL, ours *hello, more http.Header) (net.Conn, error) {
	resp, nc, err := p.roundTrip(ctx, p.l.dialer, u, ours, more)
	if err != nil {
		return nil, err
	}

	conn, ok := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode != http.StatusSwitchingProtocols || !ok {
		defer resp.Body.Close()
		return nil, fmt.Errorf("member %s responded with %s: %s", p.id, resp.Status, responseText(resp))
	}
	return &upgradedConn{ReadWriteCloser: conn, nc: nc, closed: func() {}}, nil
}

// through returns a RoundTripper that sends requests to the given member, using this peer as the
// relay.
func (p *Peer) through(to fabric.MemberID) (http.RoundTripper, error) {
	cfg, err := p.l.cfg.ClientTLS()
	if err != nil {
		return nil, fmt.Errorf("peer TLS: %w", err)
	}

	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return p.openRelayConn(requestOf(ctx), to, maxHops-1)
		},
		TLSClientConfig:     cfg,
		TLSHandshakeTimeout: relayConnTimeout,
		MaxIdleConnsPerHost: -1,
	}, nil
}
