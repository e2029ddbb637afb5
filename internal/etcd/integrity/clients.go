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

var (
	// ErrDamagedRecord is the result of a read-only request that has touched a damaged record.
	ErrDamagedRecord = errors.New(
		"raftdv: a record that this request reads is damaged at this member: use another member")

	errRefused = errors.New("raftdv: this member refuses clients, because its database is damaged: use another member")
)

// noConnection is the only message after which clientv3 repeats a write or a transaction. It must be
// sent only for a request that has had no effect.
const noConnection = "there is no connection available"

// Refusal returns an error while this member refuses clients, and otherwise nil.
func (m *Monitor) Refusal() error {
	if m.refusing.Load() {
		return errRefused
	}
	return nil
}

// ServerOptions returns the interceptors that send the clients of a damaged member to another one.
func (m *Monitor) ServerOptions() []grpc.ServerOption {
	unary := func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		if m.refuses(info.FullMethod) {
			return nil, unavailable(info.FullMethod, errRefused)
		}
		resp, err := handler(ctx, req)
		return resp, retryIfDamaged(info.FullMethod, err)
	}

	stream := func(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		if m.refuses(info.FullMethod) {
			return unavailable(info.FullMethod, errRefused)
		}
		return retryIfDamaged(info.FullMethod, handler(srv, ss))
	}

	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(unary), grpc.ChainStreamInterceptor(stream)}
}

// refuses reports whether a call must be refused. Only calls that may return records are. Leases must
// not expire, and operators need the other services to save the data and to replace the member.
func (m *Monitor) refuses(method string) bool {
	return m.refusing.Load() && (isKV(method) || method == pb.Watch_Watch_FullMethodName)
}

func isKV(method string) bool { return strings.HasPrefix(method, "/etcdserverpb.KV/") }

// retryIfDamaged replaces ErrDamagedRecord, of which etcd keeps only the message. Calls of other services,
// such as Lock, may have written before they read, so they keep the error that is not retried.
func retryIfDamaged(method string, err error) error {
	if err == nil || !isKV(method) || status.Convert(err).Message() != ErrDamagedRecord.Error() {
		return err
	}
	return unavailable(method, ErrDamagedRecord)
}

// unavailable returns the status that makes clientv3 repeat a call at its next endpoint.
func unavailable(method string, reason error) error {
	switch method {
	case pb.KV_Range_FullMethodName, pb.KV_RangeStream_FullMethodName, pb.Watch_Watch_FullMethodName:
		return status.Error(codes.Unavailable, reason.Error())
	}
	return status.Error(codes.Unavailable, noConnection)
}
