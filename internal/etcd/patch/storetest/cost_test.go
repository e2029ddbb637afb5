//go:build patched

package storetest

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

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

	// The index type is unexported, so it is found from a field of the store.
	probe, ok := reflect.TypeFor[mvcc.DVStore]().FieldByName("probe")
	if !ok {
		t.Fatal("the store has no field probe")
	}

	keyIndex := probe.Type
	if keyIndex.Name() != "keyIndex" || keyIndex.Size() > stockBytes+16 {
		t.Errorf("%v has %d bytes, want a keyIndex of at most %d", keyIndex, keyIndex.Size(), stockBytes+16)
	}
}

// open returns the checked store or etcd's own.
func open(be backend.Backend, checked bool) (kv mvcc.WatchableKV) {
	if checked {
		return mvcc.DVNew(zap.NewNop(), be, &lease.FakeLessor{}, mvcc.StoreConfig{}, nil)
	}
	asStock(func() { kv = mvcc.New(zap.NewNop(), be, &lease.FakeLessor{}, mvcc.StoreConfig{}) })
	return kv
}

// filled returns a database with the given number of keys.
func filled(b *testing.B, keys int) backend.Backend {
	be := openBackend(b.TempDir() + "/db")
	b.Cleanup(func() { be.Close() })

	kv := open(be, false)
	defer kv.Close()
	for i := range keys {
		kv.Put(keyOf(i, keys), make([]byte, valueBytes), lease.NoLease)
	}
	kv.Commit()
	return be
}

// keyOf returns the keys in an order that is unrelated to that of their names.
func keyOf(i, keys int) []byte { return fmt.Appendf(nil, "/registry/key/%08d", i*7919%keys) }

func BenchmarkOpenMillionKeys(b *testing.B) {
	be := filled(b, 1_000_000)
	for _, name := range []string{"off", "on"} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				open(be, name == "on").Close()
			}
		})
	}
}

// alternate runs an operation on etcd's store and on the checked one in turn, so that a busy machine slows
// both alike. It reports the median times, and the speed of the checked store relative to etcd's.
func alternate(b *testing.B, keys int, operation func(mvcc.KV)) {
	stores := []mvcc.KV{open(filled(b, keys), false), open(filled(b, keys), true)}
	times := make([][]time.Duration, len(stores))
	for b.Loop() {
		for i, kv := range stores {
			began := time.Now()
			operation(kv)
			times[i] = append(times[i], time.Since(began))
		}
	}

	var medians []float64
	for i, kv := range stores {
		kv.Close()
		slices.Sort(times[i])
		medians = append(medians, float64(times[i][len(times[i])/2]))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(medians[0], "ns-off")
	b.ReportMetric(medians[1], "ns-on")
	b.ReportMetric(medians[0]/medians[1], "speed")
}

// BenchmarkRangeOf10000Keys includes the encoding and decoding of the response, but not the network.
func BenchmarkRangeOf10000Keys(b *testing.B) {
	alternate(b, 10_000, func(kv mvcc.KV) {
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
	})
}

// BenchmarkPut measures only the store, which is a small part of what a put costs a member.
func BenchmarkPut(b *testing.B) {
	const keys = 10_000
	value := make([]byte, valueBytes)
	var puts int
	alternate(b, keys, func(kv mvcc.KV) {
		kv.Put(keyOf(puts/2, keys), value, lease.NoLease)
		puts++
	})
}
