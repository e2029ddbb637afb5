package etcdhook

import (
	"context"
	"net/http"
	"testing"

	"google.golang.org/grpc"

	"github.com/raftdv/dv/internal/transport"
)

// quorumReader is a transport that answers every read without the leader.
type quorumReader struct{}

func (quorumReader) Read(context.Context, transport.StateMachine, func(context.Context) error) error {
	return nil
}

type rangeStream struct{ grpc.ServerTransportStream }

func (rangeStream) Method() string { return "/etcdserverpb.KV/Range" }

func TestOnlyHealthChecksBypassQuorumReads(t *testing.T) {
	overHTTP := context.WithValue(t.Context(), http.ServerContextKey, new(http.Server))
	for _, tc := range []struct {
		name string
		ctx  context.Context
		want bool
	}{
		{"health check", overHTTP, true},
		{"gRPC", grpc.NewContextWithServerTransportStream(t.Context(), rangeStream{}), false},
		{"gRPC through net/http", grpc.NewContextWithServerTransportStream(overHTTP, rangeStream{}), false},
		{"embedded client", t.Context(), false},
	} {
		asked := false
		err := readOnce(tc.ctx, quorumReader{}, nil, func(context.Context) error { asked = true; return nil })
		if err != nil || asked != tc.want {
			t.Errorf("%s: asked the leader: %v, error %v; want %v", tc.name, asked, err, tc.want)
		}
	}
}
