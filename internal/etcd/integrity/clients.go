package integrity

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// ErrDamagedRecord is the result of a read-only request that has touched a damaged record.
var ErrDamagedRecord = errors.New(
	"raftdv: a record that this request reads is damaged at this member: use another member")

// noConnection is the only message after which clientv3 repeats a write or a transaction. It must be
// sent only for a request that has had no effect.
const noConnection = "there is no connection available"

// ServerOptions returns the interceptors that make clientv3 repeat a read of a damaged record elsewhere.
func (m *Monitor) ServerOptions() []grpc.ServerOption {
	unary := func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		resp, err := handler(ctx, req)
		return resp, retryIfDamaged(info.FullMethod, err)
	}

	stream := func(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		return retryIfDamaged(info.FullMethod, handler(srv, ss))
	}

	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(unary), grpc.ChainStreamInterceptor(stream)}
}

func isKV(method string) bool { return strings.HasPrefix(method, "/etcdserverpb.KV/") }

// retryIfDamaged replaces ErrDamagedRecord, of which etcd keeps only the message. Calls of other services,
// such as Lock, may have written before they read, so they keep the error that is not retried.
func retryIfDamaged(method string, err error) error {
	if err == nil || !isKV(method) || status.Convert(err).Message() != ErrDamagedRecord.Error() {
		return err
	}

	if method == pb.KV_Range_FullMethodName || method == pb.KV_RangeStream_FullMethodName {
		return status.Error(codes.Unavailable, ErrDamagedRecord.Error())
	}
	return status.Error(codes.Unavailable, noConnection)
}
