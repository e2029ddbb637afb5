package hooks

import (
	"context"
	"net"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// serveTuned starts a server with the health service and the options of the given setting.
func serveTuned(t *testing.T, tuning etcdhook.Switch, maxRequestBytes uint, opts ...grpc.ServerOption) (addr string) {
	t.Helper()
	m := Member{server: &fakeServer{}}
	m.settings.GRPCTuning = tuning == etcdhook.SwitchOn

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(append(opts, m.TuningOptions(maxRequestBytes)...)...)
	healthpb.RegisterHealthServer(s, health.NewServer())
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return l.Addr().String()
}

// advertisedWindows returns the flow-control windows that the server grants a new connection.
func advertisedWindows(t *testing.T, addr string) (stream, conn uint32) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, err := net.Dial("tcp", addr)
	must(err)
	defer c.Close()
	must(c.SetDeadline(time.Now().Add(time.Minute)))
	_, err = c.Write([]byte(http2.ClientPreface))
	must(err)
	framer := http2.NewFramer(c, c)
	must(framer.WriteSettings())
	for stream, conn = http2DefaultWindow, http2DefaultWindow; ; {
		frame, err := framer.ReadFrame()
		must(err)
		switch f := frame.(type) {
		case *http2.WindowUpdateFrame:
			conn += f.Increment
		case *http2.SettingsFrame:
			if f.IsAck() {
				return stream, conn
			}
			if v, ok := f.Value(http2.SettingInitialWindowSize); ok {
				stream = v
			}
		}
	}
}

const http2DefaultWindow = 1<<16 - 1

func TestStreamWindowHoldsTheLargestRequestWithinItsBounds(t *testing.T) {
	for _, c := range []struct {
		tuning       etcdhook.Switch
		request      uint
		stream, conn uint32
	}{
		{etcdhook.SwitchOn, 2 << 20, 2<<20 + 5, 16 << 20},
		{etcdhook.SwitchOn, 1000, 1 << 20, 16 << 20},
		{etcdhook.SwitchOn, ^uint(0), 16 << 20, 16 << 20},
		{etcdhook.SwitchOff, 2 << 20, http2DefaultWindow, http2DefaultWindow},
	} {
		addr := serveTuned(t, c.tuning, c.request)
		if stream, conn := advertisedWindows(t, addr); stream != c.stream || conn != c.conn {
			t.Errorf("%+v: got windows of %d and %d bytes", c, stream, conn)
		}
	}
}

func TestTunedServerReusesGoroutines(t *testing.T) {
	goroutines := make(chan string, 1)
	report := func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		id, _, _ := strings.Cut(string(debug.Stack()), "[")
		goroutines <- id
		return handler(ctx, req)
	}
	addr := serveTuned(t, etcdhook.SwitchOn, 1<<20, grpc.UnaryInterceptor(report))
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	seen := map[string]bool{}
	poll.Until(t, "a goroutine has served two calls", func() bool {
		for range streamWorkers + 1 {
			if _, err := healthpb.NewHealthClient(conn).Check(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
			id := <-goroutines
			if seen[id] {
				return true
			}
			seen[id] = true
		}
		return false
	})
}
