package replica

import (
	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/raft/v3/raftpb"
)

// These are the numbers of the fields in raft.proto.
const (
	messageEntries = 7

	entryType  = 1
	entryTerm  = 2
	entryIndex = 3
	entryData  = 4
)

// appendEntries appends what proto.Marshal returns for a raftpb.Message that has only the given entries. It takes a
// fraction of the time, which every member spends between receiving entries and acknowledging them.
func appendEntries(b []byte, entries []*raftpb.Entry) []byte {
	var buf [48]byte
	for _, e := range entries {
		head := buf[:0]
		if e.Type != nil {
			head = appendField(head, entryType, protowire.VarintType, uint64(*e.Type))
		}
		if e.Term != nil {
			head = appendField(head, entryTerm, protowire.VarintType, *e.Term)
		}
		if e.Index != nil {
			head = appendField(head, entryIndex, protowire.VarintType, *e.Index)
		}
		if e.Data != nil {
			head = appendField(head, entryData, protowire.BytesType, uint64(len(e.Data)))
		}
		unknown := e.ProtoReflect().GetUnknown()

		b = appendField(b, messageEntries, protowire.BytesType, uint64(len(head)+len(e.Data)+len(unknown)))
		b = append(b, head...)
		b = append(b, e.Data...)
		b = append(b, unknown...)
	}
	return b
}

// appendField appends the tag of a field, and its value or length.
func appendField(b []byte, field protowire.Number, typ protowire.Type, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, typ), v)
}
