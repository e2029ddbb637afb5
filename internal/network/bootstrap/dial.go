package bootstrap

import (
	"context"
	"crypto/ecdh"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/raftdv/dv/fabric"
)

// dialLoop keeps a control stream to the peer's URL open. This member receives the peer's frames on
// that stream.
func (p *Peer) dialLoop() {
	limit := rate.NewLimiter(p.l.cfg.DialLimit, 1)
	var current *controlStream
	for p.ctx.Err() == nil {
		// If current is set, this dial is to replace it, and it stays in use until that succeeds.
		next, err := p.dial()
		if current != nil && err != nil && !current.isOpen() {
			p.probe.streamEnded()
			current = nil
		}

		switch {
		case err == nil:
			current = next
		case current == nil:
			p.dialFailed(err)
		case p.urls.has(current.url):
			p.lg.Debug("failed to replace a silent control stream, which stays open", slog.Any("error", err))
		default:
			p.newURLFailed(err)
		}
		if err == nil || Incompatible(err) {
			p.h.Responded()
		}

		if current != nil {
			if p.awaitClose(current) {
				p.probe.streamEnded()
				current = nil
			}
		} else if Incompatible(err) {
			p.waitForUpgrade()
		}

		// A probe bypasses the rate limit, because the failover waits for its result.
		if err != nil && p.probe.immediate {
			p.pauseBetweenProbes()
			continue
		}
		if limit.Wait(p.ctx) != nil {
			return
		}
	}
}

// awaitClose waits until s, which this member dialed, is closed, and returns true. It returns false
// without waiting further if s must be replaced, because it is silent or the peer's URLs have
// changed, or if the peer is stopped.
func (p *Peer) awaitClose(s *controlStream) bool {
	for {
		// While the stream leads to a former URL, the new ones are tried periodically.
		var again <-chan time.Time
		if !p.urls.has(s.url) {
			again = time.After(p.l.cfg.RetryInterval)
		}

		select {
		case <-s.done:
			return true
		case <-again:
			return false
		case <-p.redial:
			if !p.urls.has(s.url) || p.isSilent(s) {
				return false
			}
		case <-p.ctx.Done():
			return false
		}
	}
}

// pauseBetweenProbes pauses briefly between dials to a peer that may have died. The pause ends
// early when the connection that the peer dialed closes, because any delay in detecting a death
// prolongs the outage.
func (p *Peer) pauseBetweenProbes() {
	p.mu.Lock()
	out := p.out
	p.mu.Unlock()

	switch {
	case p.Relayed():
		time.Sleep(probePause)
	case out.isOpen():
		select {
		case <-out.done:
		case <-time.After(probePause):
		}
	}
}

// waitForUpgrade pauses before redialing an incompatible peer. The pause ends early if
// the peer dials this member.
func (p *Peer) waitForUpgrade() {
	select {
	case <-time.After(p.l.cfg.RetryInterval):
	case <-p.redial:
	case <-p.ctx.Done():
	}
}

// dial opens one control stream and attaches it to the stream port.
func (p *Peer) dial() (s *controlStream, err error) {
	ctx, cancel := context.WithCancelCause(p.ctx)

	// Register the dial before picking a URL, so that a concurrent Update cancels the dial if it
	// replaces that URL.
	over := p.beginDial(cancel)
	u := p.urls.pick()
	defer func() {
		if err != nil {
			cancel(nil)
			p.urls.unreachable(u)
		}
	}()

	// Only the result of a new connection says whether the peer is running.
	closed := func() { cancel(nil) }
	s, err = p.openStandby(ctx, closed)
	if err != nil {
		s, err = p.open(ctx, closed, p.l.dialer, u, 0)
	}
	over(err)
	if err != nil {
		return nil, err
	}

	s.remote = remoteIP(s.conn)

	// The death of the previous process is reported before any frame of this stream arrives.
	if p.probe.answered(s.theirs.Incarnation) {
		p.h.Died()
	}
	return s, p.attachInbound(s)
}

// open dials a control stream to the peer. If via is not zero, the stream goes through that member
// as a relay. The stream stays open until ctx is done. The callback "closed" is called when the
// stream is closed.
func (p *Peer) open(
	ctx context.Context, closed func(), by http.RoundTripper, u url.URL, via fabric.MemberID,
) (*controlStream, error) {
	ours, priv, err := p.dialHello()
	if err != nil {
		return nil, err
	}

	var more http.Header
	if via != 0 {
		ours.Token = nil // without TLS, the relay could read the token
		more = http.Header{relayedHeader: {formatID(uint64(via))}}
	}
	resp, nc, err := p.roundTrip(ctx, by, u, ours, more)
	if err != nil {
		return nil, err
	}

	theirs, err := p.readResponse(resp)
	if err != nil {
		resp.Body.Close()
		return nil, &responseError{error: err}
	}

	s := &controlStream{
		conn:      &upgradedConn{ReadWriteCloser: resp.Body.(io.ReadWriteCloser), nc: nc, closed: closed},
		theirs:    theirs,
		url:       u,
		via:       via,
		ours:      ours,
		token:     ours.Token,
		sentProof: ours.Proof,
		tls:       usesTLS(u),
	}
	s.agree(priv, resp.TLS, ours.encode(), resp.Header.Get(helloHeader))
	return s, nil
}

