package redirect

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Like a Kubernetes API server, the client uses Range only after Unimplemented.
func TestListsWithAllEndpointsGetPastUnfitMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cli := startFakeCluster(t, nil).client(t, "unfit", "fit1", "fit2")
		synctest.Wait()

		fallbacks := 0
		for range 6 {
			chunks, err := cli.GetStream(t.Context(), "key")
			if err == nil {
				_, err = clientv3.GetStreamToGetResponse(chunks)
			}
			if status.Code(err) == codes.Unimplemented {
				fallbacks++
				_, err = cli.Get(t.Context(), "key")
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if fallbacks == 0 {
			t.Error("the unfit member has refused no list")
		}
	})
}

func TestRangeStreamIsUnimplementedOnlyForClientv3BeforeFirstChunk(t *testing.T) {
	fromEtcd := func(err error) error { return status.Error(codes.Unknown, err.Error()) }

	for _, c := range []struct {
		name   string
		ctx    context.Context
		chunks int
		err    error
		want   codes.Code
	}{
		{"a verdict", clientv3Context(t), 0, fromEtcd(ErrUnfit), codes.Unimplemented},
		{"damage", clientv3Context(t), 0, fromEtcd(ErrDamagedRecord), codes.Unimplemented},
		{"a later verdict", clientv3Context(t), 1, fromEtcd(ErrUnfit), codes.Unavailable},
		{"later damage", clientv3Context(t), 1, fromEtcd(ErrDamagedRecord), codes.Unavailable},
		{"another client", t.Context(), 0, fromEtcd(ErrUnfit), codes.Unavailable},
		{"another error", clientv3Context(t), 0, rpctypes.ErrGRPCCompacted, codes.OutOfRange},
		{"success", clientv3Context(t), 1, nil, codes.OK},
	} {
		serve := func(_ any, ss grpc.ServerStream) error {
			for range c.chunks {
				_ = ss.SendMsg(nil) // A readyStream never fails.
			}
			return c.err
		}

		i := Interceptor{Fitness: newFakeMember(t)}
		info := &grpc.StreamServerInfo{FullMethod: pb.KV_RangeStream_FullMethodName}
		got := status.Convert(i.Stream(nil, readyStream{ctx: c.ctx}, info, serve))
		if got.Code() != c.want || !strings.HasPrefix(got.Message(), status.Convert(c.err).Message()) {
			t.Errorf("%s: got %v, want %v with the original message", c.name, got, c.want)
		}
	}
}
