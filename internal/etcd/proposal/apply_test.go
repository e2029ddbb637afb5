package proposal

import (
	"flag"
	"math"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3alarm"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/etcdserver/cindex"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/sweep"
)

var histories = flag.Int("histories", sweep.Size(6, 30), "number of random histories to apply to etcd's stores")

// A store is etcd's own applier on a new database, which holds the key "k".
type store struct {
	lg      *zap.Logger
	backend backend.Backend
	kv      mvcc.KV
	applier apply.UberApplier
	index   cindex.ConsistentIndexer
	broken  bool // it has panicked, and may hold locks
}

// stub stands in for the server. Every request has a waiting client, so etcd skips none of its work.
type stub struct {
	apply.RaftStatusGetter
	wait.Wait
}

func (stub) MemberID() types.ID       { return knownMember }
func (stub) Term() uint64             { return 1 }
func (stub) ForceSnapshot()           {}
func (stub) IsRegistered(uint64) bool { return true }

func newStore(t *testing.T) *store {
	lg := zap.NewNop().WithOptions(zap.WithFatalHook(zapcore.WriteThenPanic))
	cfg := backend.DefaultBackendConfig(lg)
	cfg.Path = filepath.Join(t.TempDir(), "db")
	cfg.UnsafeNoFsync = true
	cfg.MmapSize = 1 << 24
	be := backend.New(cfg)

	cluster := membership.NewCluster(lg)
	cluster.SetBackend(schema.NewMembershipBackend(lg, be))
	cluster.AddMember(&membership.Member{ID: knownMember}, membership.ApplyBoth)

	lessor := lease.NewLessor(lg, be, cluster, lease.LessorConfig{})
	kv := mvcc.New(lg, be, lessor, mvcc.StoreConfig{})
	alarms, err := v3alarm.NewAlarmStore(lg, schema.NewAlarmBackend(lg, be))
	if err != nil {
		t.Fatal(err)
	}
	tokens, err := auth.NewTokenProvider(lg, "simple", nil, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	const cheapestHash = 4
	users := auth.NewAuthStore(lg, schema.NewAuthBackend(lg, be), tokens, cheapestHash)

	s := &store{lg: lg, backend: be, kv: kv, index: cindex.NewConsistentIndex(be)}
	s.applier = apply.NewUberApplier(apply.ApplierOptions{
		Logger:          lg,
		KV:              kv,
		AlarmStore:      alarms,
		AuthStore:       users,
		Lessor:          lessor,
		Cluster:         cluster,
		RaftStatus:      stub{},
		SnapshotServer:  stub{},
		ConsistentIndex: s.index,
		Backend:         be,
		// Every request counts as slow, so that etcd also formats it for the log.
		WarningApplyDuration: time.Nanosecond,
	})
	t.Cleanup(func() {
		if !s.broken {
			lessor.Stop()
			users.Close()
			kv.Close()
			be.Close()
		}
	})

	s.apply(putEntry(1, "v"))
	return s
}

// apply applies e, and returns the value with which etcd has panicked, or nil.
func (s *store) apply(e *raftpb.Entry) (panicked any) {
	defer func() {
		panicked = recover()
		s.broken = s.broken || panicked != nil
	}()

	result, _ := apply.Apply(s.lg, e, s.applier, stub{}, membership.ApplyBoth)
	s.index.SetConsistentIndex(s.index.ConsistentIndex()+1, 1)
	if result.Physc != nil {
		<-result.Physc // The next request sees the effects of a compaction.
	}

	// The server also uses the response, and may read the entry again.
	if result.Err == nil && result.Resp != nil && !result.Resp.ProtoReflect().IsValid() {
		panic("the response is a nil pointer")
	}
	wal.MinimalEtcdVersion([]*raftpb.Entry{e})
	return nil
}

// This test shows that the refusals are needed. It is also the negative control of the next one.
func TestEtcdPanicsOnRefusedSamples(t *testing.T) {
	for _, c := range samples {
		if c.entry.GetType() != raftpb.EntryNormal {
			continue // Only a whole server applies these.
		}
		if panicked := newStore(t).apply(c.entry); (panicked != nil) != c.panics {
			t.Errorf("%s: etcd panicked with %v, want a panic: %v", c.name, panicked, c.panics)
		}
	}
}

func TestEtcdAppliesRandomRequestsThatValidatorAccepts(t *testing.T) {
	const requestsPerHistory = 300

	for seed := range uint64(*histories) {
		passed := t.Run("", func(t *testing.T) {
			s := newStore(t)
			g := generator{source: rand.New(rand.NewPCG(seed, 0))}
			for range requestsPerHistory {
				r := g.request()
				e := normal(r)
				if validator.Check(e) != nil || s.meetsListedLimit(t, r) {
					continue
				}
				if panicked := s.apply(e); panicked != nil {
					t.Fatalf("seed %d: etcd panicked with %v on the accepted request %v", seed, panicked, r)
				}
			}
		})
		if !passed {
			return
		}
	}
}

// A generator makes random requests from their protobuf descriptors, so it also covers the requests of
// later releases. It draws from few values, so that the requests refer to each other's keys and users.
type generator struct{ source }

// A source makes the decisions of a generator.
type source interface{ IntN(n int) int }

func pick[T any](g generator, values ...T) T { return values[g.IntN(len(values))] }

func (g generator) request() *pb.InternalRaftRequest {
	const maxDepth = 6

	r := new(pb.InternalRaftRequest)
	m := r.ProtoReflect()
	fields := m.Descriptor().Fields()
	g.set(m, fields.ByName("header"), maxDepth)

	// The operations on keys have the most variants.
	field := fields.Get(g.IntN(fields.Len()))
	if g.IntN(2) == 0 {
		field = fields.ByName(pick[protoreflect.Name](g, "txn", "txn", "txn", "txn", "put", "put", "compaction"))
	}
	g.set(m, field, maxDepth)
	return r
}

func (g generator) set(m protoreflect.Message, field protoreflect.FieldDescriptor, depth int) {
	if !field.IsList() {
		m.Set(field, g.value(field, m.NewField(field), depth))
		return
	}

	list := m.Mutable(field).List()
	for range g.IntN(4) {
		list.Append(g.value(field, list.NewElement(), depth))
	}
}

// value returns a value for field. empty is a new value of its type.
func (g generator) value(field protoreflect.FieldDescriptor, empty protoreflect.Value, depth int) protoreflect.Value {
	switch field.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOf(g.IntN(2) == 0)
	case protoreflect.EnumKind:
		return protoreflect.ValueOf(pick[protoreflect.EnumNumber](g, 0, 0, 1, 1, 2, 2, 3, 4, 9, -1))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOf(pick[int64](g, 0, 0, 0, 0, 1, 2, 3, 5, -1, math.MaxInt64, math.MinInt64))
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOf(pick[uint64](g, 0, 1, 2, math.MaxUint64))
	case protoreflect.StringKind:
		return protoreflect.ValueOf(pick(g, "", "root", "root", "root", "u", "3.6.0", "3.9.0"))
	case protoreflect.BytesKind:
		return protoreflect.ValueOf([]byte(pick(g, "", "\x00", "a", "k", "z")))
	case protoreflect.MessageKind:
		g.fill(empty.Message(), depth-1)
	}
	return empty
}

func (g generator) fill(m protoreflect.Message, depth int) {
	if depth == 0 {
		return
	}

	// The last field that is set wins in a union, so the first one is random.
	fields := m.Descriptor().Fields()
	first := g.IntN(max(fields.Len(), 1))
	for i := range fields.Len() {
		if g.IntN(3) > 0 {
			g.set(m, fields.Get((first+i)%fields.Len()), depth)
		}
	}
}