// hungDial and maxHungDial limit how long a dial may remain unanswered once the peer has dialed
// this member. The peer is evidently running then, so the likely cause is a proxy or load balancer
// that accepted the connection before the peer was listening. The peer may also just be distant and
// dialing at the same time, so the limit doubles after each canceled dial, from hungDial up to
// maxHungDial.
const (
	hungDial    = 500 * time.Millisecond
	maxHungDial = 8 * time.Second
)

var (
	errHungDial = errors.New("dial timed out although the peer has connected to this member; redialing")
	errMoved    = errors.New("peer URLs changed; redialing")
)

// A pendingDial is a dial in progress.
type pendingDial struct {
	cancel context.CancelCauseFunc
	limit  *time.Timer // nil until the peer dials this member
}

// beginDial registers the cancel function of a new dial. The caller must call the returned function
// with the result of the dial.
func (p *Peer) beginDial(cancel context.CancelCauseFunc) (over func(error)) {
	d := &pendingDial{cancel: cancel}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending = d

	return func(err error) {
		p.mu.Lock()
		defer p.mu.Unlock()

		p.pending = nil
		if d.limit != nil {
			d.limit.Stop()
		}

		// Any response shows that dials no longer hang.
		_, answered := errors.AsType[*responseError](err)
		if err == nil || answered {
			p.hungFor = 0
		}
	}
}

// limitDial starts the timeout of the pending dial, if there is one. It is called when the peer
// dials this member.
func (p *Peer) limitDial() {
	p.mu.Lock()
	defer p.mu.Unlock()

	d := p.pending
	if d == nil || d.limit != nil {
		return
	}

	limit := min(max(hungDial, 2*p.hungFor), maxHungDial)
	d.limit = time.AfterFunc(limit, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.pending == d {
			p.hungFor = limit
			d.cancel(errHungDial)
		}
	})
}

// hello returns a new handshake message for the peer, and the private key for its key exchange.
func (p *Peer) hello() (*hello, *ecdh.PrivateKey, error) {
	priv, err := newKey()
	if err != nil {
		return nil, nil, err
	}

	cfg := &p.l.cfg
	h := &hello{
		Cluster:     cfg.Cluster,
		From:        uint64(cfg.ID),
		To:          uint64(p.id),
		Incarnation: cfg.Incarnation,
		Instance:    p.l.instance,
		WireMin:     WireMin,
		WireMax:     WireMax,
		Protocol:    cfg.Protocol,
		Features:    cfg.Features,
		Fabrics:     cfg.Offers,
		Key:         priv.PublicKey().Bytes(),
	}
	return h, priv, nil
}

// dialHello returns the hello for a dial. It carries this member's token and, if the peer has issued
// one too, a proof.
func (p *Peer) dialHello() (*hello, *ecdh.PrivateKey, error) {
	h, priv, err := p.hello()
	if err != nil {
		return nil, nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	h.Token = p.token
	if p.theirs.token != nil {
		h.addProof(p.theirs)
	}
	return h, priv, nil
}

// roundTrip sends a request with the handshake message h and the given extra headers. It also
// returns the connection that carried the request.
func (p *Peer) roundTrip(
	ctx context.Context, by http.RoundTripper, u url.URL, h *hello, more http.Header,
) (*http.Response, net.Conn, error) {
	var nc net.Conn
	var unverified error
	gotConn := func(info httptrace.GotConnInfo) {
		nc = info.Conn
		unverified = p.l.cfg.verify(p.id, tlsState(nc))
		if unverified != nil {
			nc.Close() // The request, which contains the token, has not been written yet.
		}
	}

	ctx = context.WithValue(ctx, requestKey{}, ctx)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: gotConn})
	req, err := h.request(ctx, u, &p.l.cfg, more)
	if err != nil {
		return nil, nil, err
	}

	resp, err := by.RoundTrip(req)
	if unverified != nil {
		if err == nil {
			resp.Body.Close()
		}
		return nil, nil, unverified
	}
	return resp, nc, err
}

