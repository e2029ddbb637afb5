//go:build patched

package storetest

import (
	"fmt"
	"reflect"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

const valueBytes = 256

// The store has no other state for each key than the hash in the index.
func TestHashAddsAtMostSixteenBytesToEachKey(t *testing.T) {
	const stockBytes = 64 // one of the sizes that Go allocates, and the next is 80

	// The index type is unexported, so it is found from the type of a damaged record.
	keyIndex := reflect.TypeFor[mvcc.DVStore]()
	for _, name := range []string{"damage", "records", "key"} {
		field, ok := keyIndex.FieldByName(name)
		if !ok {
			t.Fatalf("%v has no field %s", keyIndex, name)
		}
		keyIndex = field.Type
		if keyIndex.Kind() != reflect.Struct {
			keyIndex = keyIndex.Elem()
		}
	}

	if keyIndex.Name() != "keyIndex" || keyIndex.Size() > stockBytes+16 {
		t.Errorf("%v has %d bytes, want a keyIndex of at most %d", keyIndex, keyIndex.Size(), stockBytes+16)
	}
}

// open returns the checked store or etcd's own. After the first checked store, every store of the
// process hashes its records when it opens, so BenchmarkOpenMillionKeys/off must run first.
func open(be backend.Backend, checked bool) mvcc.WatchableKV {
	if checked {
		return mvcc.DVNew(zap.NewNop(), be, &lease.FakeLessor{}, mvcc.StoreConfig{}, nil)
	}
	return mvcc.New(zap.NewNop(), be, &lease.FakeLessor{}, mvcc.StoreConfig{})
}

// onAndOff runs a benchmark without and with the check, on a database with the given number of keys.
func onAndOff(b *testing.B, keys int, run func(b *testing.B, be backend.Backend, checked bool)) {
	for _, name := range []string{"off", "on"} {
		b.Run(name, func(b *testing.B) {
			be := openBackend(b.TempDir() + "/db")
			defer be.Close()

			kv := open(be, false)
			for i := range keys {
				kv.Put(keyOf(i, keys), make([]byte, valueBytes), lease.NoLease)
			}
			kv.Commit()
			kv.Close()

			run(b, be, name == "on")
		})
	}
}

// keyOf returns the keys in an order that is unrelated to that of their names.
func keyOf(i, keys int) []byte { return fmt.Appendf(nil, "/registry/key/%08d", i*7919%keys) }

func BenchmarkOpenMillionKeys(b *testing.B) {
	onAndOff(b, 1_000_000, func(b *testing.B, be backend.Backend, checked bool) {
		for b.Loop() {
			open(be, checked).Close()
		}
	})
}

// BenchmarkRangeOf10000Keys includes the encoding and decoding of the response, but not the network.
func BenchmarkRangeOf10000Keys(b *testing.B) {
	onAndOff(b, 10_000, func(b *testing.B, be backend.Backend, checked bool) {
		kv := open(be, checked)
		defer kv.Close()

		for b.Loop() {
			txn := kv.Read(mvcc.ConcurrentReadTxMode, noTrace())
			r, err := txn.Range(b.Context(), []byte{0}, allKeys, mvcc.RangeOptions{})
			txn.End()
			if err != nil {
				b.Fatal(err)
			}

			encoded, _ := proto.Marshal(&pb.RangeResponse{Kvs: r.KVs})
			if err := proto.Unmarshal(encoded, new(pb.RangeResponse)); err != nil {
				b.Fatal(err)
			}
		}
	})
}

func BenchmarkPut(b *testing.B) {
	const keys = 10_000
	onAndOff(b, keys, func(b *testing.B, be backend.Backend, checked bool) {
		kv := open(be, checked)
		defer kv.Close()

		value := make([]byte, valueBytes)
		for i := 0; b.Loop(); i++ {
			kv.Put(keyOf(i, keys), value, lease.NoLease)
		}
	})
}
