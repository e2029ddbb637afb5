package sharedport

import (
	"crypto/tls"
	"net"
	"net/http"
	"sync"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
)

// NewListener returns a listener for hs that moves the connections of grpc-go's clients to gs. l must return
// connections of type [*tls.Conn] whose handshake is complete. The caller must:
//
//  1. Create gs with [ServerOptions], and register all its services first.
//  2. Give hs a handler that passes all gRPC requests to gs, and leave its limits on headers and its flow-control
//     windows at their defaults.
//  3. Let neither server limit the concurrent streams. gRPC's server would enforce such a limit in another way.
//  4. Stop the servers with [http.Server.Shutdown] and then [grpc.Server.Stop]. [http.Server.Close] would wait for
//     the connections that have moved.
func NewListener(l net.Listener, hs *http.Server, gs *grpc.Server) net.Listener {
	registerMetrics()

	shared := &listener{
		Listener: l,
		moved:    &queue{addr: l.Addr(), conns: make(chan net.Conn), closed: make(chan struct{})},
		shutdown: make(chan struct{}),
	}
	hs.RegisterOnShutdown(sync.OnceFunc(func() { close(shared.shutdown) }))

	// Serve fails only if the queue is closed or gs has stopped. Connections then stay with net/http.
	go func() { _ = gs.Serve(shared.moved) }()
	return shared
}

type listener struct {
	net.Listener
	moved    *queue
	shutdown chan struct{} // is closed when the HTTP server begins to shut down
}

func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if tc, ok := c.(*tls.Conn); ok && tc.ConnectionState().NegotiatedProtocol == http2.NextProtoTLS {
		return &httpConn{Conn: tc, listener: l, greeting: newGreeting(tc)}, nil
	}
	return c, err
}

func (l *listener) Close() error {
	l.moved.Close()
	return l.Listener.Close()
}

// A queue is the listener of gRPC's server. It has no buffer, so that no connection is left in it.
type queue struct {
	addr      net.Addr
	conns     chan net.Conn
	closeOnce sync.Once
	closed    chan struct{}
}

// offer waits until Accept takes c or the queue is closed, and reports whether c was taken.
func (q *queue) offer(c net.Conn) bool {
	select {
	case q.conns <- c:
		return true
	case <-q.closed:
		return false
	}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

func (q *queue) Close() error {
	q.closeOnce.Do(func() { close(q.closed) })
	return nil
}

func (q *queue) Addr() net.Addr { return q.addr }
