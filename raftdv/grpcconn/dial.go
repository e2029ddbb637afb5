package grpcconn

import (
	"context"
	"fmt"
	"net"
	"strings"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Dialer returns a function that connects to the listener that [Listen] has registered on another
// member's server. The function is safe for concurrent use. Its context limits only the dial, and its
// errors wrap the error from clientConn or the gRPC status. If the other member's port refuses
// connections or its listener is closed, they also match syscall.ECONNREFUSED.
//
// clientConn returns the program's client connection for addr, the host and port of a member's URL.
// It is called concurrently and for every dial, so it should not create a new connection each time.
// addr may have been announced by any client that can call [Method], so clientConn should return an
// error for a host to which it would not send its credentials. This package never closes the result.
// opts apply to every call of [Method].
//
// A connection outlasts the server's MaxConnectionAge only if the result of clientConn has the method
// WaitForStateChange of *grpc.ClientConn, and leads to no other server.
func Dialer(
	clientConn func(addr string) (grpc.ClientConnInterface, error), opts ...grpc.CallOption,
) func(ctx context.Context, addr string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		cc, err := clientConn(addr)
		if err != nil {
			return nil, fmt.Errorf("grpcconn: get the client connection for %s: %w", addr, err)
		}

		c, err := dial(ctx, addr, cc, opts)
		if err != nil {
			return nil, fmt.Errorf("grpcconn: dial %s: %w", addr, markRefused(err))
		}
		return c, nil
	}
}

// dial opens a connection, which outlives ctx.
func dial(ctx context.Context, addr string, cc grpc.ClientConnInterface, opts []grpc.CallOption) (*conn, error) {
	own, cancel := context.WithCancel(context.Background())
	detach := context.AfterFunc(ctx, cancel)

	open := opener(cc, opts)
	s, token, err := open(own)
	if detached := detach(); !detached {
		// ctx has ended, and cancels the stream even if it was accepted.
		err = ctx.Err()
	}
	if err != nil {
		cancel()
		return nil, err
	}

	c := newConn(unknownAddress, address(addr), cancel)
	first := newCall(s, token)
	go func() {
		defer cancel()
		c.receive(first)
	}()
	go func() {
		last := c.send(first).stream.(grpc.ClientStream)
		_ = last.CloseSend() // It always returns nil. The server responds by ending the stream.
	}()

	if w, ok := cc.(stateWatcher); ok {
		go c.follow(own, w, first, open)
	}
	return c, nil
}

// markRefused makes err match syscall.ECONNREFUSED if it shows that no member is listening. gRPC
// keeps only the text of a failed connection attempt.
func markRefused(err error) error {
	s := status.Convert(err)
	refused := s.Message() == stoppedMessage || strings.Contains(s.Message(), syscall.ECONNREFUSED.Error())
	if s.Code() == codes.Unavailable && refused {
		return fmt.Errorf("%w (%w)", err, syscall.ECONNREFUSED)
	}
	return err
}

// An openFunc starts a call that lasts until ctx is done, and waits until the server has accepted it.
type openFunc func(ctx context.Context) (s grpc.ClientStream, token string, err error)

func opener(cc grpc.ClientConnInterface, opts []grpc.CallOption) openFunc {
	desc := &grpc.StreamDesc{StreamName: methodName, ServerStreams: true, ClientStreams: true}
	return func(ctx context.Context) (grpc.ClientStream, string, error) {
		s, err := cc.NewStream(ctx, desc, Method, opts...)
		if err != nil {
			return nil, "", err
		}

		// NewStream does not wait for the server, whose first message confirms the connection.
		var token wrapperspb.BytesValue
		err = s.RecvMsg(&token)
		return s, string(token.Value), err
	}
}
