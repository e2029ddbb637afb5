package replica

import (
	"bytes"
	"math"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"
)

func TestEntriesAreEncodedAsProtocolBuffers(t *testing.T) {
	extended := &raftpb.Entry{Data: []byte("a")}
	extended.ProtoReflect().SetUnknown([]byte{15 << 3, 1})
	entries := []*raftpb.Entry{
		{},
		{Type: raftpb.EntryNormal.Enum(), Term: new(uint64), Index: new(uint64), Data: []byte{}},
		{Type: raftpb.EntryType(-1).Enum(), Term: new(uint64(math.MaxUint64)), Index: new(uint64(1 << 40))},
		{Type: raftpb.EntryConfChangeV2.Enum(), Data: bytes.Repeat([]byte("b"), 1<<16)},
		extended,
	}

	want, err := proto.Marshal(&raftpb.Message{Entries: entries})
	must(t, err)
	if got := appendEntries(nil, entries); !bytes.Equal(got, want) {
		t.Errorf("appendEntries returned %d bytes that differ from the %d of proto.Marshal", len(got), len(want))
	}

	if n := extended.ProtoReflect().Descriptor().Fields().Len(); n != entryData {
		t.Errorf("a raftpb.Entry has %d fields, but appendEntries writes %d: add the others", n, entryData)
	}
}
