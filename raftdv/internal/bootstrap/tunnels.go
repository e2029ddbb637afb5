package bootstrap

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// A tunnel is a connection to a member that connects it to the peer's URL, or to the
// next member on the way there. What runs through it is what runs on a direct
// connection, TLS between the two ends included: who relays can neither read nor
// alter it, and acks are those of the other end.
const (
	// viaHeader asks for a tunnel: the id of the member at its end and how many
	// further members it may pass. relayedHeader names the member that a control stream
	// came by.
	viaHeader     = "X-Dv-Via"
	relayedHeader = "X-Dv-Relayed"

	// maxTunnels bounds the tunnels that a member keeps open for others,
	// maxTunnelsEach those of one of them.
	maxTunnels     = 64
	maxTunnelsEach = 8
	// maxHops bounds the members that one tunnel passes.
	maxHops = 8
	// tunnelTimeout bounds how long a tunnel takes to be there.
	tunnelTimeout = time.Second
)

// tunnels are those that this member keeps open for others.
type tunnels struct {
	// opened and bytes count what was relayed.
	opened, bytes atomic.Uint64

	wg   sync.WaitGroup
	mu   sync.Mutex // guards the fields below
	open map[*tunnel]bool
	over bool
}

// tunnel connects two members by way of this one.
type tunnel struct {
	from, to  types.ID
	near, far net.Conn
	cut       bool // far, which is still dialled, is not wanted any more
}

// end is called with tunnels.mu held.
func (t *tunnel) end() {
	t.cut = true
	t.close()
}

func (t *tunnel) close() {
	for _, c := range []net.Conn{t.near, t.far} {
		if c != nil {
			c.Close()
		}
	}
}

// serveVia answers the peer, which asks for a tunnel.
func (p *Peer) serveVia(w http.ResponseWriter, r *http.Request, theirs *hello) *refusal {
	id, hops, err := parseVia(r.Header.Get(viaHeader))
	if err != nil {
		return &refusal{http.StatusBadRequest, err}
	}
	self := p.l.cfg.ID
	to, here := p.l.peer(id), id == self
	switch proven, err := p.checkProof(theirs); {
	case p.l.cfg.Relay == nil:
		return refuse(http.StatusNotImplemented, "member %s relays nothing: it was told so", self)
	case err != nil:
		return &refusal{http.StatusForbidden, err}
	case !proven:
		return refuse(http.StatusForbidden, "member %s does not prove that it dials from its own URL: dial again after it was dialled", p.id)
	case here && !p.paused.Load():
		return p.serveInner(w, r)
	case to == nil || to == p:
		return refuse(http.StatusNotFound, "member %s is no peer of member %s", id, self)
	case to.paused.Load() || p.paused.Load():
		return refuse(http.StatusServiceUnavailable, "member %s is cut off from one of the two", self)
	}
	tun, no := p.l.admitTunnel(p.id, id)
	if no != nil {
		return no
	}
	ts := &p.l.tunnels
	ctx, cancel := context.WithTimeout(p.l.ctx, tunnelTimeout)
	defer cancel()
	far, err := to.reach(ctx, p, hops)
	ts.mu.Lock()
	tun.far = far
	if err == nil && tun.cut {
		err = errors.New("it was cut off, or this member stops")
	}
	ts.mu.Unlock()
	if err != nil {
		ts.end(tun)
		return refuse(http.StatusBadGateway, "member %s does not reach member %s: %w", self, id, err)
	}
	return p.l.join(w, r, tun)
}

func parseVia(text string) (to types.ID, hops int, err error) {
	id, rest, _ := strings.Cut(text, " ")
	to, err = types.IDFromString(id)
	if err == nil {
		hops, err = strconv.Atoi(rest)
	}
	if err != nil || hops < 0 || hops > maxHops {
		return 0, 0, fmt.Errorf("header %s is %q: want a member's id and 0 to %d", viaHeader, text, maxHops)
	}
	return to, hops, nil
}

// admitTunnel counts a tunnel, if there is room for it, and both ends are in the cluster: cut,
// which follows a removal, may have looked already.
func (l *Local) admitTunnel(from, to types.ID) (*tunnel, *refusal) {
	ts := &l.tunnels
	ts.mu.Lock()
	defer ts.mu.Unlock()
	same := 0
	for o := range ts.open {
		if o.from == from {
			same++
		}
	}
	here := l.peer(from) != nil && (to == l.cfg.ID || l.peer(to) != nil)
	if !here || ts.over || len(ts.open) >= maxTunnels || same >= maxTunnelsEach {
		return nil, refuse(http.StatusServiceUnavailable, "member %s relays %d connections, %d for one member, and no more", l.cfg.ID, maxTunnels, maxTunnelsEach)
	}
	if ts.open == nil {
		ts.open = map[*tunnel]bool{}
	}
	tun := &tunnel{from: from, to: to}
	ts.open[tun] = true
	ts.wg.Add(1)
	return tun, nil
}

// takeOver takes the connection of who asked for a tunnel from its server, and returns what that
// has read of it. Without a connection the tunnel has ended.
func (l *Local) takeOver(w http.ResponseWriter, r *http.Request, tun *tunnel) (net.Conn, *bufio.Reader, *refusal) {
	ts := &l.tunnels
	conn, rw, no := hijack(w)
	if no != nil {
		ts.end(tun)
		return nil, nil, no
	}
	ts.mu.Lock()
	if tun.near = conn; tun.cut {
		conn.Close()
	}
	ts.mu.Unlock()
	if !l.answerUpgrade(conn, rw, r, nil) {
		ts.end(tun)
		return nil, nil, nil
	}
	return conn, rw.Reader, nil
}

