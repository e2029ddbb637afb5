package bootstrap

import (
	"context"
	"crypto/ecdh"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

// dialLoop keeps a control stream to the peer's URL open: what the peer sends
// comes in on it.
func (p *Peer) dialLoop() {
	limit := rate.NewLimiter(p.l.cfg.DialLimit, 1)
	var there *controlStream
	for p.ctx.Err() == nil {
		next, err := p.dial()
		if there != nil && err != nil && !there.isOpen() {
			p.doubt.over()
			there = nil
		}
		switch {
		case err == nil:
			there = next
		case there != nil:
			p.staysBehind(err)
		default:
			p.dialFailed(err)
		}
		if err == nil || Foreign(err) {
			p.h.Answers()
		}
		if there != nil {
			if p.ends(there) {
				p.doubt.over()
				there = nil
			}
		} else if Foreign(err) {
			p.waitForUpgrade()
		}
		if err != nil && p.doubt.hasty {
			p.waitWhileCalled()
			continue
		}
		if limit.Wait(p.ctx) != nil {
			return
		}
	}
}

// ends waits for the end of a control stream that this member dialled, or, which it reports as
// false, until the peer is to be dialled under another URL.
func (p *Peer) ends(s *controlStream) bool {
	for {
		var again <-chan time.Time
		if !p.urls.has(s.url) {
			again = time.After(p.l.cfg.StockRetry)
		}
		select {
		case <-s.done:
			return true
		case <-again:
			return false
		case <-p.redial:
			if !p.urls.has(s.url) {
				return false
			}
		case <-p.ctx.Done():
			return false
		}
	}
}

// waitWhileCalled pauses between the dials to a peer that may have died, until the connection that it dialled has ended, too.
// Each moment more is one that the cluster has no leader.
func (p *Peer) waitWhileCalled() {
	p.mu.Lock()
	out := p.out
	p.mu.Unlock()
	switch {
	case p.Relayed():
		time.Sleep(hastyPause)
	case out.isOpen():
		select {
		case <-out.done:
		case <-time.After(hastyPause):
		}
	}
}

// waitForUpgrade pauses before a peer without this transport is asked again,
// cut short when that peer dials here.
func (p *Peer) waitForUpgrade() {
	timer := time.NewTimer(p.l.cfg.StockRetry)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-p.redial:
	case <-p.ctx.Done():
	}
}

// dial opens one control stream and hands it to its port.
func (p *Peer) dial() (s *controlStream, err error) {
	ctx, cancel := context.WithCancelCause(p.ctx)
	over := p.dialBegins(cancel) // first, so that Update cancels the dial if it replaces this URL
	u := p.urls.pick()
	defer func() {
		if err != nil {
			cancel(nil)
			p.urls.unreachable(u)
		}
	}()
	s, err = p.open(ctx, func() { cancel(nil) }, p.l.dialer, u, 0)
	over(err)
	if err != nil {
		return nil, err
	}
	if p.doubt.answered(s.theirs.Incarnation) {
		p.h.Died()
	}
	return s, p.hears(s)
}

// open dials a control stream, by a relay if there is one. The stream lives until ctx ends;
// closed is called when it was closed.
func (p *Peer) open(ctx context.Context, closed func(), by http.RoundTripper, u url.URL, via types.ID) (*controlStream, error) {
	ours, priv, err := p.dialHello()
	if err != nil {
		return nil, err
	}
	var more http.Header
	if via != 0 {
		ours.Token = nil // who relays in clear would see it
		more = http.Header{relayedHeader: {via.String()}}
	}
	resp, nc, err := p.roundTrip(ctx, by, u, ours, more)
	if err != nil {
		return nil, err
	}
	theirs, err := p.readAnswer(resp)
	if err != nil {
		resp.Body.Close()
		return nil, &answerError{err}
	}
	s := &controlStream{
		conn: &upgradedConn{resp.Body.(io.ReadWriteCloser), nc, closed}, url: u, via: via, ours: ours, theirs: theirs,
		token: ours.Token, shown: ours.Proof, tls: usesTLS(u),
	}
	s.agree(priv, resp.TLS, ours.encode(), resp.Header.Get(helloHeader))
	return s, nil
}

// hungDial is how long a dial may go on when the peer has dialled here, which it would
// have answered: a proxy or a load balancer has accepted it before the peer was there,
// and nobody has it now. The peer may just be far away, and dial at the same time: each
// dial that was ended so gives the next one twice the time, up to hungDialMost.
const (
	hungDial     = 500 * time.Millisecond
	hungDialMost = 8 * time.Second
)

var (
	errHungDial = errors.New("nobody answered, and the peer has dialled here: dialling again")
	errMoved    = errors.New("the peer has other URLs: dialling again")
)

// dialling is a dial that runs.
type dialling struct {
	cancel context.CancelCauseFunc
	limit  *time.Timer // nil: the peer has not dialled here meanwhile
}

// dialBegins notes how the dial that begins now is ended; over is to be called after it.
func (p *Peer) dialBegins(cancel context.CancelCauseFunc) (over func(error)) {
	d := &dialling{cancel: cancel}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dialling = d
	return func(err error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.dialling = nil
		if d.limit != nil {
			d.limit.Stop()
		}
		if _, answered := errors.AsType[*answerError](err); err == nil || answered {
			p.hungFor = 0
		}
	}
}

