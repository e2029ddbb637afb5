//go:build patched

package main

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// A watchStream is a client's stream without a network.
type watchStream struct {
	pb.Watch_WatchServer
	ctx       context.Context
	requests  chan *pb.WatchRequest
	responses chan *pb.WatchResponse
}

func openWatchStream(t *testing.T, s *etcdserver.EtcdServer) *watchStream {
	stream := &watchStream{ctx: t.Context(), requests: make(chan *pb.WatchRequest), responses: make(chan *pb.WatchResponse)}
	var handler sync.WaitGroup
	handler.Go(func() { v3rpc.NewWatchServer(s).Watch(stream) })
	t.Cleanup(handler.Wait)
	return stream
}

func (s *watchStream) Context() context.Context { return s.ctx }

func (s *watchStream) Recv() (*pb.WatchRequest, error) {
	select {
	case r := <-s.requests:
		return r, nil
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

func (s *watchStream) Send(r *pb.WatchResponse) error {
	select {
	case s.responses <- r:
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

func (s *watchStream) create(r *pb.WatchCreateRequest) {
	s.requests <- &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
}

// A pausingTracer stops the creation of a watch after the store has added its watcher. That is when etcd asks the
// context for its span.
type pausingTracer struct {
	trace.Tracer
	paused chan<- struct{}
	resume <-chan struct{}
}

func (p pausingTracer) Start(ctx context.Context, name string, options ...trace.SpanStartOption) (context.Context, trace.Span) {
	ctx, span := p.Tracer.Start(ctx, name, options...)
	if name == "watch" {
		ctx = pausingContext{Context: ctx, tracer: p}
	}
	return ctx, span
}

type pausingContext struct {
	context.Context
	tracer pausingTracer
}

func (c pausingContext) Value(key any) any {
	c.tracer.paused <- struct{}{}
	<-c.tracer.resume
	return c.Context.Value(key)
}

func slowWatchers(t *testing.T) float64 {
	families, err := prometheus.DefaultGatherer.Gather()
	for _, f := range families {
		if f.GetName() == "etcd_debugging_mvcc_slow_watcher_total" {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("found no metric for slow watchers; error: %v", err)
	return 0
}

// earlyResponses returns the responses to a watch of three large updates, whose events the store delivers before the
// stream has noted the watch's options.
func earlyResponses(t *testing.T, s *etcdserver.EtcdServer, paused <-chan struct{}, resume chan<- struct{}) (early []*pb.WatchResponse) {
	put := func(key string, size int) int64 {
		r, err := s.Put(t.Context(), &pb.PutRequest{Key: []byte(key), Value: []byte(strings.Repeat("v", size))})
		if err != nil {
			t.Fatal(err)
		}
		return r.Header.Revision
	}
	created := put("large", 1)
	for range 3 {
		put("large", 1<<20)
	}

	stream := openWatchStream(t, s)
	stream.create(&pb.WatchCreateRequest{Key: []byte("marker")})
	<-paused
	resume <- struct{}{}
	<-stream.responses

	// The marker's event follows the others through the stream's queue.
	stream.create(&pb.WatchCreateRequest{Key: []byte("large"), StartRevision: created + 1, PrevKv: true, Fragment: true})
	<-paused
	poll.Until(t, "the watcher has caught up", func() bool { return slowWatchers(t) == 0 })
	put("marker", 1)
	<-stream.responses
	resume <- struct{}{}

	if r := <-stream.responses; !r.Created {
		t.Fatalf("the first response has %d events, and announces no watch", len(r.Events))
	}
	for len(early) == 0 || early[len(early)-1].Fragment {
		early = append(early, <-stream.responses)
	}
	return early
}

// etcd's own code, which runs in mode off, shows that the test provokes both races.
func TestEventsThatPrecedeTheAnnouncementHavePreviousValuesAndAreFragmented(t *testing.T) {
	for mode, want := range map[etcdhook.Mode]bool{etcdhook.ModeRequire: true, etcdhook.ModeOff: false} {
		t.Run(string(mode), func(t *testing.T) {
			restoreSettings(t)
			if err := etcdhook.Configure(etcdhook.Settings{Mode: mode}); err != nil {
				t.Fatal(err)
			}

			paused, resume := make(chan struct{}), make(chan struct{})
			tracer := traceutil.Tracer
			traceutil.Tracer = pausingTracer{Tracer: tracer, paused: paused, resume: resume}
			t.Cleanup(func() { traceutil.Tracer = tracer })

			s := startEmbedded(t, 1)[0]
			<-s.ReadyNotify()

			events, previous, fragmented := 0, 0, true
			for _, r := range earlyResponses(t, s, paused, resume) {
				fragmented = fragmented && (len(r.Events) == 1 || uint(proto.Size(r)) < s.Cfg.MaxRequestBytesWithOverhead())
				for _, e := range r.Events {
					events++
					if e.PrevKv.GetModRevision() == e.Kv.ModRevision-1 {
						previous++
					}
				}
			}
			if events != 3 || (previous == 3) != want || fragmented != want {
				t.Errorf("%d of %d events have their previous values; fragmented: %t", previous, events, fragmented)
			}
		})
	}
}
