package decode

import (
	"bytes"
	"encoding/binary"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// A method pairs a way to read with an independent decoder, whose size is negative for malformed input.
type method struct {
	name string
	read func(*Reader) uint64
	want func([]byte) (value uint64, size int)
}

var methods = []method{{
	name: "Uvarint",
	read: (*Reader).Uvarint,
	want: protowire.ConsumeVarint,
}, {
	name: "CanonicalUvarint",
	read: (*Reader).CanonicalUvarint,
	want: func(b []byte) (uint64, int) {
		v, size := protowire.ConsumeVarint(b)
		if size != protowire.SizeVarint(v) {
			return 0, -1
		}
		return v, size
	},
}, {
	name: "AtMost",
	read: func(r *Reader) uint64 { return r.AtMost(r.Uvarint(), 1) },
	want: func(b []byte) (uint64, int) {
		v, size := protowire.ConsumeVarint(b)
		if v > 1 {
			return 0, -1
		}
		return v, size
	},
}, {
	name: "Uint32",
	read: func(r *Reader) uint64 { return uint64(r.Uint32()) },
	want: func(b []byte) (uint64, int) {
		v, size := protowire.ConsumeFixed32(b)
		return uint64(v), size
	},
}, {
	name: "Uint64",
	read: (*Reader).Uint64,
	want: protowire.ConsumeFixed64,
}, {
	name: "Fixed",
	read: func(r *Reader) (v uint64) {
		r.Fixed(&v)
		return v
	},
	want: protowire.ConsumeFixed64,
}, {
	name: "the capacity of Bytes",
	read: func(r *Reader) uint64 { return uint64(cap(r.Bytes(r.Uvarint()))) },
	want: func(b []byte) (uint64, int) {
		v, size := protowire.ConsumeBytes(b)
		return uint64(len(v)), size
	},
}}

func FuzzReaderAgreesWithProtowire(f *testing.F) {
	for i := range byte(len(methods)) {
		calls := []byte{i, i, 0}
		f.Add(calls, []byte{0x81, 0, 1})
		f.Add(calls, []byte{1, 2, 3, 4, 5, 6, 7, 8, 9})
		f.Add(calls, binary.AppendUvarint(nil, 1<<63))
		f.Add(calls, bytes.Repeat([]byte{0xff}, 11))
	}

	f.Fuzz(func(t *testing.T, calls, input []byte) {
		r := NewReader(input)
		for _, call := range calls {
			m := methods[int(call)%len(methods)]
			want, size := m.want(input)
			if got := m.read(&r); got != want {
				t.Fatalf("%s of %x = %d, want %d", m.name, input, got, want)
			}

			failed := size < 0
			done := size == len(input)
			if failed {
				size = len(input)
			}
			input = input[size:]
			if r.Failed() != failed || r.Done() != done || !bytes.Equal(r.Rest(), input) {
				t.Fatalf("after %s, the reader is %+v, want the rest %v and failed = %v", m.name, r, input, failed)
			}
		}
	})
}
