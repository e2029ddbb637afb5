package leases

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peek"
)

// The hooks look into entries before etcd has decoded them. No entry makes them panic.
func FuzzEntry(f *testing.F) {
	for _, request := range []*etcdserverpb.InternalRaftRequest{
		{Header: &etcdserverpb.RequestHeader{ID: 1}, LeaseGrant: &etcdserverpb.LeaseGrantRequest{ID: 2}},
		{LeaseRevoke: &etcdserverpb.LeaseRevokeRequest{ID: 2}},
		{LeaseCheckpoint: &etcdserverpb.LeaseCheckpointRequest{Checkpoints: []*etcdserverpb.LeaseCheckpoint{{ID: 2}}}},
	} {
		seed, err := proto.Marshal(request)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(int32(raftpb.EntryNormal), seed)
	}

	f.Fuzz(func(_ *testing.T, kind int32, data []byte) {
		entry := &raftpb.Entry{Type: raftpb.EntryType(kind).Enum(), Data: data}
		peek.ProposalID(entry)
		new(leaseChanges).record([]*raftpb.Entry{entry}, 0)
		peek.ShortensLease(data)
	})
}
