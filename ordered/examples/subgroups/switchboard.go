package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"syscall"
)

type dialFunc = func(ctx context.Context, addr string) (net.Conn, error)

// A switchboard lets all groups of a process share the port of its HTTP server, although each has a mesh of its
// own. A connection begins with a request that names a group, and then belongs to that group.
type switchboard struct {
	addr      net.Addr
	dial      dialFunc
	listeners sync.Map // from the name of a group to its *groupListener
}

// listen returns the mesh.Config.Listener of a group.
func (s *switchboard) listen(group string) net.Listener {
	l := &groupListener{addr: s.addr, conns: make(chan net.Conn), closed: make(chan struct{})}
	l.close = sync.OnceFunc(func() {
		s.listeners.CompareAndDelete(group, l)
		close(l.closed)
	})
	s.listeners.Store(group, l)
	return l
}

// dialer returns the mesh.Config.Dial of a group.
func (s *switchboard) dialer(group string) dialFunc {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := s.dial(ctx, addr)
		if err != nil {
			return nil, err
		}

		stop := context.AfterFunc(ctx, func() { conn.Close() })
		err = requestGroup(conn, addr, group)
		if !stop() {
			return nil, ctx.Err()
		}
		if err != nil {
			conn.Close()
			return nil, err
		}
		return conn, nil
	}
}

// requestGroup asks the switchboard at the other end to pass conn to a group.
func requestGroup(conn net.Conn, addr, group string) error {
	if _, err := fmt.Fprintf(conn, "GET /groups/%s HTTP/1.1\r\nHost: %s\r\n\r\n", group, addr); err != nil {
		return err
	}

	// The buffer cannot consume any of the mesh's data, because the end that has dialed sends first.
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusSwitchingProtocols {
		// This error tells the mesh at once that the peer has stopped.
		return fmt.Errorf("%s does not run the group %s: %w", addr, group, syscall.ECONNREFUSED)
	}
	return nil
}

// ServeHTTP passes the connection to the group that the request names.
func (s *switchboard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	value, ok := s.listeners.Load(r.PathValue("group"))
	if !ok {
		http.NotFound(w, r)
		return
	}
	l := value.(*groupListener)

	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\n\r\n"); err != nil {
		conn.Close()
		return
	}

	select {
	case l.conns <- conn:
	case <-l.closed:
		conn.Close()
	}
}

// A groupListener is a net.Listener for the connections of one group.
type groupListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	close  func()
}

func (l *groupListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *groupListener) Close() error {
	l.close()
	return nil
}

func (l *groupListener) Addr() net.Addr { return l.addr }
