package failover

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/ledger"
	"github.com/raftdv/dv/integration/measure"
	"github.com/raftdv/dv/internal/testenv"
)

// shortDeadline keeps a request that hangs from making a trial longer than its fault lasts anyway.
const shortDeadline = minFaultDuration

// needsOf is what this machine must have for a fault.
func needsOf(fault string) []testenv.Requirement {
	switch fault {
	case Cut:
		return testenv.Bridges()
	case Stall:
		return testenv.Disks()
	}
	return nil
}

// results runs a bench.
func results[C any](t *testing.T, run func(context.Context, C, func(measure.Result)) error, cfg C) (got []measure.Result) {
	t.Helper()
	if err := run(t.Context(), cfg, func(r measure.Result) { got = append(got, r) }); err != nil {
		t.Fatal(err)
	}
	return got
}

// result runs a bench that makes one comparison, for which the machine needs to have something.
func result[C any](t *testing.T, p Programs, run func(context.Context, C, func(measure.Result)) error, cfg C, all ...testenv.Requirement) measure.Result {
	t.Helper()
	got := results(t, run, cfg)
	checkCleanedUp(t, p.Dir)
	if len(got) != 1 {
		t.Fatalf("%+v", got)
	}
	if got[0].Skipped != "" {
		testenv.SkipOrFail(t, got[0].Skipped, all...)
	}
	return got[0]
}

func itoa(n int) string { return strconv.Itoa(n) }

func programs(t *testing.T) Programs {
	t.Helper()
	testenv.SkipIfShort(t, "starts clusters of processes")
	p := Programs{Dir: t.TempDir(), Progress: t.Logf}
	var err error
	if p.Stock, err = cluster.Build(t.Context(), cluster.Etcd); err != nil {
		t.Fatal(err)
	}
	if p.DV, err = cluster.Build(t.Context(), cluster.EtcdDV); err != nil {
		t.Fatal(err)
	}
	return p
}

// checkCleanedUp fails if a run left something behind.
func checkCleanedUp(t *testing.T, dir string) {
	t.Helper()
	if left, _ := filepath.Glob(filepath.Join(dir, "*")); left != nil {
		t.Errorf("left behind: %v", left)
	}
	mounts, err := os.ReadFile("/proc/mounts")
	if err != nil || strings.Contains(string(mounts), dir) {
		t.Errorf("still mounted below %s, %v", dir, err)
	}
}

// A fault on real processes: it must cost a term, and nothing may be lost. The other faults take
// longer.
func TestRunMeasuresFailoverAfterKill(t *testing.T) { runFault(t, programs(t), Kill, false) }

func TestRunMeasuresConcurrentClusters(t *testing.T) { runFault(t, programs(t), Kill, true) }

func runFault(t *testing.T, p Programs, fault string, together bool) {
	p.Dir, p.Progress = t.TempDir(), t.Logf
	cfg := DefaultConfig()
	cfg.Programs, cfg.Faults, cfg.Members, cfg.Trials, cfg.Together = p, []string{fault}, []int{3}, 2, together
	cfg.Deadline = shortDeadline
	r := result(t, p, Run, cfg, needsOf(fault)...)
	for name, n := range map[string]measure.Numbers{Stock: r.Base, DV: r.Ours} {
		if !(0 < n["min_ms"] && n["min_ms"] <= n["p50_ms"] && n["p50_ms"] <= n["max_ms"] && n["max_ms"] <= measure.Millis(cfg.Bound)) || n["writes"] == 0 {
			t.Errorf("%s: %+v", name, n)
		}
		if n["not_within"] == 0 && (n["terms_mean"] < 1 || n["changes_mean"] < 1) {
			t.Errorf("%s wrote again without another leader: %+v", name, n)
		}
	}
	// Stock etcd waits for its election timeout: numbers that went to the wrong system would show.
	if fault == Kill && r.Ours["min_ms"] >= r.Base["min_ms"] {
		t.Errorf("%+v against %+v", r.Ours, r.Base)
	}
	// The negative control: the clients of stock etcd wait for its election at least. Their writes
	// usually fail too, but not those that the leader had already replicated.
	if fault == Kill && (r.Base["slowest_p50_ms"] < electionMs/2 || r.Base["requests"] <= r.Base["failed"]) {
		t.Errorf("the sequential clients of stock etcd noticed nothing: %+v", r.Base)
	}
	if fault == Kill && (r.Ours["failed"] != 0 || r.Ours["requests"] == 0) {
		t.Errorf("%v of %v requests to etcd-dv failed", r.Ours["failed"], r.Ours["requests"])
	}
	if r.Pairs != 2 || r.Fabrics == "" || r.Ratio["p50_ms"].Median <= 0 {
		t.Errorf("%+v", r)
	}
}

// Ctrl-C in the middle of a fault leaves nothing: not even a frozen disk or a
// member in a namespace.
func TestCloseDuringFaultCleansUp(t *testing.T) {
	p := programs(t)
	for _, fault := range []string{Cut, Stall} {
		t.Run(fault, func(t *testing.T) {
			l, err := newEnvironment(t.Context(), fault, t.TempDir(), 3, 0)
			if errors.Is(err, ErrUnavailable) {
				testenv.SkipOrFail(t, err.Error(), needsOf(fault)...)
			}
			if err != nil {
				t.Fatal(err)
			}
			p.Dir = t.TempDir()
			s, err := openSystem(t.Context(), Stock, p, 3, l)
			if err != nil {
				t.Fatal(err)
			}
			var pids []int
			for _, m := range s.cluster.Members() {
				pids = append(pids, m.Pid())
			}
			i := slices.Index(s.cluster.Members(), s.view.leader)
			if err := l.inject(i, s.view.leader); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if _, err := s.settle(ctx); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("settled without its leader: %v", err)
			}
			if err := s.close(); err != nil {
				t.Error(err)
			}
			for _, pid := range pids {
				if _, err := os.Stat(filepath.Join("/proc", itoa(pid))); err == nil {
					t.Errorf("member %d lives on", pid)
				}
			}
			checkCleanedUp(t, p.Dir)
		})
	}
}

// The control of the read-back: a write that somebody deletes is found missing.
func TestVerifyDetectsLostWrite(t *testing.T) {
	p := programs(t)
	s, err := openSystem(t.Context(), Stock, p, 3, signals{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	cli, key := s.clients[s.view.leader], newKey()
	if _, ok := put(t.Context(), cli, 5*time.Second, s.ledger, key, 1); !ok {
		t.Fatal("no write")
	}
	if err := s.verify(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := cli.Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	if err := s.verify(t.Context()); !errors.Is(err, ledger.ErrLost) {
		t.Errorf("a lost write is not seen: %v", err)
	}
}

// TestKillLeaderFailsWithoutQuorum: with no majority left there must be an error, not a time.
func TestKillLeaderFailsWithoutQuorum(t *testing.T) {
	p := programs(t)
	c, err := cluster.New(t.Context(), cluster.Config{Binary: p.Stock, Size: 2, Dir: p.Dir})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	if r, err := KillLeader(ctx, c, ledger.New(Prefix), DefaultDeadline, func(*cluster.Member) {}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("recovered after %v, %v", r.FirstWrite, err)
	}
}
