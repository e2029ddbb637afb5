package etcdhook

import (
	"context"
	"net"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/raftdv/dv/internal/dev/poll"
)

// serveTuned starts a server with the health service and the options of the given setting.
func serveTuned(t *testing.T, tuning Switch, maxRequestBytes uint) (s *grpc.Server, addr string) {
	t.Helper()
	m := Member{server: &fakeServer{}}
	if tuning == SwitchOff {
		m.settings.Disable = []Feature{GRPCTuning}
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s = grpc.NewServer(m.TuningOptions(maxRequestBytes)...)
	healthpb.RegisterHealthServer(s, health.NewServer())
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return s, l.Addr().String()
}

func TestCallsAreServedWhileStreamsOccupyAllWorkers(t *testing.T) {
	_, addr := serveTuned(t, SwitchOn, 2<<20)
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client := healthpb.NewHealthClient(conn)
	for i := range 2 * grpcWorkers {
		stream, err := client.Watch(ctx, &healthpb.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			t.Fatalf("stream %d: %v", i, err)
		}
	}
	if _, err := client.Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
		t.Error(err)
	}
}

func TestWorkersEndWhenTheServerStops(t *testing.T) {
	for _, stop := range []func(*grpc.Server){(*grpc.Server).Stop, (*grpc.Server).GracefulStop} {
		earlier := goleak.IgnoreCurrent()
		s, _ := serveTuned(t, SwitchOn, 2<<20)
		stop(s)
		poll.NoError(t, "the workers have ended", func() error { return goleak.Find(earlier) })
	}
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
		tuning       Switch
		request      uint
		stream, conn uint32
	}{
		{SwitchOn, 2 << 20, 2<<20 + 5, 16 << 20},
		{SwitchOn, 1000, 1 << 20, 16 << 20},
		{SwitchOn, ^uint(0), 16 << 20, 16 << 20},
		{SwitchOff, 2 << 20, http2DefaultWindow, http2DefaultWindow},
	} {
		_, addr := serveTuned(t, c.tuning, c.request)
		if stream, conn := advertisedWindows(t, addr); stream != c.stream || conn != c.conn {
			t.Errorf("%+v: got windows of %d and %d bytes", c, stream, conn)
		}
	}
}
