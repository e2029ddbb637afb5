package adminclient

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
)

// diagnose returns err, the error of a request for u, with a hint. If the connection was merely closed, it first
// looks for the reason. etcd closes a connection whose protocol it does not expect, and a reset can overtake the alert
// with which it rejects a certificate. But a proxy whose member is down closes its connections too.
func (c *Client) diagnose(ctx context.Context, u *url.URL, err error) error {
	if !isHangUp(err) {
		return WithHint(err)
	}

	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	overTLS := c.askVersion(ctx, u, true)
	mismatch := explainTLS(overTLS)
	switch {
	case u.Scheme != "https" && (overTLS == nil || mismatch != nil):
		return needsTLS(errors.New("the endpoint requires TLS"))
	case u.Scheme != "https":
	case mismatch != nil:
		return mismatch
	case overTLS != nil && c.askVersion(ctx, u, false) == nil:
		return lacksTLS(errors.New("the endpoint does not use TLS"))
	}
	return WithHint(err)
}

func isHangUp(err error) bool {
	// net/http does not export the last error.
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, net.ErrClosed) || strings.Contains(err.Error(), "server closed idle connection")
}

// askVersion returns nil if the host of u answers a request with or without TLS. The request carries no token or
// password.
func (c *Client) askVersion(ctx context.Context, u *url.URL, useTLS bool) error {
	conn, err := c.dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme)))
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	var stream io.ReadWriter = conn
	if useTLS {
		config := c.TLSConfig()
		config.ServerName = cmp.Or(config.ServerName, u.Hostname())
		config.NextProtos = nil

		secure := tls.Client(conn, config)
		if err := secure.Handshake(); err != nil {
			return err
		}
		stream = secure
	}

	// If the write fails, the read can still find the alert.
	_, _ = fmt.Fprintf(stream, "GET /version HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", u.Host)
	resp, err := http.ReadResponse(bufio.NewReader(io.LimitReader(stream, maxErrorBodySize)), nil)
	if err != nil {
		return err
	}
	resp.Body.Close()

	// That is how many servers with TLS answer a request without it.
	if resp.StatusCode == http.StatusBadRequest {
		return errors.New(resp.Status)
	}
	return nil
}
