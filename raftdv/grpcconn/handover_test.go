package grpcconn

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/fabric/memnet"
)

// An agingServer closes its sockets after about a second, and counts its calls.
type agingServer struct {
	*server
	calls, running atomic.Int64
}

func startAgingServer(t *testing.T) *agingServer {
	s := new(agingServer)
	count := func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		s.calls.Add(1)
		s.running.Add(1)
		defer s.running.Add(-1)
		return handle(srv, stream)
	}

	age := keepalive.ServerParameters{MaxConnectionAge: time.Second, MaxConnectionAgeGrace: 200 * time.Millisecond}
	s.server = startServer(t, new(memnet.Network), grpc.KeepaliveParams(age), grpc.StreamInterceptor(count))
	return s
}

func TestDataCrossesMaxConnectionAgeInOrderAndWithoutDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writes, size, pause = 500, 1000, 10 * time.Millisecond
		want := make([]byte, writes*size)
		rand.NewChaCha8([32]byte{}).Read(want)

		s := startAgingServer(t)
		dialed, accepted := s.connect(t)
		began := time.Now()
		var wg sync.WaitGroup
		for _, c := range []net.Conn{dialed, accepted} {
			defer c.Close()
			wg.Go(func() {
				for i := range writes {
					c.Write(nil) // This must not pass for the end of a call.
					c.Write(want[i*size:][:size])
					time.Sleep(pause)
				}
			})
			wg.Go(func() {
				got := make([]byte, len(want))
				if n, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, want) {
					t.Errorf("read %d bytes with the error %v, want the %d that were written", n, err, len(want))
				}
			})
		}
		wg.Wait()

		if took := time.Since(began); took != writes*pause {
			t.Errorf("the exchange took %v, want %v", took, writes*pause)
		}
		synctest.Wait()
		if calls, running := s.calls.Load(), s.running.Load(); calls < 5 || calls > 6 || running != 1 {
			t.Errorf("%d of %d calls are running, want 1 of about one for each second", running, calls)
		}
	})
}

// A lateClientConn reports the state Connecting until ready is closed.
type lateClientConn struct {
	*grpc.ClientConn
	ready chan struct{}
}

func (c lateClientConn) WaitForStateChange(ctx context.Context, from connectivity.State) bool {
	if from == connectivity.Connecting {
		<-c.ready
	}

	select {
	case <-c.ready:
		return c.ClientConn.WaitForStateChange(ctx, from)
	default:
		return true
	}
}

func TestConnectionStaysOnCallThatStartedBeforeStateWasReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startAgingServer(t)
		go s.listener.Accept()

		late := lateClientConn{ClientConn: s.client, ready: make(chan struct{})}
		dialed, err := dial(t.Context(), s.addr, late, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer dialed.Close()

		synctest.Wait()
		close(late.ready)
		time.Sleep(2 * handoverInterval)
		if calls := s.calls.Load(); calls != 1 {
			t.Errorf("the connection has used %d calls, want 1", calls)
		}
	})
}

func TestIdleConnectionMovesAndCanBeClosedFromEitherEnd(t *testing.T) {
	for _, byDialer := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := startAgingServer(t)
			closing, other := s.connect(t)
			if !byDialer {
				closing, other = other, closing
			}
			defer other.Close()
			time.Sleep(5 * time.Second)

			go func() {
				closing.Write([]byte("last words"))
				closing.Close()
			}()
			if got, err := io.ReadAll(other); err != nil || string(got) != "last words" {
				t.Errorf("read %q, %v, want what was written before Close", got, err)
			}

			synctest.Wait()
			if running, known := s.running.Load(), len(s.listener.(*listener).open); running != 0 || known != 0 {
				t.Errorf("%d calls are running and %d connections are known, want none", running, known)
			}
		})
	}
}

func TestCallWithUnknownTokenIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startServer(t, new(memnet.Network))
		dialed, accepted := s.connect(t)
		defer dialed.Close()
		defer accepted.Close()

		ctx := metadata.AppendToOutgoingContext(t.Context(), tokenKey, "guess")
		if _, _, err := opener(s.client, nil)(ctx); status.Code(err) != codes.NotFound {
			t.Errorf("the call returned %v, want NotFound", err)
		}
	})
}

// The server may have sent data on a call whose confirmation the dialer has missed. If the dialer could
// continue on another call, it would skip that data.
func TestConnectionCannotMovePastCallThatDialerHasMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startServer(t, new(memnet.Network))
		go s.listener.Accept()

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		open := opener(s.client, nil)
		_, token, err := open(ctx)
		if err != nil {
			t.Fatal(err)
		}

		continuing := metadata.AppendToOutgoingContext(ctx, tokenKey, token)
		for i, want := range []codes.Code{codes.OK, codes.NotFound} {
			if _, _, err := open(continuing); status.Code(err) != want {
				t.Errorf("call %d with the token returned %v, want %v", i+1, err, want)
			}
		}
	})
}
