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

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// DefaultReadTimeout is the default of Config.ReadTimeout. It equals rafthttp's default.
const DefaultReadTimeout = 5 * time.Second

// newDialer returns the HTTP client that dials peers directly.
func (cfg *Config) newDialer() (*http.Transport, error) {
	dialer, err := transport.NewTimeoutTransport(cfg.TLS, cfg.DialTimeout, cfg.ReadTimeout, cfg.ReadTimeout)
	if err != nil {
		return nil, err
	}
	dialer.ResponseHeaderTimeout = cfg.ReadTimeout // the timeouts above do not cover the response
	if cfg.TLSConfig != nil {
		dialer.TLSClientConfig = cfg.TLSConfig
	}
	if cfg.Dial != nil {
		dialer.DialContext = cfg.customDial
		dialer.Proxy = http.ProxyURL(nil)
	}
	dialer.DialContext = hedgedDial(dialer.DialContext)
	return dialer, nil
}

// clientTLS returns the TLS configuration for dialing a peer through a relay.
func (cfg *Config) clientTLS() (*tls.Config, error) {
	if cfg.TLSConfig != nil {
		return cfg.TLSConfig, nil
	}
	return cfg.TLS.ClientConfig()
}

// serverTLS returns the TLS configuration for accepting a peer through a relay.
func (cfg *Config) serverTLS() (*tls.Config, error) {
	if cfg.TLSConfig != nil {
		return cfg.TLSConfig, nil
	}
	server, err := cfg.TLS.ServerConfig()
	if err == nil {
		cfg.TLS.ConfigureCRLVerification(server)
	}
	return server, err
}

// customDial calls Config.Dial, and translates its errors and those of its connection for the
// liveness probe.
func (cfg *Config) customDial(ctx context.Context, _, addr string) (net.Conn, error) {
	conn, err := cfg.Dial(ctx, addr)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, err
	case err != nil:
		return nil, &customDialError{err}
	case socketUnder(conn) != nil:
		return conn, nil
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
	_, system := errors.AsType[syscall.Errno](err)
	if err == io.EOF || system || errors.Is(err, context.Canceled) || errors.As(err, &timeout) && timeout.Timeout() {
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
