package peek

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
)

func TestProposalIDIsTheIDThatEtcdWaitsFor(t *testing.T) {
	header := &pb.RequestHeader{ID: 1<<63 + 7, Username: "u"}
	for _, c := range []struct {
		typ  raftpb.EntryType
		data proto.Message
		want uint64
	}{
		{raftpb.EntryNormal, &pb.InternalRaftRequest{Header: header, Put: &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1000)}}, header.ID},
		{raftpb.EntryNormal, &pb.InternalRaftRequest{Header: header, AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}}, header.ID},
		{raftpb.EntryNormal, &pb.InternalRaftRequest{}, 0},
		{raftpb.EntryConfChange, &raftpb.ConfChange{Id: new(uint64(9)), NodeId: new(uint64(3))}, 9},
		{raftpb.EntryConfChangeV2, &raftpb.ConfChangeV2{Transition: raftpb.ConfChangeTransitionJointExplicit.Enum()}, 0},
	} {
		data, err := proto.Marshal(c.data)
		if err != nil {
			t.Fatal(err)
		}
		if got := ProposalID(&raftpb.Entry{Type: c.typ.Enum(), Data: data}); got != c.want {
			t.Errorf("the ID of %v is %d, want %d", c.data, got, c.want)
		}
		for n := range data {
			if got := ProposalID(&raftpb.Entry{Type: c.typ.Enum(), Data: data[:n]}); got != 0 && got != c.want {
				t.Errorf("the first %d bytes of %v have ID %d", n, c.data, got)
			}
		}
	}
}

func TestFieldNumbersAreThoseOfEtcd(t *testing.T) {
	want := map[string]protowire.Number{
		"ID":               idField,
		"header":           headerField,
		"lease_grant":      LeaseGrant,
		"lease_revoke":     LeaseRevoke,
		"lease_checkpoint": checkpointField,
		"alarm":            Alarm,
	}
	fields := new(pb.InternalRaftRequest).ProtoReflect().Descriptor().Fields()
	for name, number := range want {
		if f := fields.ByTextName(name); f == nil || f.Number() != number {
			t.Errorf("field %s is %v, want number %d", name, f, number)
		}
	}

	for i := range fields.Len() {
		f := fields.Get(i)
		if strings.HasPrefix(f.TextName(), "auth") && f.Number() < FirstAuth {
			t.Errorf("field %s has number %d, want at least %d", f.Name(), f.Number(), FirstAuth)
		}
	}
}
