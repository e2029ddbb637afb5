package v3rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// A dvMaintenanceServer is etcd's maintenance service with backups and hashes that include early commits,
// and with defragmentations that are announced first. It passes on no data that is known to be wrong.
type dvMaintenanceServer struct {
	pb.MaintenanceServer
	member *dvhooks.Member
}

// Snapshot waits before etcd checks the client's permission, as a linearizable read does.
func (ms dvMaintenanceServer) Snapshot(r *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	if err := ms.member.AwaitBackup(stream.Context()); err != nil {
		return err
	}

	stream, end := ms.member.TrackDownload(stream)
	defer end()
	return ms.member.ServeBackup(stream, func(checked pb.Maintenance_SnapshotServer) error {
		return ms.MaintenanceServer.Snapshot(r, checked)
	})
}

func (ms dvMaintenanceServer) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if err := ms.member.PermitSuccessor(ctx, r.TargetID); err != nil {
		return nil, err
	}
	return ms.MaintenanceServer.MoveLeader(ctx, r)
}

func (ms dvMaintenanceServer) Hash(ctx context.Context, r *pb.HashRequest) (*pb.HashResponse, error) {
	ms.member.AwaitFloor(ctx)
	return ms.MaintenanceServer.Hash(ctx, r)
}

func (ms dvMaintenanceServer) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	ms.member.AwaitFloor(ctx)
	return ms.MaintenanceServer.HashKV(ctx, r)
}

func (ms dvMaintenanceServer) Defragment(ctx context.Context, r *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	end := ms.member.BeginDefragment(ctx)
	defer end()
	return ms.MaintenanceServer.Defragment(ctx, r)
}
