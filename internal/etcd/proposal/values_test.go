package proposal

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
)

func putOpWithValue(size int) *pb.RequestOp {
	put := &pb.PutRequest{Key: []byte("key"), Value: make([]byte, size)}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func TestValidatorDoesNotCopyLargeValues(t *testing.T) {
	const size = 1 << 20
	for name, e := range map[string]*raftpb.Entry{
		"put":         putEntry(7, string(make([]byte, size))),
		"transaction": txn(putOpWithValue(size)),
		"nested":      txn(unreachable(putOpWithValue(size))),
	} {
		// The first check also initializes the types of the request.
		if err := validator.Check(e); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_ = validator.Check(e)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size/2 {
			t.Errorf("%s: the check of a value of %d bytes has allocated %d bytes", name, size, allocated)
		}
	}
}

// The fuzzer can hardly grow a nested field, so the target enlarges the fields of the request before it
// damages the encoding. Each three bytes of damage are a position and the byte to write there.
func FuzzLargeValuesDoNotChangeDecision(f *testing.F) {
	for seed, c := range samples {
		if len(c.entry.GetData()) < 1<<10 {
			f.Add(c.entry.GetData(), uint64(seed), []byte{})
			f.Add(c.entry.GetData(), uint64(seed), []byte{byte(seed), 0, byte(seed)})
		}
	}
	f.Add(txn(putOpWithValue(1), unreachable(putOpWithValue(1), keepValueOp("a"))).Data, uint64(0), []byte{})

	f.Fuzz(func(t *testing.T, data []byte, seed uint64, damage []byte) {
		data = withLargeFields(data, rand.New(rand.NewPCG(seed, 0)))

		// Only the bytes outside the padding can matter.
		var positions []int
		for i, b := range data {
			if b != padding {
				positions = append(positions, i)
			}
		}
		for change := range slices.Chunk(damage, 3) {
			if len(change) == 3 && len(positions) > 0 {
				n := int(change[0]) | int(change[1])<<8
				data[positions[n%len(positions)]] = change[2]
			}
		}

		original := slices.Clone(data)
		got := validator.Check(&raftpb.Entry{Data: data})
		want := validator.checkRequest(original)
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("the result is %v, but %v if the whole request is decoded", got, want)
		}
		if !bytes.Equal(data, original) {
			t.Error("the entry was modified")
		}
	})
}

const padding = 'x'

// withLargeFields returns a copy of a request in which most puts have a large value, and some other
// fields of bytes are large too.
func withLargeFields(data []byte, random *rand.Rand) []byte {
	var r pb.InternalRaftRequest
	if proto.Unmarshal(data, &r) != nil {
		return slices.Clone(data)
	}

	large := bytes.Repeat([]byte{padding}, 5<<10)
	_ = protorange.Options{Stable: true}.Range(r.ProtoReflect(), func(path protopath.Values) error {
		m, ok := path.Index(-1).Value.Interface().(protoreflect.Message)
		if !ok {
			return nil
		}

		fields := m.Descriptor().Fields()
		for i := range fields.Len() {
			field := fields.Get(i)
			isChosen := random.IntN(8) == 0
			if field.Name() == "value" {
				isChosen = !isChosen
			}
			if isChosen && field.Kind() == protoreflect.BytesKind && !field.IsList() {
				m.Set(field, protoreflect.ValueOfBytes(slices.Concat(m.Get(field).Bytes(), large)))
			}
		}
		return nil
	}, nil)
	return encode(&r)
}
