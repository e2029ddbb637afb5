package sharedport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/dev/metricdoc"
)

// inBoth returns the results of f for a port without this package, and for one with it.
func inBoth[T any](t *testing.T, cfg portConfig, f func(*testing.T, *port) T) (stock, shared T) {
	cfg.stock = true
	synctest.Test(t, func(t *testing.T) { stock = f(t, startPort(t, cfg)) })
	cfg.stock = false
	synctest.Test(t, func(t *testing.T) { shared = f(t, startPort(t, cfg)) })
	return stock, shared
}

func TestConnectionOfGRPCGoMovesWithItsCertificate(t *testing.T) {
	for name, opts := range map[string][]grpc.DialOption{
		"default":    nil,
		"user agent": {grpc.WithUserAgent("kube-apiserver")},
		"settings": {
			grpc.WithInitialWindowSize(1 << 20), grpc.WithInitialConnWindowSize(1 << 22), grpc.WithMaxHeaderListSize(1 << 16),
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				before := testutil.ToFloat64(movedConnections)
				c := startPort(t, portConfig{}).client(opts...)
				c.wantServer(t, "grpc")

				// This would stall if gRPC's server had missed the client's windows.
				_, err := c.UnaryCall(t.Context(), &testpb.SimpleRequest{ResponseSize: 3 << 20})
				check(t, err)
				synctest.Wait()
				if got := testutil.ToFloat64(movedConnections) - before; got != 1 {
					t.Errorf("the metric has counted %v connections, want 1", got)
				}
			})
		})
	}
}

func TestIdleClientMayPingBeforeAndAfterItsConnectionMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pings := keepalive.ClientParameters{Time: 10 * time.Second, Timeout: time.Second, PermitWithoutStream: true}
		c := startPort(t, portConfig{}).client(grpc.WithKeepaliveParams(pings))
		c.conn.Connect()
		synctest.Wait()

		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			if c.conn.WaitForStateChange(ctx, connectivity.Ready) {
				t.Fatalf("the connection is %v", c.conn.GetState())
			}
			cancel()
			c.wantServer(t, "grpc")
		}
	})
}

func TestServerAcceptsAnyPingsAndSendsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startPort(t, portConfig{}).rawClient()
		c.greet().call(1, "UnaryCall")
		c.flush()
		c.receive(time.Second)

		const pings = 10
		for range pings {
			c.WritePing(false, [8]byte{})
		}
		c.flush()
		frames, closed := c.receive(24 * time.Hour)
		if closed || !slices.Equal(frames, slices.Repeat([]frame{{kind: http2.FramePing}}, pings)) {
			t.Errorf("got %v, and closed is %v; want only %d answers", frames, closed, pings)
		}
	})
}

func TestOtherClientsGetTheSameBytesAtTheSameTime(t *testing.T) {
	type outcome struct {
		received string
		after    time.Duration
	}
	scripts := otherClients()
	scripts["silent"] = (*script).Reset
	scripts["half a preface"] = func(s *script) { s.Truncate(10) }
	scripts["no settings"] = func(*script) {}
	scripts["half a request"] = func(s *script) { s.greet().call(1, "UnaryCall").Truncate(60) }

	for name, write := range scripts {
		t.Run(name, func(t *testing.T) {
			stock, shared := inBoth(t, portConfig{}, func(t *testing.T, p *port) outcome {
				c := p.rawClient()
				write(c.script)

				// Single bytes divide every frame, and leave the server no choice in the order of its answers.
				start := time.Now()
				for _, b := range c.Bytes() {
					c.conn.Write([]byte{b})
					synctest.Wait()
				}
				c.conn.SetReadDeadline(start.Add(time.Hour))
				received, _ := io.ReadAll(c.conn)
				return outcome{received: string(received), after: time.Since(start)}
			})
			if shared != stock {
				t.Errorf("got %q until %v, want %q until %v", shared.received, shared.after, stock.received, stock.after)
			}
		})
	}
}

func TestHTTPClientsAreServed(t *testing.T) {
	for _, major := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			p := startPort(t, portConfig{})
			transport := &http.Transport{
				TLSClientConfig:   clientTLS.Clone(),
				ForceAttemptHTTP2: major == 2,
				DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return p.dial(ctx, addr) },
			}
			transport.TLSClientConfig.NextProtos = nil
			defer transport.CloseIdleConnections()

			resp, err := (&http.Client{Transport: transport}).Get("https://" + serverAddr)
			check(t, err)
			resp.Body.Close()
			if resp.StatusCode != http.StatusOK || resp.ProtoMajor != major {
				t.Errorf("got %s with %s, want 200 with HTTP/%d", resp.Status, resp.Proto, major)
			}
		})
	}
}

func TestLimitOnHeadersIsThatOfNetHTTP(t *testing.T) {
	stock, shared := inBoth(t, portConfig{}, func(t *testing.T, p *port) (results []string) {
		c := p.client()
		for _, size := range []int{0, 100 << 10, 1 << 20} {
			ctx := metadata.AppendToOutgoingContext(t.Context(), "token", strings.Repeat("x", size))
			_, err := c.UnaryCall(ctx, new(testpb.SimpleRequest))
			results = append(results, status.Convert(err).Message())
		}
		return results
	})
	if !slices.Equal(shared, stock) || stock[1] != "" || stock[2] == "" {
		t.Errorf("got %q, want %q, where only the last call fails", shared, stock)
	}
}

