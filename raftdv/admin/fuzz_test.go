package admin

import (
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// No response of a member makes a client panic.
func FuzzResponses(f *testing.F) {
	var state raftdv.State
	fill(reflect.ValueOf(&state).Elem(), new(int))
	var event raftdv.Event
	fill(reflect.ValueOf(&event).Elem(), new(int))
	for _, m := range []proto.Message{StateToProto(&state), EventToProto(&event)} {
		seed, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(seed)
	}

	f.Fuzz(func(_ *testing.T, b []byte) {
		if m := new(adminpb.MemberStatus); proto.Unmarshal(b, m) == nil {
			StateFromProto(m)
		}
		if m := new(adminpb.Event); proto.Unmarshal(b, m) == nil {
			EventFromProto(m)
		}
	})
}
