package bootstrap

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"
)

// tlsHandshakeTimeout limits the TLS handshake of a direct dial. It is the default of net/http.
const tlsHandshakeTimeout = 10 * time.Second

// NewClient returns a Config.Client that dials over TCP. Its connections fail when a read or write
// takes longer than timeout, so that a peer whose host has vanished is dialed again. tlsConfig may
// be nil.
func NewClient(tlsConfig *tls.Config, timeout time.Duration) *http.Transport {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		var dialer net.Dialer
		conn, err := dialer.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &deadlineConn{Conn: conn, timeout: timeout}, nil
	}

	return &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         dial,
		TLSClientConfig:     tlsConfig,
		TLSHandshakeTimeout: tlsHandshakeTimeout,
		MaxIdleConnsPerHost: -1, // An idle connection would reach its deadline in the pool.
	}
}

// A deadlineConn limits the duration of each read and write.
type deadlineConn struct {
	net.Conn
	timeout time.Duration
}

func (c *deadlineConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(c.timeout)) // Read reports a closed connection.
	return c.Conn.Read(b)
}

func (c *deadlineConn) Write(b []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(c.timeout)) // Write reports a closed connection.
	return c.Conn.Write(b)
}

// newDialer returns the HTTP client that dials peers directly.
func (cfg *Config) newDialer() *http.Transport {
	dialer := cfg.Client
	dialer.ResponseHeaderTimeout = cfg.ReadTimeout

	if cfg.Dial != nil {
		dialer.DialContext = cfg.customDial
	}
	if dialer.DialContext == nil {
		dialer.DialContext = new(net.Dialer).DialContext
	}
	// Peer.connect calls Proxy, so it must not be nil.
	if cfg.Dial != nil || dialer.Proxy == nil {
		dialer.Proxy = http.ProxyURL(nil)
	}

	dialer.DialContext = hedgedDial(dialer.DialContext)
	return dialer
}

// customDial calls Config.Dial, and translates its errors and those of its connection for the
// liveness probe.
func (cfg *Config) customDial(ctx context.Context, _, addr string) (net.Conn, error) {
	conn, err := cfg.Dial(ctx, addr)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, err
	case err != nil:
		return nil, &customDialError{error: err}
	case socketUnder(conn) != nil:
		return conn, nil // The probe understands the errors of a socket.
	}
	return &customConn{Conn: conn}, nil
}

// A customDialError is an error of Config.Dial other than a refused connection. Whatever it wraps,
// its cause may be local, such as a missing file or a closed client, so it never shows that the peer
// has exited.
type customDialError struct{ error }

func (e *customDialError) Unwrap() error { return e.error }

// asReset makes an error of a custom connection match ECONNRESET, unless it is a timeout or already
// has a meaning for the liveness probe. Such an error shows that something ended the connection but
// not what did, so it starts the probe.
func asReset(err error) error {
	var timeout interface{ Timeout() bool }
	if errors.As(err, &timeout) && timeout.Timeout() {
		return err
	}

	_, system := errors.AsType[syscall.Errno](err)
	if system || err == io.EOF || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w (%w)", err, syscall.ECONNRESET)
}

// A customConn is a connection from Config.Dial that is not a socket.
type customConn struct {
	net.Conn
	closed atomic.Bool // this member closed the connection
}

func (c *customConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	return n, c.translate(err)
}

func (c *customConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	return n, c.translate(err)
}

func (c *customConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

func (c *customConn) translate(err error) error {
	if err == nil || c.closed.Load() {
		return err
	}
	return asReset(err)
}
