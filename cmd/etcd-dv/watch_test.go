//go:build patched

package main

import (
	"context"
	"sync"
	"testing"
	"time"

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

func gauge(t *testing.T, name string) float64 {
	families, err := prometheus.DefaultGatherer.Gather()
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("found no metric %s; error: %v", name, err)
	return 0
}

func put(t *testing.T, s *etcdserver.EtcdServer, key string, size int) (revision int64) {
	r, err := s.Put(t.Context(), &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)})
	if err != nil {
		t.Fatal(err)
	}
	return r.Header.Revision
}

// inBothModes runs a test with a server of its own. In mode off, etcd's own code shows that the test provokes its bug.
func inBothModes(t *testing.T, test func(t *testing.T, s *etcdserver.EtcdServer, fixed bool)) {
	for _, mode := range []etcdhook.Mode{etcdhook.ModeRequire, etcdhook.ModeOff} {
		t.Run(string(mode), func(t *testing.T) {
			restoreSettings(t)
			if err := etcdhook.Configure(etcdhook.Settings{Mode: mode}); err != nil {
				t.Fatal(err)
			}
			s := startEmbedded(t, 1)[0]
			<-s.ReadyNotify()
			test(t, s, mode != etcdhook.ModeOff)
		})
	}
}

// earlyResponses returns the responses to a watch of three large updates, whose events the store delivers before the
// stream has noted the watch's options.
func earlyResponses(t *testing.T, s *etcdserver.EtcdServer, paused <-chan struct{}, resume chan<- struct{}) (early []*pb.WatchResponse) {
	created := put(t, s, "large", 1)
	for range 3 {
		put(t, s, "large", 1<<20)
	}

	stream := openWatchStream(t, s)
	stream.create(&pb.WatchCreateRequest{Key: []byte("marker")})
	<-paused
	resume <- struct{}{}
	<-stream.responses

	// A refused request must not lend its options to the next.
	stream.create(&pb.WatchCreateRequest{StartRevision: -1})
	<-stream.responses

	stream.create(&pb.WatchCreateRequest{Key: []byte("large"), StartRevision: created + 1, PrevKv: true, Fragment: true})
	<-paused
	poll.Until(t, "the watcher has caught up", func() bool { return gauge(t, "etcd_debugging_mvcc_slow_watcher_total") == 0 })

	// The marker's event follows the others through the stream's queue.
	put(t, s, "marker", 1)
	<-stream.responses
	resume <- struct{}{}

	for len(early) == 0 || early[len(early)-1].Fragment {
		if r := <-stream.responses; !r.Created {
			early = append(early, r)
		}
	}
	return early
}

func TestEventsThatPrecedeTheAnnouncementHavePreviousValuesAndAreFragmented(t *testing.T) {
	paused, resume := make(chan struct{}), make(chan struct{})
	tracer := traceutil.Tracer
	traceutil.Tracer = pausingTracer{Tracer: tracer, paused: paused, resume: resume}
	t.Cleanup(func() { traceutil.Tracer = tracer })

	inBothModes(t, func(t *testing.T, s *etcdserver.EtcdServer, fixed bool) {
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
		if events != 3 || (previous == 3) != fixed || fragmented != fixed {
			t.Errorf("%d of %d events have their previous values; fragmented: %t", previous, events, fragmented)
		}
	})
}

func TestQueuedEventsOfCanceledWatchAreNotKept(t *testing.T) {
	const pendingEvents = "etcd_debugging_mvcc_pending_events_total"
	inBothModes(t, func(t *testing.T, s *etcdserver.EtcdServer, fixed bool) {
		before := gauge(t, pendingEvents)
		stream := openWatchStream(t, s)
		for _, key := range []string{"marker", "key"} {
			stream.create(&pb.WatchCreateRequest{Key: []byte(key)})
			<-stream.responses
		}

		// etcd chooses at random between the cancellation and each queued event.
		for range 40 {
			put(t, s, "key", 1)
		}

		// The empty request is received only after the cancellation has been handled.
		for _, cancel := range []*pb.WatchCancelRequest{{WatchId: 1}, nil} {
			stream.requests <- &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: cancel}}
		}

		put(t, s, "marker", 1)
		for (<-stream.responses).WatchId != 0 {
		}
		if kept := gauge(t, pendingEvents) - before; (kept == 0) != fixed {
			t.Errorf("%v events are kept", kept)
		}
	})
}

// Ticks are at least 100 ms apart, so etcd never serves two watches in sequence within half of that. A slow machine only
// makes the patched server need more attempts.
func TestWatchAtAPastRevisionIsServedBetweenTicks(t *testing.T) {
	restoreSettings(t)
	if err := etcdhook.Configure(etcdhook.Settings{Mode: etcdhook.ModeRequire}); err != nil {
		t.Fatal(err)
	}
	s := startEmbedded(t, 1)[0]
	<-s.ReadyNotify()

	revision := put(t, s, "key", 1)
	stream := openWatchStream(t, s)
	poll.Until(t, "two watches were served between two ticks", func() bool {
		began := time.Now()
		for range 2 {
			stream.create(&pb.WatchCreateRequest{Key: []byte("key"), StartRevision: revision})
			for len((<-stream.responses).Events) == 0 {
			}
		}
		return time.Since(began) < 50*time.Millisecond
	})
}
