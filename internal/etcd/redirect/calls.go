package redirect

import (
	"context"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/etcdserver/txn"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// errTryElsewhere has the only message after which clientv3 repeats a write or a transaction. It must be
// returned only for a request that has had no effect.
var errTryElsewhere = status.Error(codes.Unavailable, "there is no connection available")

// IsClientv3 reports whether a call comes from etcd's Go client, which repeats a refused call at another
// member. Other clients cannot be expected to.
func IsClientv3(ctx context.Context) bool {
	return metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey) != nil
}

// A requestKind says when a request may be refused.
type requestKind int

const (
	// exempt requests need no other member, or are needed to repair this one.
	exempt requestKind = iota
	// A read has no effect, so it may be refused even after it has begun.
	read
	// A login is like a read, because a token that nobody receives does no harm. It is served if the member
	// can, because operators need it. Otherwise it would block the stream that clientv3 is about to reopen.
	login
	// A write may be refused only before etcd sees it.
	write
	// A wait is a write that then blocks for as long as another client holds a lock.
	wait
)

func kindOf(req any) requestKind {
	switch req := req.(type) {
	case *pb.RangeRequest:
		if req.GetSerializable() {
			return exempt
		}
		return read

	case *pb.TxnRequest:
		switch {
		case !txn.IsTxnReadonly(req):
			return write
		case txn.IsTxnSerializable(req):
			return exempt
		}
		return read

	case *pb.AuthenticateRequest:
		return login
	case *pb.LeaseTimeToLiveRequest, *pb.LeaseLeasesRequest, *v3electionpb.LeaderRequest:
		return read
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.CompactionRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest,
		*v3lockpb.UnlockRequest, *v3electionpb.ProclaimRequest, *v3electionpb.ResignRequest:
		return write
	case *v3lockpb.LockRequest, *v3electionpb.CampaignRequest:
		return wait
	}
	return exempt
}

// A streamKind says when a stream may be ended.
type streamKind int

const (
	// A finite stream, such as Snapshot or RangeStream, cannot be resumed and is left to finish.
	finite streamKind = iota
	// A lasting stream would delay a shutdown, which therefore ends it.
	lasting
	// A resumable stream is a lasting one that clientv3 continues at another member. A drain ends it too.
	resumable
)

// streamKinds lists the methods whose streams are not finite.
var streamKinds = map[string]streamKind{
	pb.Watch_Watch_FullMethodName:                resumable,
	pb.Lease_LeaseKeepAlive_FullMethodName:       resumable,
	v3electionpb.Election_Observe_FullMethodName: lasting,
	healthpb.Health_Watch_FullMethodName:         lasting,
	adminpb.Admin_Watch_FullMethodName:           lasting,
	adminpb.Admin_Trace_FullMethodName:           lasting,
	adminpb.Admin_Scrub_FullMethodName:           lasting,
}
