package bootstrap

import (
	"context"
	"errors"
	"log/slog"
	"net"

	"github.com/raftdv/dv/internal/base/priority"
	"github.com/raftdv/dv/internal/base/wrapped"
)

// With Config.Priority, every connection is marked as soon as this package holds it: when a dial
// returns, or when a request is hijacked. Bulk connections then lose the mark again.

var errNoSocket = errors.New("the connection has no accessible socket: " +
	"give it a NetConn method, or set the priority where it is opened")

// marking returns a function that dials like dial, and marks the connection.
func (l *Local) marking(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err == nil {
			l.setPriority(conn, l.cfg.Priority)
		}
		return conn, err
	}
}

// setPriority sets the priority of the socket under conn, if this member uses priorities. A connection
// with the wrong priority is better than none, so a failure is only logged, and only once.
func (l *Local) setPriority(conn net.Conn, value int) {
	if l.cfg.Priority == 0 {
		return
	}

	err := setSocketPriority(conn, value)
	if err == nil || errors.Is(err, net.ErrClosed) {
		return
	}
	l.unmarked.Do(func() {
		l.lg.Warn("failed to set the priority of a connection to a peer", slog.Any("error", err))
	})
}

func setSocketPriority(conn net.Conn, value int) error {
	socket, ok := wrapped.Socket(conn)
	if !ok {
		return errNoSocket
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}

	var setErr error
	err = raw.Control(func(fd uintptr) { setErr = priority.Set(fd, value) })
	return errors.Join(err, setErr)
}