// readResponse returns the peer's handshake message if the upgrade succeeded, and converts any
// other response to an error.
func (p *Peer) readResponse(resp *http.Response) (*hello, error) {
	if resp.StatusCode == http.StatusSwitchingProtocols {
		if _, ok := resp.Body.(io.ReadWriteCloser); !ok {
			return nil, fmt.Errorf("peer %s: upgraded connection is not writable", p.id)
		}
		return p.l.cfg.parseHello(resp.Header.Get(helloHeader), p.id)
	}

	reason := responseText(resp)
	switch {
	case resp.StatusCode == http.StatusGone && !p.Provisional():
		p.l.cfg.Membership.ReportedRemoved()
		return nil, ErrRemoved
	case resp.Header.Get(versionHeader) == "" && resp.StatusCode == http.StatusNotFound:
		// A mesh sets that header in every response.
		return nil, ErrNoMesh
	case resp.StatusCode == http.StatusForbidden && strings.HasSuffix(reason, invalidProof):
		p.dropToken()
	case resp.StatusCode == http.StatusConflict:
		return nil, fmt.Errorf("%w: %s", errConnected, reason)
	case resp.StatusCode == http.StatusNotFound:
		return nil, fmt.Errorf("peer %s %w %s: it has not added this member as a peer yet",
			p.id, ErrUnknownMember, p.l.cfg.ID)
	case reason == ErrClusterID.Error():
		return nil, fmt.Errorf("%w: peer %s does not belong to cluster %s: check its URL and its cluster ID",
			ErrClusterID, p.id, formatID(p.l.cfg.Cluster))
	case strings.HasPrefix(reason, ErrWireVersion.Error()):
		return nil, fmt.Errorf("%w: peer %s supports %s", ErrWireVersion, p.id, resp.Header.Get(versionHeader))
	case strings.HasPrefix(reason, ErrFeature.Error()):
		return nil, fmt.Errorf("%w: %s", ErrFeature, reason)
	}
	return nil, fmt.Errorf("peer %s responded with %s: %s", p.id, resp.Status, reason)
}

// responseText returns the first KiB of an error response's body.
func responseText(resp *http.Response) string {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1024))
	return strings.TrimSpace(string(text))
}

// dialFailed handles a failed dial while there is no control stream to the peer's URL.
func (p *Peer) dialFailed(err error) {
	if p.ctx.Err() != nil {
		return // Stop has canceled the dial, which says nothing about the peer.
	}

	alive := p.connectedOtherwise()
	if p.probe.failed(err, alive) {
		p.h.Died()
	}

	if errors.Is(err, ErrNoMesh) {
		p.mu.Lock()
		p.greeted = false
		p.mu.Unlock()
	}

	p.h.Failed(err, p.probe.noProcess(err) && !alive)
	if !p.noteDialError(err) {
		return
	}

	// A peer that is down comes back by itself, but a wrong setting needs an operator.
	log := p.lg.Info
	if isMisconfiguration(err) {
		log = p.lg.Warn
	}
	log("no control stream to peer", slog.Any("error", err))
}

// isMisconfiguration reports whether a dial failed because the settings or certificates of the two
// members do not fit.
func isMisconfiguration(err error) bool {
	_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	return badCertificate || notTLS || errors.Is(err, ErrClusterID)
}

// newURLFailed handles a failed dial while the peer is still connected at a former URL.
func (p *Peer) newURLFailed(err error) {
	if p.ctx.Err() != nil {
		return
	}

	if p.noteDialError(err) {
		p.lg.Warn("peer does not answer under its new URLs, the connection to the former one is kept",
			slog.Any("error", err))
	}
}

// upgradedConn is the client side of an upgraded connection. Reads, writes and Close go through the
// HTTP client, which may have buffered data. The other methods use the underlying connection.
type upgradedConn struct {
	io.ReadWriteCloser
	nc     net.Conn
	closed func()
}

func (c *upgradedConn) Close() error {
	err := c.ReadWriteCloser.Close()
	c.closed()
	return err
}

func (c *upgradedConn) NetConn() net.Conn                  { return c.nc }
func (c *upgradedConn) LocalAddr() net.Addr                { return c.nc.LocalAddr() }
func (c *upgradedConn) RemoteAddr() net.Addr               { return c.nc.RemoteAddr() }
func (c *upgradedConn) SetDeadline(t time.Time) error      { return c.nc.SetDeadline(t) }
func (c *upgradedConn) SetReadDeadline(t time.Time) error  { return c.nc.SetReadDeadline(t) }
func (c *upgradedConn) SetWriteDeadline(t time.Time) error { return c.nc.SetWriteDeadline(t) }
