package grpcconn

import (
	"cmp"
	"context"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Method is the full name of the gRPC method that carries the connections, as interceptors see it. It
// streams google.protobuf.BytesValue messages in both directions. The server's first message is empty,
// and means that the connection has been accepted.
const Method = "/" + serviceName + "/" + methodName

const (
	serviceName = "raftdv.v1.Peer"
	methodName  = "Connect"
)

// stoppedMessage is the status message of a call to a closed listener. Dialers recognize it.
const stoppedMessage = "the raftdv member on this server has stopped"

// Listen registers the service on s, and returns the listener for the connections that a [Dialer]
// opens to it. Like any registration, it must be called before s serves, and only once.
//
// A dial waits until Accept is called. Closing the listener makes further dials fail, but neither
// stops s nor closes accepted connections. Stopping s breaks the connections but does not close the
// listener. The listener and its connections are safe for concurrent use.
func Listen(s grpc.ServiceRegistrar) net.Listener {
	l := &listener{conns: make(chan net.Conn), closed: make(chan struct{})}
	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: serviceName,
		HandlerType: (*net.Listener)(nil),
		Streams: []grpc.StreamDesc{{
			StreamName:    methodName,
			Handler:       l.serve,
			ServerStreams: true,
			ClientStreams: true,
		}},
	}, l)
	return l
}

type listener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// serve handles one call. The stream ends when it returns.
func (l *listener) serve(_ any, s grpc.ServerStream) error {
	var local, remote net.Addr = unknownAddress, unknownAddress
	if p, ok := peer.FromContext(s.Context()); ok {
		local = cmp.Or(p.LocalAddr, local)
		remote = cmp.Or(p.Addr, remote)
	}

	ctx, end := context.WithCancel(context.Background())
	defer end()
	c := newConn(local, remote, end)
	select {
	case l.conns <- c:
	case <-l.closed:
		return status.Error(codes.Unavailable, stoppedMessage)
	case <-s.Context().Done():
		return status.FromContextError(s.Context().Err()).Err()
	}

	go c.receive(s)
	go func() {
		defer end()
		_ = s.SendMsg(new(wrapperspb.BytesValue)) // If the stream is broken, receive reports it.
		c.send(s)
	}()

	select {
	case <-ctx.Done():
	case <-s.Context().Done():
	}
	return nil
}

func (l *listener) Accept() (net.Conn, error) {
	// A select chooses at random among its ready cases, so check for Close first.
	select {
	case <-l.closed:
		return nil, net.ErrClosed
	default:
	}

	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *listener) Addr() net.Addr { return unknownAddress }
