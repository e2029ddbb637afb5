package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// fakeAdmin is an admin server that streams the events that a test sends to it.
type fakeAdmin struct {
	adminpb.UnimplementedAdminServer
	state      status.Member
	fail       error
	events     chan *adminpb.WatchResponse
	disconnect chan struct{} // each value ends one Watch call
	after      chan uint64   // receives the After field of each WatchRequest
	trace      func(*adminpb.TraceRequest, adminpb.Admin_TraceServer) error
}

func newFakeAdmin() *fakeAdmin {
	return &fakeAdmin{
		state:      healthy(),
		events:     make(chan *adminpb.WatchResponse),
		disconnect: make(chan struct{}),
		after:      make(chan uint64, 16),
	}
}

func (f *fakeAdmin) State(context.Context, *adminpb.StateRequest) (*adminpb.StateResponse, error) {
	if f.fail != nil {
		return nil, f.fail
	}
	return &adminpb.StateResponse{MemberJson: toJSON(f.state), LastEvent: 41}, nil
}

func (f *fakeAdmin) Watch(r *adminpb.WatchRequest, s grpc.ServerStreamingServer[adminpb.WatchResponse]) error {
	f.after <- r.GetAfter()
	for {
		select {
		case e := <-f.events:
			if err := s.Send(e); err != nil {
				return err
			}
		case <-f.disconnect:
			return grpcstatus.Error(codes.Unavailable, "member is stopping")
		case <-s.Context().Done():
			return nil
		}
	}
}

// serve starts a gRPC server. If debug is not nil, it handles HTTP/1 requests on the same port.
func (f *fakeAdmin) serve(t *testing.T, debug http.Handler) (endpoint string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	adminpb.RegisterAdminServer(s, f)
	if debug == nil {
		go s.Serve(l)
		t.Cleanup(s.Stop)
		return "http://" + l.Addr().String()
	}
	var p http.Protocols
	p.SetHTTP1(true)
	p.SetUnencryptedHTTP2(true)
	h := &http.Server{Protocols: &p, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			s.ServeHTTP(w, r)
			return
		}
		debug.ServeHTTP(w, r)
	})}
	go h.Serve(l)
	t.Cleanup(func() { h.Close(); s.Stop() })
	return "http://" + l.Addr().String()
}

func TestStatusUsesAdminAPI(t *testing.T) {
	f := newFakeAdmin()
	out, err := runStatusCmd(t, "--endpoints", f.serve(t, nil))
	if err != nil || !strings.Contains(out, "member 8e9e05c52164694d of cluster") {
		t.Errorf("status returned error %v and unexpected output:\n%s", err, out)
	}
}

// The state of a member that refuses gRPC calls, such as a learner, is read over HTTP.
func TestStatusFallsBackToDebugEndpoint(t *testing.T) {
	f := newFakeAdmin()
	f.fail = grpcstatus.Error(codes.Unavailable, "etcdserver: rpc not supported for learner")
	debug := serveStates(t, healthy()).Config.Handler
	out, err := runStatusCmd(t, "--endpoints", f.serve(t, debug))
	if err != nil || !strings.Contains(out, "member 8e9e05c52164694d of cluster") {
		t.Errorf("status returned error %v and unexpected output:\n%s", err, out)
	}
}

// output collects the output of a running command.
type output struct {
	mu      sync.Mutex
	text    strings.Builder
	changed chan struct{}
}

func newOutput() *output { return &output{changed: make(chan struct{}, 1)} }

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	select {
	case o.changed <- struct{}{}:
	default:
	}
	return o.text.Write(b)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

func (o *output) wait(t *testing.T, what string, count int) {
	t.Helper()
	deadline := time.After(poll.Timeout)
	for strings.Count(o.String(), what) < count {
		select {
		case <-o.changed:
		case <-deadline:
			t.Fatalf("timed out waiting for %d occurrences of %q in:\n%s", count, what, o)
		}
	}
}

