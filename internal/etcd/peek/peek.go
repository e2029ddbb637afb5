package peek

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
)

// These are field numbers in etcd's InternalRaftRequest. They are part of the format of its WAL.
const (
	LeaseGrant  protowire.Number = 8
	LeaseRevoke protowire.Number = 9
	Alarm       protowire.Number = 10
	FirstAuth   protowire.Number = 1000 // The requests about users and roles begin here.

	checkpointField protowire.Number = 11
	headerField     protowire.Number = 100
	idField         protowire.Number = 1 // also in RequestHeader and ConfChange
)

// ProposalID returns the ID under which etcd waits for an entry, or 0 if it has none.
func ProposalID(e *raftpb.Entry) uint64 {
	data := e.GetData()
	switch e.GetType() {
	case raftpb.EntryNormal:
		data, _ = protowire.ConsumeBytes(findField(data, headerField, protowire.BytesType))
	case raftpb.EntryConfChange:
		// A member change has no header, and holds the ID itself.
	default:
		return 0
	}

	id, _ := protowire.ConsumeVarint(findField(data, idField, protowire.VarintType))
	return id
}

// findField returns the suffix of the protobuf message b that starts at the value of the given
// field, or nil if the field is absent.
func findField(b []byte, number protowire.Number, typ protowire.Type) []byte {
	for len(b) > 0 {
		n, t, tag := protowire.ConsumeTag(b)
		if tag < 0 {
			return nil
		}
		if n == number && t == typ {
			return b[tag:]
		}

		value := protowire.ConsumeFieldValue(n, t, b[tag:])
		if value < 0 {
			return nil
		}
		b = b[tag+value:]
	}
	return nil
}

// RequestField returns the number of the field that holds the request in an InternalRaftRequest, or 0
// if there is none.
func RequestField(data []byte) protowire.Number {
	for len(data) > 0 {
		field, _, size := protowire.ConsumeField(data)
		if size < 0 {
			break
		}
		if field != idField && field != headerField {
			return field
		}
		data = data[size:]
	}
	return 0
}

// ShortensLease reports whether data is a checkpoint that records the remaining time of a lease. The
// checkpoint with which a renewal clears that record is valid under any leader.
func ShortensLease(data []byte) bool {
	field := findField(data, checkpointField, protowire.BytesType)
	if field == nil {
		return false
	}

	var request pb.LeaseCheckpointRequest
	encoded, _ := protowire.ConsumeBytes(field)
	if proto.Unmarshal(encoded, &request) != nil {
		return false
	}
	return slices.ContainsFunc(request.GetCheckpoints(), func(c *pb.LeaseCheckpoint) bool {
		return c.GetRemaining_TTL() > 0
	})
}
