package plug

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
)

func TestLeaseChanges(t *testing.T) {
	header := &pb.RequestHeader{ID: 1}
	put := &pb.InternalRaftRequest{Header: header, Put: &pb.PutRequest{Key: []byte("k"), Lease: 1}}
	grant := &pb.InternalRaftRequest{Header: header, LeaseGrant: &pb.LeaseGrantRequest{ID: 1}}
	revoke := &pb.InternalRaftRequest{ID: 1, LeaseRevoke: &pb.LeaseRevokeRequest{ID: 1}}
	for name, tc := range map[string]struct {
		log         []*pb.InternalRaftRequest // from index 1
		floor, want uint64
	}{
		"puts hold nobody up":      {[]*pb.InternalRaftRequest{put, put}, 2, 0},
		"a grant":                  {[]*pb.InternalRaftRequest{put, grant, put}, 3, 2},
		"a revocation":             {[]*pb.InternalRaftRequest{grant, revoke, put}, 3, 2},
		"one is beyond the floor":  {[]*pb.InternalRaftRequest{revoke, put, grant}, 2, 2},
		"nobody knows of it early": {[]*pb.InternalRaftRequest{revoke}, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var c LeaseChanges
			for i, r := range tc.log {
				data, err := proto.Marshal(r)
				if err != nil {
					t.Fatal(err)
				}
				c.Stored([]*raftpb.Entry{{Index: new(uint64(i + 1)), Data: data}})
			}
			got, begin := uint64(0), time.Now()
			c.Await(t.Context(), tc.floor, func(index uint64) <-chan struct{} { got = index; return nil }) // never applied
			if took := time.Since(begin); got != tc.want || (took == maxLeaseWait) != (tc.want != 0) {
				t.Errorf("%s: waited %v for %d, want %d", name, took, got, tc.want)
			}
		})
	}
}
