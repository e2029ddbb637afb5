package redirect

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

func TestDamagedRecordRedirectsOnlyCallsThatHaveNotWritten(t *testing.T) {
	fromEtcd := status.Error(codes.Unknown, ErrDamagedRecord.Error())
	unavailable := status.Error(codes.Unavailable, ErrDamagedRecord.Error())
	fail := func(context.Context, any) (any, error) { return nil, fromEtcd }

	for method, tc := range map[string]struct {
		req  any
		want error
	}{
		pb.KV_Range_FullMethodName:        {req: &pb.RangeRequest{}, want: unavailable},
		pb.KV_Txn_FullMethodName:          {req: txnOf(rangeOp(true)), want: errTryElsewhere},
		v3lockpb.Lock_Lock_FullMethodName: {req: &v3lockpb.LockRequest{}, want: fromEtcd},
	} {
		_, err := intercept(nil).Unary(clientv3Context(t), tc.req, &grpc.UnaryServerInfo{FullMethod: method}, fail)
		if !errors.Is(err, tc.want) {
			t.Errorf("%s returned %v, want %v", method, err, tc.want)
		}
	}
}
