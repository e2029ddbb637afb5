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
func Dialer(
	clientConn func(addr string) (grpc.ClientConnInterface, error), opts ...grpc.CallOption,
) func(ctx context.Context, addr string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		cc, err := clientConn(addr)
		if err != nil {
			return nil, fmt.Errorf("grpcconn: get the client connection for %s: %w", addr, err)
		}
		s, cancel, err := open(ctx, cc, opts)
		if err != nil {
			return nil, fmt.Errorf("grpcconn: dial %s: %w", addr, markRefused(err))
		}

		c := newConn(unknownAddress, address(addr), cancel)
		go func() {
			defer cancel()
			c.receive(s)
		}()
		go func() {
			c.send(s)
			_ = s.CloseSend() // It always returns nil. The server responds by ending the stream.
		}()
		return c, nil
	}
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

// open starts a call and waits until the server has accepted it. The stream outlives ctx, and must be
// released with cancel.
func open(
	ctx context.Context, cc grpc.ClientConnInterface, opts []grpc.CallOption,
) (_ grpc.ClientStream, cancel func(), err error) {
	own, cancel := context.WithCancel(context.Background())
	detach := context.AfterFunc(ctx, cancel)

	desc := &grpc.StreamDesc{StreamName: methodName, ServerStreams: true, ClientStreams: true}
	s, err := cc.NewStream(own, desc, Method, opts...)
	if err == nil {
		// NewStream does not wait for the server, whose first message confirms the connection.
		err = s.RecvMsg(new(wrapperspb.BytesValue))
	}

	detached := detach()
	if !detached {
		// ctx has ended, and cancels the stream even if it was accepted.
		err = ctx.Err()
	}
	if err != nil {
		cancel()
		return nil, nil, err
	}
	return s, cancel, nil
}
