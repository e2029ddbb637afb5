package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
)

func TestIsClosedRecognizesOnlyCloseByRemoteEnd(t *testing.T) {
	end := func(err error) error { return &stream.ConnError{Peer: 1, Direction: stream.Receiving, Err: err} }
	for err, want := range map[error]bool{
		stream.ErrPeerClosed: true, syscall.ECONNRESET: true, syscall.EPIPE: true, syscall.ETIMEDOUT: false,
		stream.ErrReplaced:    false,
		stream.ErrRestarted:   false,
		stream.ErrIdleTimeout: false,
		stream.ErrRemoved:     false,
		fabric.ErrClosed:      false,
		stream.ErrProtocol:    false, fabric.ErrTimeout: false,
	} {
		if got := isClosed(end(err)); got != want {
			t.Errorf("isClosed(%v) = %v", err, got)
		}
	}
}

func TestDialErrorsAreClassifiedAsPeerExitOrInconclusive(t *testing.T) {
	dial := func(err error) error { return fmt.Errorf("dial: %w", &net.OpError{Op: "dial", Net: "tcp", Err: err}) }
	for _, c := range []struct {
		err  error
		want bool
	}{
		{dial(os.NewSyscallError("connect", syscall.ECONNREFUSED)), true},
		{dial(os.NewSyscallError("connect", syscall.ENOENT)), true}, // a missing Unix socket
		{dial(os.NewSyscallError("read", syscall.ECONNRESET)), true},
		{fmt.Errorf("dial: %w", io.EOF), true}, // a proxy without a backend
		{&responseError{errors.New("502 Bad Gateway")}, true},
		{&responseError{ErrNoMesh}, true}, // a different server now listens on the port
		{&responseError{fmt.Errorf("%w: dial again", errConnected)}, false},
		{&responseError{ErrRemoved}, false},
		{dial(os.NewSyscallError("connect", syscall.ETIMEDOUT)), false},
		{dial(os.NewSyscallError("connect", syscall.ENETUNREACH)), false}, // no route to the peer
		{dial(os.NewSyscallError("connect", syscall.EHOSTUNREACH)), false},
		{dial(os.ErrDeadlineExceeded), false},
		{context.Canceled, false},
	} {
		if got := isDeath(c.err); got != c.want {
			t.Errorf("isDeath(%v) = %v", c.err, got)
		}
	}
}

// The error comes from net/http itself, so this test fails if a release of Go changes it.
func TestConnectionClosedBeforeRequestCountsAsCutShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := func(context.Context, string, string) (net.Conn, error) {
			local, remote := net.Pipe()
			return local, remote.Close()
		}
		client := &http.Transport{DialContext: dial}

		// The request waits until the client has read the end of the connection.
		trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { synctest.Wait() }}
		ctx := httptrace.WithClientTrace(t.Context(), trace)
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://peer", nil)
		if err != nil {
			t.Fatal(err)
		}

		resp, err := client.RoundTrip(req)
		if err == nil {
			resp.Body.Close()
			t.Fatal("a request on a closed connection succeeded")
		}
		if !isCutShort(err) {
			t.Errorf("isCutShort(%q) = false, want true", err)
		}
	})
}

func TestLivenessProbeReportsEachPeerExitOnce(t *testing.T) {
	var d livenessProbe
	refused := syscall.ECONNREFUSED
	if d.answered(1) {
		t.Error("the first response was reported as a death")
	}
	if d.streamEnded(); d.failed(refused, false) {
		t.Error("reported a death although this member closed the stream")
	}
	d.closed.Store(true)
	if d.streamEnded(); d.failed(syscall.ETIMEDOUT, false) {
		t.Error("a timeout was reported as a death")
	}
	if d.failed(refused, true) || !d.immediate {
		t.Error("dial refused while the peer is still connected: want no death and an immediate redial")
	}
	if !d.failed(refused, false) || d.failed(refused, false) {
		t.Error("dials refused after the peer disconnected: want exactly one death")
	}
	d.closed.Store(true)
	d.streamEnded()
	for i := range closedDials {
		if died := d.failed(syscall.ECONNRESET, false); died != (i == closedDials-1) {
			t.Errorf("after %d reset dials, died = %v", i+1, died)
		}
	}
	d.closed.Store(true)
	if d.streamEnded(); d.answered(1) || d.failed(refused, false) {
		t.Error("reported a death although the same incarnation responded")
	}
	if !d.answered(2) || d.answered(2) {
		t.Error("a new incarnation responded: want exactly one death")
	}
	d.closed.Store(true)
	if d.streamEnded(); !d.failed(refused, false) || d.answered(3) {
		t.Error("a refused dial followed by a new incarnation: want exactly one death")
	}
	if !d.answered(4) {
		t.Error("a further incarnation responded: want a death")
	}
}
