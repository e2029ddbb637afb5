package bootstrap

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/base/wrapped"
)

const (
	// standbyInterval is the time between two keep-alives, which is that of rafthttp's prober. etcd's listener
	// closes a connection that has been idle for 5 s, or for 10 s if it loses the race described at upgradeBody.
	standbyInterval = 4 * time.Second
	// standbyTimeout is how long a peer may take to answer one. After a longer pause, it has lost its own standby.
	standbyTimeout = 15 * time.Second
	// minReadTimeout tells a timeout of one read from a deadline that has passed for good.
	minReadTimeout = 100 * time.Millisecond
)

var errNoStandby = errors.New("there is no standby connection")

// noDialKey is the key of a context value that restricts a request to the standby connection.
type noDialKey struct{}

// A standby is an idle HTTP connection to a peer, which becomes the next control stream when the present one
// ends. It is safe for concurrent use.
//
// Broken DNS or an expired certificate prevents new connections, but leaves the existing ones intact. Stock
// etcd has several to each peer, and so survives a reset of any one of them, and often a pause of a little
// more than 5 s. Either ends a control stream, and would otherwise cut the link until a new connection is possible.
//
// A peer URL with a Unix socket gets no standby, because a cloned http.Transport knows only http and https.
type standby struct {
	client   *http.Transport // its pool holds the connection
	answered timing.Instant  // when the peer last answered a keep-alive
}

// newStandby returns a standby that dials like dialer.
func newStandby(dialer *http.Transport) *standby {
	client := dialer.Clone()
	client.MaxIdleConnsPerHost = 1
	client.ResponseHeaderTimeout = 0 // Each request has its own limit.
	client.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if ctx.Value(noDialKey{}) != nil {
			return nil, errNoStandby
		}

		conn, err := dialer.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &standbyConn{Conn: conn}, nil
	}
	return &standby{client: client}
}

// A standbyConn ignores the read timeout of Config.Client until it is upgraded, so that it outlasts the control
// stream. The client reads from a connection even while that is idle.
type standbyConn struct {
	net.Conn
	upgraded atomic.Bool
}

func (c *standbyConn) Read(b []byte) (int, error) {
	for {
		began := time.Now()
		n, err := c.Conn.Read(b)

		timedOut := n == 0 && errors.Is(err, os.ErrDeadlineExceeded) && time.Since(began) >= minReadTimeout
		if !timedOut || c.upgraded.Load() {
			return n, err
		}
	}
}

// standbyLoop opens a standby connection and keeps it alive, while this member has a control stream to the peer.
func (p *Peer) standbyLoop() {
	defer p.standby.client.CloseIdleConnections()

	tick := time.NewTicker(standbyInterval)
	defer tick.Stop()

	for chans.Await(p.ctx, tick.C) {
		// A failure needs no report, because the link works without a standby.
		if s, _ := p.inbound(); s.isOpen() && p.keepStandbyAlive(s.url) == nil {
			p.standby.answered.Set(time.Now())
		}
	}
}

// keepStandbyAlive sends a request to u, which opens the standby connection if there is none.
func (p *Peer) keepStandbyAlive(u url.URL) error {
	ctx, cancel := context.WithTimeout(p.ctx, standbyTimeout)
	defer cancel()
	ctx = context.WithValue(ctx, requestKey{}, ctx)

	u.Path = Path
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, u.String(), nil)
	if err != nil {
		return err
	}
	maps.Copy(req.Header, p.l.cfg.Header)

	resp, err := p.standby.client.RoundTrip(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// openStandby is like open, but upgrades the standby connection. It does so only in place of a control stream
// that has ended. A stream that is merely silent suggests a cut link, on which a new connection recovers sooner.
func (p *Peer) openStandby(ctx context.Context, closed func()) (*controlStream, error) {
	if p.standby == nil || !p.standby.answered.Within(standbyTimeout) {
		return nil, errNoStandby
	}
	last, _ := p.inbound()
	if last.isOpen() || !p.urls.has(last.url) {
		return nil, errNoStandby
	}

	// Whatever has ended the stream may drop the packets of this connection without notice.
	ctx, cancel := context.WithCancel(ctx)
	limit := time.AfterFunc(p.congestedTimeout(), cancel)
	defer limit.Stop()

	ctx = context.WithValue(ctx, noDialKey{}, true)
	s, err := p.open(ctx, closed, p.standby.client, last.url, 0)
	if errors.Is(err, errNoStandby) {
		return nil, err // A keep-alive may be waiting for its response.
	}

	// After a refusal, further attempts would only delay the dials that detect an exit.
	p.standby.answered.Clear()
	if err != nil {
		return nil, err
	}

	if c, ok := wrapped.As[*standbyConn](s.conn); ok {
		c.upgraded.Store(true)
	}
	return s, nil
}
