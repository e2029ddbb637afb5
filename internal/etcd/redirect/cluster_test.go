package redirect

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A fakeCluster serves clientv3 in memory. Its members are "unfit", "fit1" and "fit2".
type fakeCluster struct {
	listeners map[string]*bufconn.Listener
	logins    atomic.Int64
	repaired  atomic.Bool // makes all members fit
}

// A fakeServer has no keys, and creates every watch.
type fakeServer struct {
	pb.UnimplementedAuthServer
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	fakeMember
	cluster *fakeCluster
	unfit   bool
}

func (s *fakeServer) Unfit() bool { return s.unfit && !s.cluster.repaired.Load() }

func (s *fakeServer) Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	s.cluster.logins.Add(1)
	return &pb.AuthenticateResponse{Token: "token"}, nil
}

func (*fakeServer) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{}, nil
}

func (s *fakeServer) RangeStream(_ *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	if s.Unfit() {
		return ErrUnfit
	}
	return stream.Send(&pb.RangeStreamResponse{RangeResponse: &pb.RangeResponse{}})
}

func (s *fakeServer) Watch(stream pb.Watch_WatchServer) error {
	return ServeWatch(s, s, stream, func(stream pb.Watch_WatchServer) error {
		if _, err := stream.Recv(); err != nil {
			return err
		}
		if err := stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{}, Created: true}); err != nil {
			return err
		}
		return awaitEnd(stream)
	})
}

// startFakeCluster starts a cluster. drain is that of the unfit member, or nil.
func startFakeCluster(t *testing.T, drain *Drain) *fakeCluster {
	c := &fakeCluster{listeners: map[string]*bufconn.Listener{}}
	for _, name := range []string{"unfit", "fit1", "fit2"} {
		s := &fakeServer{fakeMember: newFakeMember(t), cluster: c, unfit: name == "unfit"}
		s.fit = context.Background() // The end of the test is no verdict.
		i := Interceptor{Shutdown: new(Shutdown), Fitness: s, Pacer: new(Pacer)}
		if s.unfit {
			i.Drain = drain
		}

		server := grpc.NewServer(grpc.UnaryInterceptor(i.Unary), grpc.StreamInterceptor(i.Stream))
		pb.RegisterAuthServer(server, s)
		pb.RegisterKVServer(server, s)
		pb.RegisterWatchServer(server, s)

		c.listeners[name] = bufconn.Listen(1 << 16)
		go server.Serve(c.listeners[name])
		t.Cleanup(server.Stop)
	}
	return c
}

// client returns a client that has a password.
func (c *fakeCluster) client(t *testing.T, endpoints ...string) *clientv3.Client {
	dial := func(ctx context.Context, name string) (net.Conn, error) { return c.listeners[name].DialContext(ctx) }
	cli, err := clientv3.New(clientv3.Config{
		Endpoints:   endpoints,
		Username:    "user",
		Password:    "password",
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
		Logger:      zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cli.Close() })
	return cli
}
