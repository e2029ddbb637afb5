package bootstrap

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/raftdv/dv/internal/base/timing"
)

// Keep-alives are sent at standbyPercent of the read timeout, after which either end would close the idle
// connection. The peer's timeout is unknown, so a longer one than the default does not count.
const standbyPercent = 80

var errNoStandby = errors.New("there is no standby connection")

// noDialKey is the key of a context value that restricts a request to the standby connection.
type noDialKey struct{}

// A standby is an idle HTTP connection to a peer, which becomes the next control stream when the present one
// ends. It is safe for concurrent use.
//
// Broken DNS or an expired certificate prevents new connections, but leaves the existing ones intact. Stock
// etcd has several to each peer, and so survives a reset of any one of them. Without a standby, the reset
// of a control stream would cut the link until new connections are possible again.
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
	client.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if ctx.Value(noDialKey{}) != nil {
			return nil, errNoStandby
		}
		return dialer.DialContext(ctx, network, addr)
	}
	return &standby{client: client}
}

// standbyLoop opens a standby connection and keeps it alive, while this member has a control stream to the peer.
func (p *Peer) standbyLoop() {
	defer p.standby.client.CloseIdleConnections()

	timeout := min(p.l.cfg.ReadTimeout, maxControlTimeout)
	tick := time.NewTicker(timeout * standbyPercent / 100)
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
		case <-p.ctx.Done():
			return
		}

		// A failure needs no report, because the link works without a standby.
		if s, _ := p.inbound(); s.isOpen() && p.keepStandbyAlive(s.url) == nil {
			p.standby.answered.Set(time.Now())
		}
	}
}

// keepStandbyAlive sends a request to u, which opens the standby connection if there is none.
func (p *Peer) keepStandbyAlive(u url.URL) error {
	ctx, cancel := context.WithTimeout(p.ctx, p.l.cfg.ReadTimeout)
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
	if p.standby == nil || !p.standby.answered.Within(p.l.cfg.ReadTimeout) {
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
	if !errors.Is(err, errNoStandby) {
		// After a refusal, further attempts would only delay the dials that detect an exit.
		p.standby.answered.Clear()
	}
	return s, err
}
