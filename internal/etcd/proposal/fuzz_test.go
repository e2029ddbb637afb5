package proposal

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

// maxFuzzedRequests bounds the length of a history.
const maxFuzzedRequests = 100

func FuzzAcceptedRequestsPanicNoStore(f *testing.F) {
	for seed := range byte(8) {
		f.Add(randomChoices(seed))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		if err := applyHistory(t, input, CheckRequest); err != nil {
			t.Fatal(err)
		}
	})
}

// The planted bug is a check that judges each operation of a transaction only by itself.
func TestFuzzTargetFindsPanicIfConflictsAreAccepted(t *testing.T) {
	faulty := func(r *pb.InternalRaftRequest) error {
		if r.Txn != nil {
			return new(survey).add(r.Txn, 1)
		}
		return CheckRequest(r)
	}

	for seed := range byte(100) {
		if applyHistory(t, randomChoices(seed), faulty) == nil {
			continue
		}
		if err := applyHistory(t, randomChoices(seed), CheckRequest); err != nil {
			t.Fatalf("seed %d fails without the planted bug too: %v", seed, err)
		}
		return
	}
	t.Error("no history made the store panic")
}

// choices is a source whose decisions are the fuzzer's input, followed by zeros.
type choices []byte

func randomChoices(seed byte) []byte {
	input := make([]byte, 4096)
	rand.NewChaCha8([32]byte{seed}).Read(input)
	return input
}

func (c *choices) IntN(n int) int {
	if len(*c) == 0 {
		return 0
	}
	choice := int((*c)[0])
	*c = (*c)[1:]
	return choice % n
}

// applyHistory makes requests from input, and applies those that check accepts to a new store. It then
// reads all keys before and after it rebuilds the index, as a restart would.
func applyHistory(t *testing.T, input choices, check func(*pb.InternalRaftRequest) error) error {
	s := newStore(t)
	g := generator{source: &input}

	for i := 0; i < maxFuzzedRequests && len(input) > 0; i++ {
		r := g.request()
		if !isFromClient(r) || check(r) != nil || s.meetsListedLimit(t, r) {
			continue
		}
		if panicked := s.apply(normal(r)); panicked != nil {
			return fmt.Errorf("etcd panicked with %v on the accepted request %v", panicked, r)
		}
	}

	s.readAll(t)
	s.kv.Commit()
	if err := s.kv.Restore(s.backend); err != nil {
		t.Fatal(err)
	}
	s.readAll(t)
	return nil
}

func isFromClient(r *pb.InternalRaftRequest) bool {
	aboutVersions := r.ClusterVersionSet != nil || r.DowngradeInfoSet != nil || r.DowngradeVersionTest != nil
	return hasOperation(r) && !aboutVersions && r.ClusterMemberAttrSet == nil
}

func (s *store) readAll(t *testing.T) {
	if _, err := s.kv.Range(t.Context(), nil, []byte{}, mvcc.RangeOptions{}); err != nil {
		t.Fatal(err)
	}
}

// meetsListedLimit reports whether r is one of the two harmful requests that SECURITY.md lists as accepted.
func (s *store) meetsListedLimit(t *testing.T, r *pb.InternalRaftRequest) bool {
	if r.Alarm.GetAction() == pb.AlarmRequest_DEACTIVATE {
		return !isDefined(r.Alarm.Alarm, pb.AlarmType_name)
	}
	return r.Compaction != nil && s.recreatedKeyAt(t, r.Compaction.Revision)
}

// recreatedKeyAt reports whether a key was deleted and created again in the given revision. A compaction
// at that revision loses the key (etcd issue 22376).
func (s *store) recreatedKeyAt(t *testing.T, revision int64) bool {
	begin := mvcc.RevToBytes(mvcc.Revision{Main: revision}, mvcc.NewRevBytes())
	end := mvcc.RevToBytes(mvcc.Revision{Main: revision + 1}, mvcc.NewRevBytes())

	tx := s.backend.ReadTx()
	tx.RLock()
	defer tx.RUnlock()
	_, records := tx.UnsafeRange(schema.Key, begin, end, 0)

	deleted := make(map[string]bool)
	for _, record := range records {
		var kv mvccpb.KeyValue
		if err := proto.Unmarshal(record, &kv); err != nil {
			t.Fatal(err)
		}
		if deleted[string(kv.Key)] {
			return true
		}
		deleted[string(kv.Key)] = kv.Version == 0
	}
	return false
}
