package peek

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
)

func TestOnlyPutsDeletionsAndTransactionsWriteKeys(t *testing.T) {
	var got []string
	fields := new(pb.InternalRaftRequest).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if field.Message() == nil {
			continue
		}

		request := &pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: 1}}
		request.ProtoReflect().Mutable(field)
		data, err := proto.Marshal(request)
		if err != nil {
			t.Fatal(err)
		}

		if WritesKeys(&raftpb.Entry{Data: data}) {
			got = append(got, field.TextName())
		}
		if WritesKeys(&raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Data: data}) {
			t.Errorf("a member change that resembles a %s writes keys", field.TextName())
		}
	}

	if want := []string{"put", "delete_range", "txn"}; !slices.Equal(got, want) {
		t.Errorf("the requests that write keys are %v, want %v", got, want)
	}
}
