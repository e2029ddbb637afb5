package peek

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// minLargeField is the size from which a field costs more to copy than to leave out.
	minLargeField = 4 << 10
	// maxValueDepth bounds the nested messages that are searched for values. It suffices for three
	// levels of transactions.
	maxValueDepth = 8
)

// WithoutLargeValues returns an InternalRaftRequest in which the large values of puts are empty. Otherwise
// the result decodes to the same request as data, or fails to decode with the same error. It may be data
// itself, which is never modified.
func WithoutLargeValues(data []byte) []byte {
	if len(data) < minLargeField {
		return data
	}
	return withoutValues(data, (*pb.InternalRaftRequest)(nil).ProtoReflect().Descriptor(), maxValueDepth)
}

// withoutValues implements WithoutLargeValues for a message b of the given type. It keeps the rest of b from
// the first malformed field on.
func withoutValues(b []byte, message protoreflect.MessageDescriptor, depth int) []byte {
	var out []byte // replaces b[:replaced]
	replaced := 0

	for end := 0; depth > 0 && len(b)-end >= minLargeField; {
		start := end
		number, typ, size := protowire.ConsumeField(b[start:])
		if size < 0 {
			break
		}
		end += size

		field := message.Fields().ByNumber(number)
		if field == nil || typ != protowire.BytesType || size < minLargeField {
			continue
		}
		_, _, tag := protowire.ConsumeTag(b[start:])
		content, _ := protowire.ConsumeBytes(b[start+tag:])

		shortened := content
		if field.FullName() == "etcdserverpb.PutRequest.value" {
			shortened = nil
		} else if field.Message() != nil {
			shortened = withoutValues(content, field.Message(), depth-1)
		}
		if len(shortened) < len(content) {
			out = append(out, b[replaced:start+tag]...)
			out = protowire.AppendBytes(out, shortened)
			replaced = end
		}
	}

	if replaced == 0 {
		return b
	}
	return append(out, b[replaced:]...)
}
