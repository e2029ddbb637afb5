package hooks

import (
	"context"
	"net/http"
	"testing"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/internal/transport"
)

// A readRecorder is a transport that answers every read at once, and records which method was called.
type readRecorder struct{ called string }

func (r *readRecorder) Read(context.Context, transport.StateMachine, func(context.Context) error) error {
	r.called = "Read"
	return nil
}

func (r *readRecorder) ReadData(context.Context, transport.StateMachine, func(context.Context) error) error {
	r.called = "ReadData"
	return nil
}

// A callStream belongs to a gRPC call of the given method.
type callStream struct {
	grpc.ServerTransportStream
	method string
}

func (s callStream) Method() string { return s.method }

func TestHealthChecksAskRaftAndOnlyKVCallsSkipTheTestOfLeadership(t *testing.T) {
	overHTTP := context.WithValue(t.Context(), http.ServerContextKey, new(http.Server))
	call := func(ctx context.Context, method string) context.Context {
		return grpc.NewContextWithServerTransportStream(ctx, callStream{method: method})
	}

	tests := []struct {
		name string
		ctx  context.Context
		want string
	}{
		{name: "health check", ctx: overHTTP, want: "raft"},
		{name: "range", ctx: call(t.Context(), pb.KV_Range_FullMethodName), want: "ReadData"},
		{name: "range through net/http", ctx: call(overHTTP, pb.KV_Range_FullMethodName), want: "ReadData"},
		{name: "renewal", ctx: call(t.Context(), pb.Lease_LeaseKeepAlive_FullMethodName), want: "Read"},
		{name: "the server's own read", ctx: t.Context(), want: "Read"},
	}
	for _, test := range tests {
		var r readRecorder
		askRaft := func(context.Context) error {
			r.called = "raft"
			return nil
		}

		if err := readOnce(test.ctx, &r, nil, askRaft); err != nil || r.called != test.want {
			t.Errorf("%s: the read used %s and returned %v, want %s and nil", test.name, r.called, err, test.want)
		}
	}
}