func (ts *tunnels) end(tun *tunnel) {
	tun.close()
	ts.forget(tun)
}

func (ts *tunnels) forget(tun *tunnel) {
	ts.mu.Lock()
	delete(ts.open, tun)
	ts.mu.Unlock()
	ts.wg.Done()
}

// reach connects to the peer's URL, or to a member that is nearer to it, for another one.
func (p *Peer) reach(ctx context.Context, from *Peer, hops int) (net.Conn, error) {
	direct, members := p.h.Relays()
	if direct {
		if u := p.urls.pick(); u.Scheme == "https" {
			if conn, err := p.tunnel(ctx, p.id, 0); err == nil {
				return conn, nil
			} // an older release: it takes connections of members whose certificates name this address
		}
		return p.connect(ctx)
	}
	var relays []*Peer
	for _, id := range members {
		if via := p.l.peer(types.ID(id)); via != nil && via != from && hops > 0 {
			relays = append(relays, via)
		}
	}
	if len(relays) == 0 {
		return nil, errors.New("they do not hear each other")
	}
	return firstRelay(ctx, &p.l.tunnels.wg, relays, func(ctx context.Context, via *Peer) (net.Conn, error) { return via.tunnel(ctx, p.id, hops-1) })
}

// connect opens a connection to the peer's URL, without TLS: that is between the ends.
func (p *Peer) connect(ctx context.Context) (net.Conn, error) {
	u := p.urls.pick()
	if err := relayable(&u); err != nil {
		return nil, err
	}
	if proxy, err := p.l.dialer.Proxy(&http.Request{URL: &u}); err != nil || proxy != nil {
		// The proxy may be what encrypts the traffic between members.
		return nil, fmt.Errorf("peer URL %s is reached through an HTTP proxy, which a relay must not bypass: use peer TLS, or name the members in NO_PROXY", u.Redacted())
	}
	var d net.Dialer
	if local := p.l.cfg.TLS.LocalAddr; local != "" {
		a, err := net.ResolveTCPAddr("tcp", net.JoinHostPort(local, "0"))
		if err != nil {
			return nil, err
		}
		d.LocalAddr = a
	}
	conn, err := dialAgain(d.DialContext)(ctx, "tcp", u.Host)
	if err != nil {
		p.urls.unreachable(u)
	}
	return conn, err
}

// relayable: unix sockets are for members of one host.
func relayable(u *url.URL) error {
	if u.Scheme != "http" && u.Scheme != "https" {
		return fmt.Errorf("peer URL %s cannot be reached from another host", u.Redacted())
	}
	return nil
}

// join takes the connection over and passes on what comes, both ways.
func (l *Local) join(w http.ResponseWriter, r *http.Request, tun *tunnel) *refusal {
	conn, rest, no := l.takeOver(w, r, tun)
	if conn == nil {
		return no
	}
	ts := &l.tunnels
	ts.opened.Add(1)
	l.lg.Info("relays a connection", zap.String("from", tun.from.String()), zap.String("to", tun.to.String()))
	early := buffered(rest)
	go func() {
		defer ts.end(tun)
		var both sync.WaitGroup
		both.Go(func() {
			defer tun.close()
			if _, err := tun.far.Write(early); err == nil {
				ts.pass(tun.far, conn)
			}
		})
		both.Go(func() {
			defer tun.close()
			ts.pass(conn, tun.far)
		})
		both.Wait()
	}()
	return nil
}

func (ts *tunnels) pass(dst, src net.Conn) {
	n, _ := io.Copy(dst, src) // either end may go at any time
	ts.bytes.Add(uint64(n))
}

// cut ends the tunnels from or to a member.
func (ts *tunnels) cut(id types.ID) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for tun := range ts.open {
		if tun.from == id || tun.to == id {
			tun.end()
		}
	}
}

// stop ends all tunnels and waits for that.
func (ts *tunnels) stop() {
	ts.mu.Lock()
	ts.over = true
	for tun := range ts.open {
		tun.end()
	}
	ts.mu.Unlock()
	ts.wg.Wait()
}

// count is how many tunnels are open.
func (ts *tunnels) count() int {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return len(ts.open)
}

// tunnel asks this peer for a connection to another member.
func (p *Peer) tunnel(ctx context.Context, to types.ID, hops int) (net.Conn, error) {
	p.mu.Lock()
	features := p.features
	p.mu.Unlock()
	if features&FeatureRelays == 0 {
		return nil, fmt.Errorf("member %s relays nothing", p.id)
	}
	ours, _, err := p.dialHello()
	if err != nil {
		return nil, err
	}
	ours.Token = nil
	resp, nc, err := p.roundTrip(ctx, p.l.dialer, p.urls.pick(), ours, http.Header{viaHeader: {fmt.Sprintf("%s %d", to, hops)}})
	if err != nil {
		return nil, err
	}
	conn, ok := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode != http.StatusSwitchingProtocols || !ok {
		defer resp.Body.Close()
		return nil, fmt.Errorf("member %s answered %s: %s", p.id, resp.Status, answerText(resp))
	}
	return &upgradedConn{conn, nc, func() {}}, nil
}

// through makes HTTP requests to a member by way of this peer.
func (p *Peer) through(to types.ID) (http.RoundTripper, error) {
	cfg, err := p.l.cfg.TLS.ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("peer TLS: %w", err)
	}
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return p.tunnel(requestOf(ctx), to, maxHops-1)
		},
		TLSClientConfig:     cfg,
		TLSHandshakeTimeout: tunnelTimeout,
		MaxIdleConnsPerHost: -1,
	}, nil
}
