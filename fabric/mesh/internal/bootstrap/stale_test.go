package bootstrap

import (
	"context"
	"errors"
	"net"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
)

// remoteConn is a connection that only knows its remote address.
type remoteConn struct {
	net.Conn
	remote net.Addr
}

func (c remoteConn) RemoteAddr() net.Addr { return c.remote }

func TestLastAddressIsDialedOnlyWhileNoDNSServerAnswers(t *testing.T) {
	address := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 2380}
	timeout := &net.DNSError{IsTimeout: true}
	notFound := &net.DNSError{IsNotFound: true}

	steps := []struct {
		name      string
		byName    error
		byAddress error
		plaintext bool
		want      error
	}{
		{name: "no address is known yet", byName: timeout, want: timeout},
		{name: "the name is resolved"},
		{name: "DNS is down", byName: timeout},
		{name: "the server would not be verified", byName: timeout, plaintext: true, want: timeout},
		{name: "the last address refuses", byName: timeout, byAddress: syscall.ECONNREFUSED, want: timeout},
		{name: "the current address refuses", byName: syscall.ECONNREFUSED, want: syscall.ECONNREFUSED},
		{name: "the name has been deleted", byName: notFound, want: notFound},
		{name: "DNS is down after the deletion", byName: timeout, want: timeout},
	}

	synctest.Test(t, func(t *testing.T) {
		var failures map[string]error
		dial := func(_ context.Context, _, addr string) (net.Conn, error) {
			if err := failures[addr]; err != nil {
				return nil, &net.OpError{Op: "dial", Err: err}
			}
			return remoteConn{remote: address}, nil
		}
		cfg := Config{Client: &http.Transport{DialContext: dial}}
		dialer := cfg.newDialer()

		for _, step := range steps {
			failures = map[string]error{"peer:2380": step.byName, address.String(): step.byAddress}
			ctx := context.WithValue(t.Context(), verifiedKey{}, !step.plaintext)
			if _, err := dialer.DialContext(ctx, "tcp", "peer:2380"); !errors.Is(err, step.want) {
				t.Errorf("%s: the dial returned %v, want %v", step.name, err, step.want)
			}
		}
	})
}
