//go:build patched

package storetest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// attachments is a lessor that only remembers the lease of each key.
type attachments struct {
	lease.FakeLessor
	leases map[string]lease.LeaseID
}

func (a *attachments) GetLease(item lease.LeaseItem) lease.LeaseID { return a.leases[item.Key] }

func (a *attachments) Attach(id lease.LeaseID, items []lease.LeaseItem) error {
	for _, item := range items {
		a.leases[item.Key] = id
	}
	return nil
}

func (a *attachments) Detach(_ lease.LeaseID, items []lease.LeaseItem) error {
	for _, item := range items {
		delete(a.leases, item.Key)
	}
	return nil
}

// A kind says which code a store runs.
type kind string

const (
	stock     kind = "stock"
	checked   kind = "checked"
	unchecked kind = "unchecked"
)

// A subject is one of the stores of a comparison.
type subject struct {
	mvcc.WatchableKV
	kind    kind
	path    string
	backend backend.Backend
	lessor  attachments
	checked *mvcc.DVStore // nil for the other kinds
	scans   *scanSpy      // the same as backend
}

func (s *subject) Restoring()               {}
func (s *subject) Restored(backend.Backend) {}
func (s *subject) ComparedDamage()          {}

func (s *subject) open() {
	s.scans = &scanSpy{Backend: openBackend(s.path)}
	s.backend = s.scans
	s.lessor.leases = map[string]lease.LeaseID{}

	// etcd would exit if its index had a record that the database lacks.
	lg := zap.NewNop().WithOptions(zap.WithFatalHook(zapcore.WriteThenPanic))

	// Each step of a compaction but the last is followed by a pause.
	cfg := mvcc.StoreConfig{CompactionBatchLimit: 1 << 20}
	switch s.kind {
	case stock:
		asStock(func() { s.WatchableKV = mvcc.New(lg, s.backend, &s.lessor, cfg) })
	case checked:
		s.checked = mvcc.DVNew(lg, s.backend, &s.lessor, cfg, s)
		s.WatchableKV = s.checked
	case unchecked:
		s.WatchableKV = mvcc.DVNewUnchecked(lg, s.backend, &s.lessor, cfg)
	}
}

func (s *subject) close() {
	s.Close()
	s.backend.Close()
}

// restore has the store rebuild its index, as after a snapshot.
func (s *subject) restore() (err error) {
	s.Commit()
	clear(s.lessor.leases)
	if s.kind == stock {
		asStock(func() { err = s.Restore(s.backend) })
		return err
	}
	return s.Restore(s.backend)
}

// compact waits for the compaction, even if it is one that the store has resumed.
func (s *subject) compact(revision int64) error {
	done, err := s.Compact(noTrace(), revision)
	if done != nil {
		<-done
	}
	return err
}

// A comparison makes the same random requests of etcd's store, which is the first, and of the patched ones.
type comparison struct {
	t        *testing.T
	random   *rand.Rand
	keys     int
	subjects []*subject
}

func newComparison(t *testing.T, seed uint64, keys int, kinds ...kind) *comparison {
	c := &comparison{t: t, random: rand.New(rand.NewPCG(seed, 0)), keys: keys}
	for _, k := range append([]kind{stock}, kinds...) {
		s := &subject{kind: k, path: filepath.Join(t.TempDir(), "db")}
		s.open()
		t.Cleanup(s.close)
		c.subjects = append(c.subjects, s)
	}
	return c
}

// all calls request for each store with the same random numbers, and compares the results.
func (c *comparison) all(what string, request func(*subject, *rand.Rand) []string) {
	c.t.Helper()
	seed := c.random.Uint64()

	var want []string
	for _, s := range c.subjects {
		got := append(request(s, rand.New(rand.NewPCG(seed, 0))), "nothing more")
		if s.kind == stock {
			want = got
		}
		for i := range min(len(got), len(want)) {
			if got[i] != want[i] {
				c.t.Fatalf("%s: the %s store differs from etcd's: got %s, want %s", what, s.kind, got[i], want[i])
			}
		}
	}
}

// key returns keys of several lengths, many of which are prefixes of others.
func (c *comparison) key(random *rand.Rand) []byte {
	n := random.IntN(c.keys)
	return fmt.Appendf(nil, "%x%s", n/3, strings.Repeat("\x00", n%3))
}

