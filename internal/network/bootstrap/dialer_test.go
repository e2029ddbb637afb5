package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
)

func TestOnlyRefusalOfCustomDialShowsExit(t *testing.T) {
	for name, c := range map[string]struct {
		err   error
		dials int // how many failed dials show that the peer has exited, or 0 if none do
	}{
		"refused":     {syscall.ECONNREFUSED, 1},
		"unknown":     {errors.New("unavailable"), 0},
		"wrapped":     {fmt.Errorf("dial: %w", syscall.ECONNREFUSED), 1},
		"reset":       {syscall.ECONNRESET, 0},
		"EOF":         {io.EOF, 0},
		"no file":     {os.ErrNotExist, 0},
		"timeout":     {os.ErrDeadlineExceeded, 0},
		"canceled":    {context.Canceled, 0},
		"unreachable": {syscall.EHOSTUNREACH, 0},
		"lookup":      {&net.DNSError{IsNotFound: true}, 0},
	} {
		cfg := Config{Dial: func(context.Context, string) (net.Conn, error) { return nil, c.err }}
		probe, got := livenessProbe{active: true}, 0
		for i := 1; i <= probeDials && got == 0; i++ {
			_, err := cfg.customDial(t.Context(), "tcp", "peer:1")
			died := probe.failed(err, false)
			if died {
				got = i
			}
			if probe.noProcess(err) != died {
				t.Errorf("%s: noProcess() = %v after %d dials, want %v", name, !died, i, died)
			}
		}
		if got != c.dials {
			t.Errorf("%s: the exit was reported after %d dials, want %d", name, got, c.dials)
		}
	}
}

// The errors of a socket need no translation.
func TestSocketOfCustomDialIsNotWrapped(t *testing.T) {
	socket := new(net.TCPConn)
	cfg := Config{Dial: func(context.Context, string) (net.Conn, error) { return socket, nil }}
	if conn, err := cfg.customDial(t.Context(), "tcp", "peer:1"); conn != socket || err != nil {
		t.Errorf("customDial() = %T, %v, want the socket itself", conn, err)
	}
}

func TestUnknownErrorOfCustomConnectionCountsAsReset(t *testing.T) {
	cause := errors.New("the tunnel broke")
	if err := asReset(cause); !errors.Is(err, syscall.ECONNRESET) || !errors.Is(err, cause) {
		t.Errorf("asReset() = %v, want an error that matches both ECONNRESET and its cause", err)
	}
}
