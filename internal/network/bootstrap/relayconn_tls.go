package bootstrap

import (
	"bufio"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"

	"github.com/raftdv/dv/internal/base/limit"
)

// serveInner accepts a relay connection whose destination is this member, and serves the TLS
// connection inside it. The program's listener cannot do that, because it may check the client's
// certificate against the source address, which is the relay's. The address check is not lost: the
// listener has applied it to the relay's own certificate on the outer connection.
//
// The connection counts toward the relay limits until its request arrives.
func (p *Peer) serveInner(w http.ResponseWriter, r *http.Request) *refusal {
	l := p.l
	cfg, err := l.cfg.ServerTLS()
	if err != nil {
		return refuse(http.StatusInternalServerError, "peer TLS: %w", err)
	}

	rc, bad := l.admitRelayConn(p.id, l.cfg.ID)
	if bad != nil {
		return bad
	}
	conn, rest, bad := l.takeOver(w, r, rc)
	if conn == nil {
		return bad
	}

	mux := http.NewServeMux()
	mux.Handle(Path, l)
	s := limit.Server(mux)
	s.ReadHeaderTimeout = upgradeTimeout
	s.ErrorLog = slog.NewLogLogger(l.lg.Handler(), slog.LevelInfo)
	s.ConnState = func(_ net.Conn, s http.ConnState) {
		switch s {
		case http.StateHijacked: // the connection is now a control stream
			l.relayConns.forget(rc)
		case http.StateClosed:
			l.relayConns.end(rc)
		}
	}
	s.SetKeepAlivesEnabled(false)

	// Serve returns immediately, and the connection is served in the background.
	inner := tls.Server(&readAhead{Conn: conn, r: rest}, cfg)
	_ = s.Serve(&oneConn{conn: inner})
	return nil
}

// oneConn is a net.Listener that yields a single connection.
type oneConn struct{ conn net.Conn }

func (l *oneConn) Accept() (net.Conn, error) {
	conn := l.conn
	if conn == nil {
		return nil, net.ErrClosed
	}

	l.conn = nil
	return conn, nil
}

func (l *oneConn) Close() error   { return nil }
func (l *oneConn) Addr() net.Addr { return &net.TCPAddr{} }

// readAhead is a connection whose reads go through the HTTP server's buffer, which may hold bytes
// beyond the request.
type readAhead struct {
	net.Conn
	r *bufio.Reader
}

func (c *readAhead) Read(b []byte) (int, error) { return c.r.Read(b) }
