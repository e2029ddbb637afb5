package grpcconn

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/nettest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/poll"
)

// A server is a program's gRPC server, with a service of its own and a client connection to it.
type server struct {
	*grpc.Server
	addr     string
	listener net.Listener
	client   *grpc.ClientConn
}

// startServer starts a server on an in-memory network.
func startServer(t *testing.T, network *memnet.Network, opts ...grpc.ServerOption) *server {
	t.Helper()
	socket, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return serve(t, grpc.NewServer(opts...), socket, grpc.WithContextDialer(network.Dial))
}

// startTCPServer starts a server on a socket of the operating system.
func startTCPServer(t *testing.T) *server {
	t.Helper()
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return serve(t, grpc.NewServer(), socket)
}

func serve(t *testing.T, on *grpc.Server, socket net.Listener, opts ...grpc.DialOption) *server {
	t.Helper()
	s := &server{Server: on, addr: socket.Addr().String()}
	grpc_health_v1.RegisterHealthServer(s, health.NewServer())
	s.listener = Listen(s)
	go s.Serve(socket)
	t.Cleanup(s.Stop)

	opts = append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()))
	client, err := grpc.NewClient("passthrough:///"+s.addr, opts...)
	if err != nil {
		t.Fatal(err)
	}
	s.client = client
	t.Cleanup(func() { s.client.Close() })
	return s
}

func (s *server) dial(ctx context.Context) (net.Conn, error) {
	return Dialer(func(string) (grpc.ClientConnInterface, error) { return s.client, nil })(ctx, s.addr)
}

// connect returns both ends of a new connection. The context of the dial has been canceled.
func (s *server) connect(t *testing.T) (dialed, accepted net.Conn) {
	t.Helper()
	conns := make(chan net.Conn, 1)
	go func() {
		c, _ := s.listener.Accept()
		conns <- c
	}()
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	dialed, err := s.dial(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return dialed, <-conns
}

func TestBothEndsBehaveAsNetConn(t *testing.T) {
	s := startTCPServer(t)
	for name, swap := range map[string]bool{"dialed": false, "accepted": true} {
		t.Run(name, func(t *testing.T) {
			nettest.TestConn(t, func() (a, b net.Conn, stop func(), err error) {
				if a, b = s.connect(t); swap {
					a, b = b, a
				}
				return a, b, func() { a.Close(); b.Close() }, nil
			})
		})
	}
}

func TestStoppedServerBreaksConnectionsAndDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startServer(t, new(memnet.Network))
		dialed, accepted := s.connect(t)
		s.Stop()
		for _, c := range []net.Conn{dialed, accepted} {
			c.SetDeadline(time.Now().Add(poll.Timeout))
			if _, err := c.Read(make([]byte, 1)); status.Code(err) != codes.Unavailable && status.Code(err) != codes.Canceled {
				t.Errorf("Read() = %v, want the status of the broken stream", err)
			}
			if _, err := c.Write([]byte("x")); err == nil {
				t.Error("Write() succeeded on a broken connection")
			}
			c.Close()
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
				t.Errorf("Read() after Close = %v, want net.ErrClosed", err)
			}
		}
		if _, err := s.dial(t.Context()); status.Code(err) != codes.Unavailable {
			t.Errorf("dial = %v, want Unavailable", err)
		}
	})
}

func TestClosedListenerRefusesDialsAndKeepsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startServer(t, new(memnet.Network))
		dialed, accepted := s.connect(t)
		s.listener.Close()
		if _, err := s.listener.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept() = %v, want net.ErrClosed", err)
		}
		if _, err := s.dial(t.Context()); status.Code(err) != codes.Unavailable {
			t.Errorf("dial = %v, want Unavailable", err)
		}
		go func() {
			dialed.Write([]byte("last words"))
			dialed.Close()
		}()
		if got, err := io.ReadAll(accepted); err != nil || string(got) != "last words" {
			t.Errorf("read %q, %v, want what was written before Close", got, err)
		}
	})
}

// The test uses TCP, because a refusal is recognized by the text of the operating system's error.
func TestDialErrorIsRefusalOnlyIfNoMemberListens(t *testing.T) {
	for name, c := range map[string]struct {
		breakIt func(*server)
		refused bool
	}{
		"closed listener": {func(s *server) { s.listener.Close() }, true},
		"closed client":   {func(s *server) { s.client.Close() }, false},
		"stopped server": {func(s *server) {
			dialed, accepted := s.connect(t) // Stop closes the port only once the server is serving.
			s.Stop()
			dialed.Read(make([]byte, 1))
			dialed.Close()
			accepted.Close()
		}, true},
	} {
		s := startTCPServer(t)
		c.breakIt(s)
		if _, err := s.dial(t.Context()); err == nil || errors.Is(err, syscall.ECONNREFUSED) != c.refused {
			t.Errorf("%s: dial = %v, want an error that is a refusal: %v", name, err, c.refused)
		}
	}
	if err := markRefused(status.Error(codes.Unavailable, "authentication handshake failed")); errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("%v is a refusal", err)
	}
}

func TestDialEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := startServer(t, new(memnet.Network)).dial(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("dial without Accept = %v, want context.DeadlineExceeded", err)
		}
	})
}

// Close must release the stream even if the other end has stopped reading, or GracefulStop would hang.
func TestCloseEndsStreamWithUnreadData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startServer(t, new(memnet.Network))
		dialed, accepted := s.connect(t)
		defer accepted.Close()
		for err := error(nil); err == nil; {
			dialed.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
			_, err = dialed.Write(make([]byte, 1<<20))
		}
		dialed.Close()
		hung := time.AfterFunc(poll.Timeout, s.Stop)
		s.GracefulStop()
		if !hung.Stop() {
			t.Error("the stream was still open after", poll.Timeout)
		}
	})
}
