package redirect

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// The patched server returns these errors, also to an embedding program. An Interceptor gives them their codes.
var (
	// ErrDamagedRecord is the result of a read-only request that has touched a damaged record.
	ErrDamagedRecord = errors.New(
		"raftdv: a record that this request reads is damaged at this member: use another member")
	// ErrUnfit is the result of a request that an unfit member has refused.
	ErrUnfit = errors.New(
		"raftdv: this member is unfit, because a majority has contradicted its data: use another member")
	// ErrWithheld is the result of a write that has read a damaged record, or was applied by an unfit member.
	ErrWithheld = errors.New("raftdv: the request was committed, but its result may be wrong at this member: " +
		"read the keys at another member")
)

// Fitness tells whether a member may serve data.
type Fitness interface {
	// Unfit reports whether the member must serve no data.
	Unfit() bool
	// Admit is like Unfit, but first waits for a verdict that is imminent. It returns ErrUnfit or the error of ctx.
	Admit(ctx context.Context) error
	// WhileFit returns a context that is done once the member is unfit.
	WhileFit() context.Context
}

// IsKeyResponse reports whether resp is the response to a write of keys.
func IsKeyResponse(resp proto.Message) bool {
	switch resp.(type) {
	case *pb.PutResponse, *pb.DeleteRangeResponse, *pb.TxnResponse:
		return true
	}
	return false
}

func unavailable(err error) error { return status.Error(codes.Unavailable, err.Error()) }

// refuseUnfit returns the status with which an unfit member refuses a request, or nil if it serves the request.
// The server would refuse it too, but a linearizable read only after a majority has answered.
func refuseUnfit(ctx context.Context, req any) error {
	switch req.(type) {
	case *pb.RangeRequest, *v3electionpb.LeaderRequest:
		return unavailable(ErrUnfit)
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *v3lockpb.LockRequest, *v3lockpb.UnlockRequest,
		*v3electionpb.CampaignRequest, *v3electionpb.ProclaimRequest, *v3electionpb.ResignRequest:
		return refuseWrite(ctx, ErrUnfit)
	}
	return nil
}

// refuseWrite returns the status for a write that has had no effect. Only clientv3 needs the cryptic one.
func refuseWrite(ctx context.Context, cause error) error {
	if IsClientv3(ctx) {
		return errTryElsewhere
	}
	return unavailable(cause)
}

// endWhenUnfit returns a handler that interrupts a call of Lock or Campaign. The watch on which it waits would
// never fire at an unfit member. The call withdraws its key, and its client must call another member.
func endWhenUnfit(f Fitness, handler grpc.UnaryHandler) grpc.UnaryHandler {
	return func(ctx context.Context, req any) (any, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		keep := context.AfterFunc(f.WhileFit(), cancel)

		resp, err := handler(ctx, req)
		if interrupted := !keep(); interrupted && err != nil {
			return nil, unavailable(ErrUnfit)
		}
		return resp, err
	}
}

// endStreamWhenUnfit is endWhenUnfit for Observe.
func endStreamWhenUnfit(f Fitness, handler grpc.StreamHandler) grpc.StreamHandler {
	return func(srv any, ss grpc.ServerStream) error {
		serve := func(ctx context.Context, _ any) (any, error) {
			return nil, handler(srv, streamWithContext{ServerStream: ss, ctx: ctx})
		}
		_, err := endWhenUnfit(f, serve)(ss.Context(), nil)
		return err
	}
}

// redirectIfWrongData restores the errors above, of which etcd keeps only the message.
func redirectIfWrongData(ctx context.Context, method string, err error) error {
	if err == nil {
		return nil
	}

	var cause error
	switch status.Convert(err).Message() {
	case ErrWithheld.Error():
		return unavailable(ErrWithheld)
	case ErrUnfit.Error():
		cause = ErrUnfit
	case ErrDamagedRecord.Error():
		cause = ErrDamagedRecord
	default:
		return err
	}

	switch method {
	case pb.KV_Put_FullMethodName, pb.KV_DeleteRange_FullMethodName, pb.KV_Txn_FullMethodName:
		return refuseWrite(ctx, cause)
	}

	// clientv3 repeats only reads after this status. Other calls may have written before they failed.
	return unavailable(cause)
}