func TestLargeRequestsOfDistantClientAreNoSlower(t *testing.T) {
	for _, size := range []int{900 << 10, 1500 << 10} {
		stock, shared := inBoth(t, portConfig{}, func(t *testing.T, p *port) (times [2]time.Duration) {
			p.network.SetDelay(50 * time.Millisecond)
			c := p.client()
			for i := range times {
				start := time.Now()
				_, err := c.UnaryCall(t.Context(), &testpb.SimpleRequest{Payload: &testpb.Payload{Body: make([]byte, size)}})
				check(t, err)
				times[i] = time.Since(start)
			}
			return times
		})
		if shared[0] > stock[0] || shared[1] > stock[1] {
			t.Errorf("two requests of %d bytes took %v, want at most %v", size, shared, stock)
		}
	}
}

func TestShutdownLetsTheCallsOfBothServersFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPort(t, portConfig{})
		moved, stayed := p.client(), p.client()
		moved.wantServer(t, "grpc")

		// The headers of this request need several frames.
		large := metadata.AppendToOutgoingContext(t.Context(), "token", strings.Repeat("x", 2*maxFrameBytes))
		_, err := stayed.UnaryCall(large, new(testpb.SimpleRequest))
		check(t, err)
		stayed.wantServer(t, "http")

		results := make(chan error, 3)
		for _, c := range []client{moved, stayed} {
			go func() {
				_, err := c.EmptyCall(t.Context(), new(testpb.Empty))
				results <- err
			}()
		}
		synctest.Wait()
		go func() { results <- p.stop(time.Minute) }()

		for range 2 {
			time.Sleep(10 * time.Second)
			if len(results) > 0 {
				t.Fatalf("a call or the shutdown has ended early, with %v", <-results)
			}
			if moved.conn.GetState() == connectivity.Ready {
				t.Error("the client would still open streams")
			}
			p.release <- struct{}{}
			check(t, <-results)
		}
		check(t, <-results)
	})
}

func TestShutdownEndsHungCallAtItsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPort(t, portConfig{})
		c := p.client()
		result := make(chan error)
		go func() {
			_, err := c.EmptyCall(t.Context(), new(testpb.Empty))
			result <- err
		}()
		synctest.Wait()

		start := time.Now()
		if err := p.stop(7 * time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Shutdown returned %v, want a timeout", err)
		}
		if err := <-result; status.Code(err) != codes.Unavailable || time.Since(start) != 7*time.Second {
			t.Errorf("got %v after %v, want Unavailable after 7s", err, time.Since(start))
		}
	})
}

func TestShutdownServesNoRequestAfterItsLastGoAway(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*script)
		last   uint32
	}{
		"before the first request": {func(s *script) { s.greet() }, 0},
		"after the move":           {func(s *script) { s.greet().call(1, "UnaryCall") }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := startPort(t, portConfig{})
				client := p.rawClient()
				c.before(client.script)
				client.flush()
				client.receive(time.Second)

				go p.stop(time.Minute)
				synctest.Wait()
				client.call(3, "UnaryCall")
				client.flush()

				// The client does not close the connection, so the server must.
				frames, closed := client.receive(maxLinger)
				told := slices.Contains(frames, frame{kind: http2.FrameGoAway, stream: c.last})
				if !told || hasKind(frames, http2.FrameHeaders) || !closed {
					t.Errorf("got %v, and closed is %v; want GOAWAY for stream %d, and no response", frames, closed, c.last)
				}
			})
		})
	}
}

// A recorder is a connection that keeps what is written to it.
type recorder struct {
	net.Conn
	written bytes.Buffer
}

func (r *recorder) Write(p []byte) (int, error) { return r.written.Write(p) }

func TestGoAwayInterruptsNeitherFrameNorHeaderBlock(t *testing.T) {
	s := newScript()
	s.Reset()
	boundaries := []int{0}
	s.WriteData(1, false, []byte("data"))
	boundaries = append(boundaries, s.Len())
	s.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("first")})
	s.WriteContinuation(1, true, []byte("second"))
	boundaries = append(boundaries, s.Len())
	s.WriteSettingsAck()
	boundaries = append(boundaries, s.Len())
	output := bytes.Clone(s.Bytes())

	s.Reset()
	s.WriteGoAway(1, http2.ErrCodeNo, nil)
	for split := range len(output) + 1 {
		r := new(recorder)
		c := &grpcConn{Conn: r}
		c.Write(output[:split])
		c.goAway(1)
		if n, err := c.Write(output[split:]); n != len(output)-split || err != nil {
			t.Fatalf("Write returned %d, %v for %d bytes", n, err, len(output)-split)
		}

		next, _ := slices.BinarySearch(boundaries, split)
		at := boundaries[next]
		if want := slices.Concat(output[:at], s.Bytes(), output[at:]); !bytes.Equal(r.written.Bytes(), want) {
			t.Errorf("after %d bytes: got %q, want %q", split, r.written.Bytes(), want)
		}
	}
}

func TestMetricsReferenceIsUpToDate(t *testing.T) {
	metricdoc.Compare(t, "../../../docs/operators/metrics.md", metricdoc.Section{
		Title:     "etcd-dv with gRPC tuning",
		Collector: movedConnections,
	})
}