// read describes the result of a random range. Its end may precede its beginning, and its revision may be compacted
// or in the future.
func (c *comparison) read(txn mvcc.TxnRead, random *rand.Rand) []string {
	key := c.key(random)
	end := [][]byte{nil, allKeys, key, c.key(random), c.key(random)}[random.IntN(5)]
	options := mvcc.RangeOptions{
		Limit:          random.Int64N(2) * random.Int64N(8),
		CountOnly:      random.IntN(5) == 0,
		FastKeysOnly:   random.IntN(5) == 0,
		WithTotalCount: random.IntN(2) == 0,
	}
	if first := max(txn.FirstRev(), 1); random.IntN(3) > 0 {
		options.Rev = first - 1 + random.Int64N(txn.Rev()-first+3)
	}
	return c.describeRange(txn, key, end, options)
}

func (c *comparison) describeRange(txn mvcc.TxnRead, key, end []byte, options mvcc.RangeOptions) []string {
	r, err := txn.Range(c.t.Context(), key, end, options)
	lines := []string{fmt.Sprintf("%d keys in [%q, %q) with %+v at %d, error %v", r.Count, key, end, options, r.Rev, err)}
	for _, kv := range r.KVs {
		lines = append(lines, fmt.Sprintf("%q=%q %d", kv.Key, kv.Value, []int64{kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease}))
	}
	return lines
}

// write makes a transaction, which may read its own changes and change a key several times.
func (c *comparison) write(operations int) {
	c.all("write", func(s *subject, random *rand.Rand) (lines []string) {
		txn := s.Write(noTrace())
		defer txn.End()

		for i := range operations {
			// Ranges are slow in a large store, so a long transaction has them only at its beginning.
			switch n := random.IntN(20); {
			case n == 0 && i < 10:
				lines = append(lines, fmt.Sprint(txn.DeleteRange(c.key(random), c.key(random))))
			case n < 3 && i < 10:
				lines = append(lines, c.read(txn, random)...)
			case n < 8:
				lines = append(lines, fmt.Sprint(txn.DeleteRange(c.key(random), nil)))
			default:
				id := []lease.LeaseID{lease.NoLease, lease.NoLease, 1, 2, -1}[random.IntN(5)]
				txn.Put(c.key(random), []byte(strings.Repeat("v", random.IntN(3))), id)
			}
		}
		return lines
	})
}

func (c *comparison) compact() {
	c.all("compact", func(s *subject, random *rand.Rand) []string {
		return []string{fmt.Sprint(s.compact(s.Rev() - random.Int64N(2)*random.Int64N(min(s.Rev(), 20))))}
	})
}

// rebuild has each store rebuild its index, and compares what that sets.
func (c *comparison) rebuild(what string, rebuild func(*subject) error) {
	c.all(what, func(s *subject, _ *rand.Rand) []string {
		var digest uint64
		if s.checked != nil {
			digest = s.checked.Digest()
		}

		err := rebuild(s)
		if s.checked != nil && s.checked.Digest() != digest {
			c.t.Fatalf("%s: the digest has changed", what)
		}

		keys := c.gauge("etcd_debugging_mvcc_keys_total")
		lines := []string{fmt.Sprintf("revision %d, %v keys, error %v", s.Rev(), keys, err)}
		for _, key := range slices.Sorted(maps.Keys(s.lessor.leases)) {
			lines = append(lines, fmt.Sprintf("lease %d for %q", s.lessor.leases[key], key))
		}
		return lines
	})
	c.readAll()
}

func (c *comparison) restart() {
	c.rebuild("restart", func(s *subject) error {
		s.close()
		s.open()
		return nil
	})
}

// restartDuringCompaction restarts the stores after they have recorded a compaction, but before it has begun.
func (c *comparison) restartDuringCompaction() {
	// etcd's own compaction would lose a key that the revision has recreated.
	for _, s := range c.subjects {
		s.Put([]byte("last"), nil, lease.NoLease)
	}

	c.rebuild("restart during a compaction", func(s *subject) error {
		mvcc.SetScheduledCompact(s.backend.BatchTx(), s.Rev())
		s.close()
		s.open()
		return s.compact(s.Rev())
	})
}

