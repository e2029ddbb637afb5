package peek

import (
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestOnlyTheDeletionsOfMutexAndElectionMayReleaseALock(t *testing.T) {
	key := &pb.DeleteRangeRequest{Key: []byte("lock/1")}
	prefix := &pb.DeleteRangeRequest{Key: []byte("lock/"), RangeEnd: []byte("lock0")}
	deleteIf := func(target pb.Compare_CompareTarget) *pb.TxnRequest {
		return &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key.Key, Target: target}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: key}}},
		}
	}

	tests := []struct {
		name    string
		request *pb.InternalRaftRequest
		want    bool
	}{
		{name: "unlock", request: &pb.InternalRaftRequest{DeleteRange: key}, want: true},
		{name: "resignation", request: &pb.InternalRaftRequest{Txn: deleteIf(pb.Compare_CREATE)}, want: true},
		{name: "deletion of a prefix", request: &pb.InternalRaftRequest{DeleteRange: prefix}},
		{name: "deletion by Kubernetes", request: &pb.InternalRaftRequest{Txn: deleteIf(pb.Compare_MOD)}},
		{name: "put", request: &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: key.Key}}},
	}
	for _, test := range tests {
		data, err := proto.Marshal(test.request)
		if err != nil {
			t.Fatal(err)
		}
		if got := MayReleaseLock(data); got != test.want {
			t.Errorf("%s: MayReleaseLock = %t, want %t", test.name, got, test.want)
		}
	}
}