// startWatch runs "status --watch" until the returned function is called.
func startWatch(t *testing.T, args ...string) (out *output, end func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cmd := newRootCmd()
	out = newOutput()
	cmd.SetOut(out)
	cmd.SetErr(out)
	cmd.SetArgs(append([]string{"status", "--watch", patientFlag}, args...))
	done := make(chan error, 1)
	go func() { done <- cmd.ExecuteContext(ctx) }()
	return out, func() error {
		cancel()
		return <-done
	}
}

func toJSON(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return string(text)
}

func event(number uint64, reason string) *adminpb.WatchResponse {
	e := status.Event{
		Number: number,
		Time:   now,
		Member: 0xa,
		Peer:   0xb,
		Route:  &status.RouteEvent{From: "udp", To: "stream", Reason: reason},
	}
	return &adminpb.WatchResponse{What: &adminpb.WatchResponse_EventJson{EventJson: toJSON(e)}}
}

func TestStatusWatchPrintsEventsAndReconnects(t *testing.T) {
	f, other := newFakeAdmin(), newFakeAdmin()
	out, end := startWatch(t, "--endpoints", f.serve(t, nil)+","+other.serve(t, nil))
	out.wait(t, "member 8e9e05c52164694d of cluster", 2)
	f.events <- event(42, "timeout")
	out.wait(t, "member 10: route to 11 is now stream, was udp: timeout\n", 1)
	f.events <- &adminpb.WatchResponse{What: &adminpb.WatchResponse_Missed{Missed: 17}}
	out.wait(t, ": 17 events were missed\n", 1)
	other.events <- event(43, "cut")
	out.wait(t, "cut\n", 1)
	if after := <-f.after; after != 41 {
		t.Errorf("WatchRequest.After = %d, want 41, the last event in the status", after)
	}
	// The command reconnects when the stream ends.
	f.disconnect <- struct{}{}
	out.wait(t, "watch failed, retrying: ", 1)
	out.wait(t, "member 8e9e05c52164694d of cluster", 3)
	f.events <- event(44, "again")
	out.wait(t, "again\n", 1)
	if err := end(); err != nil {
		t.Errorf("interrupted watch returned %v, want nil", err)
	}
}

func TestStatusWatchPrintsJSONLines(t *testing.T) {
	f := newFakeAdmin()
	out, end := startWatch(t, "--json", "--endpoints", f.serve(t, nil))
	f.events <- event(42, "timeout")
	out.wait(t, "timeout", 1)
	if err := end(); err != nil {
		t.Error(err)
	}
	var lines []watchLine
	for line := range strings.Lines(out.String()) {
		var l watchLine
		if err := json.Unmarshal([]byte(line), &l); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		lines = append(lines, l)
	}
	if len(lines) != 2 || len(lines[0].Members) != 1 || lines[1].Event.Route.To != "stream" || lines[1].Event.Number != 42 {
		t.Errorf("want a state line followed by event 42, got:\n%s", out)
	}
}

// Retrying is pointless if the server does not implement the admin API.
func TestStatusWatchFailsOnStockEtcd(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	go s.Serve(l)
	t.Cleanup(s.Stop)
	if _, err := runStatusCmd(t, "--watch", "--endpoints", l.Addr().String()); err == nil || !strings.Contains(err.Error(), "stock etcd") {
		t.Errorf("error = %v, want it to mention stock etcd", err)
	}
}

func refuseWith(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

func TestStatusWatchFailsOnMetricsURLThatRefusesIt(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()

	for _, code := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound} {
		cfg := statusConfig{watch: true}
		cfg.Endpoints = []string{serve(t, refuseWith(code)).URL}
		if err := runStatus(ctx, cfg, io.Discard); !errors.Is(err, errMetricsURL) {
			t.Errorf("watch after HTTP %d = %v, want %v", code, err, errMetricsURL)
		}
	}
}

func TestStatusWatchRetriesClientURLWithoutLeader(t *testing.T) {
	f := newFakeAdmin()
	f.fail = grpcstatus.Error(codes.Unavailable, "etcdserver: no leader")
	out, end := startWatch(t, "--endpoints", f.serve(t, refuseWith(http.StatusUnauthorized)))
	out.wait(t, "watch failed, retrying: ", 1)
	if err := end(); err != nil {
		t.Errorf("interrupted watch returned %v, want nil", err)
	}
}