// limitDial is told that the peer has dialled here.
func (p *Peer) limitDial() {
	p.mu.Lock()
	defer p.mu.Unlock()
	d := p.dialling
	if d == nil || d.limit != nil {
		return
	}
	limit := min(max(hungDial, 2*p.hungFor), hungDialMost)
	d.limit = time.AfterFunc(limit, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.dialling == d {
			p.hungFor = limit
			d.cancel(errHungDial)
		}
	})
}

// hello is what this member says to the peer, and the key of that.
func (p *Peer) hello() (*hello, *ecdh.PrivateKey, error) {
	priv, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	cfg := &p.l.cfg
	h := &hello{
		Cluster: uint64(cfg.Cluster), From: uint64(cfg.ID), To: uint64(p.id),
		Incarnation: cfg.Incarnation, Instance: p.l.instance, WireMin: WireMin, WireMax: WireMax,
		Features: cfg.Features, Fabrics: cfg.Offers, Key: priv.PublicKey().Bytes(),
	}
	return h, priv, nil
}

// dialHello is hello with the tokens of both.
func (p *Peer) dialHello() (*hello, *ecdh.PrivateKey, error) {
	h, priv, err := p.hello()
	if err != nil {
		return nil, nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	h.Token = p.token
	if p.theirs.token != nil {
		h.prove(p.theirs)
	}
	return h, priv, nil
}

// roundTrip sends a request of the bootstrap, with what it has besides the hello. The
// connection is the one that it went by.
func (p *Peer) roundTrip(ctx context.Context, by http.RoundTripper, u url.URL, h *hello, more http.Header) (*http.Response, net.Conn, error) {
	var nc net.Conn
	ctx = context.WithValue(ctx, requestKey{}, ctx)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { nc = i.Conn }})
	req, err := h.request(ctx, u, p.l.cfg.URLs, more)
	if err != nil {
		return nil, nil, err
	}
	resp, err := by.RoundTrip(req)
	return resp, nc, err
}

// readAnswer turns every answer but a good one into an error.
func (p *Peer) readAnswer(resp *http.Response) (*hello, error) {
	if resp.StatusCode == http.StatusSwitchingProtocols {
		if _, ok := resp.Body.(io.ReadWriteCloser); !ok {
			return nil, fmt.Errorf("peer %s: connection cannot be written to after the upgrade", p.id)
		}
		return parseHello(resp.Header.Get(helloHeader), p.l.cfg.Cluster, p.id, p.l.cfg.ID)
	}
	reason := answerText(resp)
	switch {
	case resp.StatusCode == http.StatusGone:
		select {
		case p.l.cfg.ErrorC <- ErrRemoved:
		default: // it was reported before
		}
		return nil, ErrRemoved
	case resp.Header.Get(versionHeader) == "" && resp.StatusCode == http.StatusNotFound:
		return nil, ErrNotDV
	case resp.StatusCode == http.StatusConflict:
		return nil, fmt.Errorf("%w: %s", errConnected, reason)
	case resp.StatusCode == http.StatusNotFound:
		return nil, fmt.Errorf("peer %s %w %s", p.id, ErrStranger, p.l.cfg.ID)
	case reason == rafthttp.ErrClusterIDMismatch.Error():
		return nil, rafthttp.ErrClusterIDMismatch
	case strings.HasPrefix(reason, ErrWireVersion.Error()):
		return nil, fmt.Errorf("%w: peer %s speaks %s", ErrWireVersion, p.id, resp.Header.Get(versionHeader))
	case strings.HasPrefix(reason, ErrFeature.Error()):
		return nil, fmt.Errorf("%w: %s", ErrFeature, reason)
	}
	return nil, fmt.Errorf("peer %s answered %s: %s", p.id, resp.Status, reason)
}

// answerText is the beginning of an answer that says why there is nothing else.
func answerText(resp *http.Response) string {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1024))
	return strings.TrimSpace(string(text))
}

// dialFailed is for a peer without a control stream.
func (p *Peer) dialFailed(err error) {
	if p.ctx.Err() != nil {
		return
	}
	calls := p.calls()
	if p.doubt.failed(err, calls) {
		p.h.Died()
	}
	if errors.Is(err, ErrNotDV) {
		p.mu.Lock()
		p.features = 0
		p.mu.Unlock()
	}
	p.h.Failed(err, p.doubt.nobody(err) && !calls)
	if p.noteDialError(err) {
		p.lg.Info("no control stream to peer", zap.Error(err))
	}
}

// staysBehind is dialFailed for a peer that is connected under a former URL.
func (p *Peer) staysBehind(err error) {
	if p.ctx.Err() == nil && p.noteDialError(err) {
		p.lg.Warn("peer does not answer under its new URLs, the connection to the former one is kept", zap.Error(err))
	}
}

// upgradedConn is the connection under an answered upgrade: reads go through
// the HTTP client, which may have read ahead, the rest to the connection.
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
