package mvcc

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// These are the field numbers of mvccpb.KeyValue. They are part of the format of the database.
const (
	dvKeyField protowire.Number = iota + 1
	dvCreateRevisionField
	dvModRevisionField
	dvVersionField
	dvValueField
	dvLeaseField
)

// dvDecodeRecord is like proto.Unmarshal into an empty kv, but the key and the value may refer to encoded.
func dvDecodeRecord(encoded []byte, kv *mvccpb.KeyValue) error {
	for rest := encoded; len(rest) > 0; {
		size := dvDecodeField(rest, kv)
		if size < 0 {
			return dvDecodeUnusual(encoded, kv)
		}
		rest = rest[size:]
	}
	return nil
}

// dvDecodeField decodes the first field of b, and returns its size. That is negative if the field is malformed or
// unknown.
func dvDecodeField(b []byte, kv *mvccpb.KeyValue) int {
	number, typ, tag := protowire.ConsumeTag(b)
	if tag < 0 {
		return -1
	}

	size := -1
	switch value := b[tag:]; {
	case number == dvKeyField && typ == protowire.BytesType:
		kv.Key, size = protowire.ConsumeBytes(value)
	case number == dvValueField && typ == protowire.BytesType:
		kv.Value, size = protowire.ConsumeBytes(value)
	case typ != protowire.VarintType:
	case number == dvCreateRevisionField:
		kv.CreateRevision, size = dvConsumeInt(value)
	case number == dvModRevisionField:
		kv.ModRevision, size = dvConsumeInt(value)
	case number == dvVersionField:
		kv.Version, size = dvConsumeInt(value)
	case number == dvLeaseField:
		kv.Lease, size = dvConsumeInt(value)
	}

	if size < 0 {
		return -1
	}
	return tag + size
}

func dvConsumeInt(b []byte) (value int64, size int) {
	v, size := protowire.ConsumeVarint(b)
	return int64(v), size
}

// dvDecodeUnusual lets the library decide what a record means that is damaged, or has a field of a later version.
// It does not pass kv to the library, because every kv would then be allocated on the heap.
func dvDecodeUnusual(encoded []byte, kv *mvccpb.KeyValue) error {
	var decoded mvccpb.KeyValue
	err := proto.Unmarshal(encoded, &decoded)
	*kv = mvccpb.KeyValue{
		Key:            decoded.Key,
		CreateRevision: decoded.CreateRevision,
		ModRevision:    decoded.ModRevision,
		Version:        decoded.Version,
		Value:          decoded.Value,
		Lease:          decoded.Lease,
	}
	return err
}
