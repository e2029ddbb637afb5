package redirect

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	grpcstatus "google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/raftdv/dv/raftdv/status"
)

func clientv3Context(t *testing.T) context.Context {
	return metadata.NewIncomingContext(t.Context(), metadata.Pairs(rpctypes.MetadataClientAPIVersionKey, "3.7"))
}

func newDrain(cause status.Cause) *Drain {
	d := NewDrain()
	d.Set(cause)
	return d
}

func intercept(d *Drain) Interceptor { return Interceptor{Shutdown: new(Shutdown), Drain: d} }

func call(ctx context.Context, d *Drain, req any, handler grpc.UnaryHandler) (any, error) {
	return intercept(d).Unary(ctx, req, &grpc.UnaryServerInfo{}, handler)
}

func succeed(context.Context, any) (any, error) { return nil, nil }

func txnOf(op *pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: []*pb.RequestOp{op}} }

func rangeOp(serializable bool) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Serializable: serializable}}}
}

var putOp = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{}}}

func TestDrainingMemberRefusesOnlyWhatAnotherMemberServesBetter(t *testing.T) {
	for name, tc := range map[string]struct {
		req     any
		cause   status.Cause
		refused bool
	}{
		"put":                     {&pb.PutRequest{}, status.DiskHung, true},
		"put at a healthy member": {&pb.PutRequest{}, "", false},
		"range":                   {&pb.RangeRequest{}, status.DiskHung, true},
		"serializable range":      {&pb.RangeRequest{Serializable: true}, status.DiskHung, false},
		"read-only txn":           {txnOf(rangeOp(false)), status.DiskHung, true},
		"serializable txn":        {txnOf(rangeOp(true)), status.DiskHung, false},
		"lease grant":             {&pb.LeaseGrantRequest{}, status.DiskHung, true},
		"lock":                    {&v3lockpb.LockRequest{}, status.DiskHung, true},
		"login that would hang":   {&pb.AuthenticateRequest{}, status.DiskHung, true},
		"login that is only slow": {&pb.AuthenticateRequest{}, status.DiskSlow, false},
		"status":                  {&pb.StatusRequest{}, status.DiskHung, false},
		"defragmentation":         {&pb.DefragmentRequest{}, status.DiskHung, false},
		"member removal":          {&pb.MemberRemoveRequest{}, status.DiskHung, false},
	} {
		d := newDrain(tc.cause)
		if _, err := call(clientv3Context(t), d, tc.req, succeed); (err == errTryElsewhere) != tc.refused {
			t.Errorf("%s: got %v", name, err)
		}
		if _, err := call(t.Context(), d, tc.req, succeed); err != nil {
			t.Errorf("%s: a client other than clientv3 got %v", name, err)
		}
	}
}

func TestCallInProgressIsRefusedOnlyIfItIsARead(t *testing.T) {
	errTimeout := errors.New("request timed out")
	for name, tc := range map[string]struct {
		req  any
		want error
	}{
		"range":         {&pb.RangeRequest{}, errTryElsewhere},
		"read-only txn": {txnOf(rangeOp(false)), errTryElsewhere},
		"put":           {&pb.PutRequest{}, errTimeout},
		"writing txn":   {txnOf(putOp), errTimeout},
		"nested txn":    {txnOf(&pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txnOf(putOp)}}), errTimeout},
		"lock":          {&v3lockpb.LockRequest{}, errTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := newDrain("")
			_, err := call(clientv3Context(t), d, tc.req, func(ctx context.Context, _ any) (any, error) {
				d.Set(status.DiskHung)
				synctest.Wait()
				if ctx.Err() != nil {
					return nil, ctx.Err()
				}
				return nil, errTimeout
			})
			if err != tc.want {
				t.Errorf("%s: got %v, want %v", name, err, tc.want)
			}
		})
	}
}

func TestHeldCallIsAdmittedWhenThePartitionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDrain(status.CutOff)
		result := make(chan error)
		go func() {
			_, err := call(clientv3Context(t), d, &pb.PutRequest{}, succeed)
			result <- err
		}()

		synctest.Wait()
		d.Set("")
		if err := <-result; err != nil {
			t.Errorf("got %v", err)
		}
	})
}

type fakeStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s fakeStream) Context() context.Context { return s.ctx }

func TestResumableStreamsEndEvenIfTheirHandlerIsBlocked(t *testing.T) {
	for method, ends := range map[string]bool{
		pb.Watch_Watch_FullMethodName:          true,
		pb.Lease_LeaseKeepAlive_FullMethodName: true,
		pb.Maintenance_Snapshot_FullMethodName: false,
		pb.KV_RangeStream_FullMethodName:       false,
	} {
		synctest.Test(t, func(t *testing.T) {
			d := newDrain("")
			release := make(chan struct{})
			defer close(release)
			serve := func() error {
				info := &grpc.StreamServerInfo{FullMethod: method}
				return intercept(d).Stream(nil, fakeStream{ctx: clientv3Context(t)}, info, func(any, grpc.ServerStream) error {
					<-release
					return nil
				})
			}

			result := make(chan error, 1)
			go func() { result <- serve() }()
			synctest.Wait()
			d.Set(status.Defragmenting)
			synctest.Wait()

			if ended := len(result) > 0; ended != ends {
				t.Fatalf("%s: ended is %v", method, ended)
			}
			if ends && (grpcstatus.Code(<-result) != codes.Unavailable || grpcstatus.Code(serve()) != codes.Unavailable) {
				t.Errorf("%s: the old or a new stream did not fail with Unavailable", method)
			}
		})
	}
}
