//go:build e2e

package clusterbench

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func smallestLarge(t *testing.T) LargeConfig {
	testenv.Require(t, slices.Concat(testenv.Bridges(), testenv.TUN())...)
	return LargeConfig{Programs: programs(t), Keys: minLargeKeys, Burst: 2, Turns: 1}
}

func TestLargeTimesEveryRow(t *testing.T) {
	cfg := smallestLarge(t)
	got := results(t, RunLarge, cfg)
	checkCleanedUp(t, cfg.Dir)
	if len(got) != len(LargeRows()) {
		t.Fatalf("got %d results, want %d", len(got), len(LargeRows()))
	}

	for i, row := range LargeRows() {
		r := got[i]
		_, hasSmallPuts := r.Ratio[largeSmallPut]
		if r.Name != row.Name || r.Ratio[largeDuration].Median <= 0 || hasSmallPuts != (row.group == bursts) {
			t.Errorf("unexpected result of %v: %+v", row, r)
		}
	}
}

// This is the negative control of the rows' checks. The cluster loses a lease and a key of each kind,
// and then acknowledges puts without applying them.
func TestLargeRejectsWrongAnswers(t *testing.T) {
	ctx := t.Context()
	cfg := smallestLarge(t)
	s, err := openSystem(ctx, Stock, cfg.Programs, cfg.plan(LargeRow{group: manyKeys}).cluster)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()

	mustFail := func(names ...string) {
		rows, errs := selectByName(LargeRows(), names)
		if errs != nil {
			t.Fatal(errs)
		}
		for _, row := range rows {
			if _, err := cfg.turn(ctx, s, row); !errors.Is(err, errWrongWork) {
				t.Errorf("%v: turn() = %v, want errWrongWork", row, err)
			}
		}
	}

	turn := largeTurn{system: s, size: cfg}
	if err := turn.grantLeases(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := turn.atLeader().Revoke(ctx, 1); err != nil {
		t.Fatal(err)
	}
	mustFail("renew", "renew-stream", "renew-follower", "lease-ttl", "lease-list")

	for kind := range kinds {
		if _, err := turn.atLeader().Delete(ctx, objectKeys(storedKind(kind), 1)[0]); err != nil {
			t.Fatal(err)
		}
	}
	mustFail("range", "range-keys", "list", "pages", "count", "txn-gets", "compact", "defragment")
	mustFail("restart", "recover", "replace")

	for _, h := range s.site.Hosts {
		cli := h.Client()
		cli.KV = acceptingKV{KV: cli.KV}
	}
	mustFail("catch-up", "burst")
}

func TestLargeRejectsWrongValueOrOrder(t *testing.T) {
	object := func(key, valueOf string) *mvccpb.KeyValue {
		return &mvccpb.KeyValue{Key: []byte(key), Value: []byte(objectValue(valueOf))}
	}
	for name, got := range map[string][]*mvccpb.KeyValue{
		"value": {object("a", "a"), object("b", "a")},
		"order": {object("b", "b"), object("a", "a")},
	} {
		if err := checkObjects(got, []string{"a", "b"}, false); !errors.Is(err, errWrongWork) {
			t.Errorf("wrong %s: checkObjects() = %v, want errWrongWork", name, err)
		}
	}
}

func TestLargeRejectsDamagedSnapshot(t *testing.T) {
	sum := sha256.Sum256([]byte("database"))
	snapshot := append([]byte("dataBase"), sum[:]...)
	if err := checkSnapshot(bytes.NewReader(snapshot), int64(len(snapshot))); !errors.Is(err, errWrongWork) {
		t.Errorf("checkSnapshot() = %v, want errWrongWork", err)
	}
}

// repeatingStream answers the same watcher forever.
type repeatingStream struct{ pb.Watch_WatchClient }

func (repeatingStream) Recv() (*pb.WatchResponse, error) { return &pb.WatchResponse{WatchId: 1}, nil }

func TestLargeRejectsRepeatedOrUnexpectedWatchResponse(t *testing.T) {
	for watchers, expected := range map[int]bool{1: false, 2: true} {
		w := watchStreams{streams: []pb.Watch_WatchClient{repeatingStream{}}, perStream: watchers}
		if err := w.receive(func(*pb.WatchResponse) bool { return expected }); !errors.Is(err, errWrongWork) {
			t.Errorf("%d watchers: receive() = %v, want errWrongWork", watchers, err)
		}
	}
}

func TestLargeRowsHaveTheirOwnLimits(t *testing.T) {
	check := func(row string, ratio float64, turns int) error {
		ours := measure.System{Pairs: slices.Repeat([]measure.Numbers{{largeDuration: ratio}}, turns)}
		base := measure.System{Pairs: slices.Repeat([]measure.Numbers{{largeDuration: 1}}, turns)}
		r := measure.Result{Bench: "large", Name: row}
		r.Compare(LargeMetrics, &ours, &base)
		return Check(r)
	}

	for row, limit := range map[string]float64{"replace": 0.6, "restart": 0.75, "burst": 1.3, "burst-10ms": 1.1, "range": 1.1} {
		if _, errs := selectByName(LargeRows(), []string{row}); errs != nil {
			t.Error(errs)
		}
		if err := check(row, limit, minLargeTurns); err != nil {
			t.Errorf("at the limit: %v", err)
		}
		if err := check(row, limit+0.01, minLargeTurns); !errors.Is(err, ErrMissed) {
			t.Errorf("%s above its limit: Check() = %v, want ErrMissed", row, err)
		}
		if err := check(row, limit, minLargeTurns-1); !errors.Is(err, ErrMissed) {
			t.Errorf("%s with too few turns: Check() = %v, want ErrMissed", row, err)
		}
	}
}

func TestBurstMissesItsGoalIfMorePutsFailThanWithStock(t *testing.T) {
	err := Check(measure.Result{Bench: "large", Name: "burst", Ours: measure.Numbers{"failed": 1}})
	if !errors.Is(err, ErrMissed) || !strings.Contains(err.Error(), "failed is 1") {
		t.Errorf("Check() = %v, want a miss of failed", err)
	}
}

func TestLargeConfigReportsAllErrors(t *testing.T) {
	err := LargeConfig{Keys: minLargeKeys + 1, Rows: []string{"scans"}}.Validate()
	for _, want := range []string{"stock etcd: ", "10001 keys", "0 puts", "0 turns", `"scans" is unknown`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