func (c *comparison) gauge(name string) float64 {
	families, err := prometheus.DefaultGatherer.Gather()
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	c.t.Fatalf("found no metric %s; error: %v", name, err)
	return 0
}

// readAll compares all keys at the first, the last and a random revision. A range of only keys shows the versions
// and the revisions of creation that the index holds, and etcd's hash shows what a compaction would keep.
func (c *comparison) readAll() {
	c.all("read all keys", func(s *subject, random *rand.Rand) (lines []string) {
		first := max(s.FirstRev(), 1)
		revisions := []int64{first, first + random.Int64N(s.Rev()-first+1), s.Rev()}
		for _, revision := range revisions {
			hash, _, err := s.HashStorage().HashByRev(revision)
			lines = append(lines, fmt.Sprintf("hash %+v, error %v", hash, err))
		}

		txn := s.Read(mvcc.ConcurrentReadTxMode, noTrace())
		defer txn.End()
		for _, revision := range revisions {
			for _, keysOnly := range []bool{false, true} {
				options := mvcc.RangeOptions{Rev: revision, FastKeysOnly: keysOnly}
				lines = append(lines, c.describeRange(txn, nil, allKeys, options)...)
			}
		}

		if s.checked != nil && s.checked.Damaged() {
			lines = append(lines, "a damaged record")
		}
		return lines
	})
}

func (c *comparison) readSome() {
	c.all("read", func(s *subject, random *rand.Rand) []string {
		txn := s.Read(mvcc.ConcurrentReadTxMode, noTrace())
		defer txn.End()
		return c.read(txn, random)
	})
}

func (c *comparison) step() {
	switch n := c.random.IntN(100); {
	case n < 4:
		c.compact()
	case n < 7:
		c.restart()
	case n < 9:
		c.rebuild("restore", (*subject).restore)
	case n < 10:
		c.restartDuringCompaction()
	case n < 50:
		c.write(1 + c.random.IntN(6))
	default:
		c.readSome()
	}
}

func TestRandomRequestsGiveTheResultsOfEtcdsStore(t *testing.T) {
	for seed := range sweep.Size[uint64](6, 300) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := newComparison(t, seed, []int{3, 30, 300}[seed%3], checked, unchecked)
			c.restart()
			for range 500 {
				c.step()
			}
			c.readAll()
		})
	}
}

// The history has so many records that a rebuild reuses a batch, and most keys have some in each batch.
func TestLongHistoryGivesTheResultsOfEtcdsStore(t *testing.T) {
	for seed := range sweep.Size[uint64](1, 10) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := newComparison(t, seed, 10_000, checked)
			for range 50 {
				c.write(4800)
			}
			c.restart()
			for range 20 {
				c.readSome()
			}

			c.compact()
			c.rebuild("restore", (*subject).restore)
		})
	}
}

// The records are such as damage or a later version of etcd could leave.
func TestUnusualRecordsAreIndexedAsByEtcd(t *testing.T) {
	usual, err := proto.Marshal(&mvccpb.KeyValue{Key: []byte("key"), CreateRevision: 2, ModRevision: 2, Version: 1})
	if err != nil {
		t.Fatal(err)
	}

	for name, record := range map[string]string{
		"no field":              "",
		"an unknown field":      string(usual) + "\x38\x01\x30\x07",
		"a repeated key":        string(usual) + "\x0a\x05other",
		"a key that is numeric": string(usual) + "\x08\x01\x20\x09",
		"a lease in bytes":      string(usual) + "\x32\x02\x20\x09",
		"a padded number":       string(usual) + "\x20\x85\x80\x00",
	} {
		t.Run(name, func(t *testing.T) {
			c := newComparison(t, 0, 1, checked)
			for _, s := range c.subjects {
				tx := s.backend.BatchTx()
				tx.LockOutsideApply()
				tx.UnsafeSeqPut(schema.Key, mvcc.RevToBytes(mvcc.Revision{Main: 2}, mvcc.NewRevBytes()), []byte(record))
				tx.Unlock()
				s.close()
				s.open()
			}
			c.restart()
		})
	}
}
