//go:build e2e

package clusterbench

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/storm/presets"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// shortDeadline is the request timeout that tests use. A fault is not repaired until all requests
// have finished, so a longer timeout would slow the tests down.
const shortDeadline = minFaultDuration

// needsOf returns the machine requirements for injecting a fault.
func needsOf(fault string) []testenv.Requirement {
	switch fault {
	case Cut:
		return testenv.Bridges()
	case Stall:
		return testenv.Disks()
	}
	return nil
}

// results runs a benchmark and returns its results.
func results[C any](t *testing.T, run func(context.Context, C, func(measure.Result)) error, cfg C) (got []measure.Result) {
	t.Helper()
	if err := run(t.Context(), cfg, func(r measure.Result) { got = append(got, r) }); err != nil {
		t.Fatal(err)
	}
	return got
}

// result runs a benchmark that has a single result. If the benchmark reports that it was skipped,
// result checks whether this machine lacks the given requirements.
func result[C any](
	t *testing.T,
	p Programs,
	run func(context.Context, C, func(measure.Result)) error,
	cfg C,
	all ...testenv.Requirement,
) measure.Result {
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

func TestBenchmarkRefusesClusterThatLacksTheChosenFabric(t *testing.T) {
	p := programs(t)
	p.DVArgs = []string{"--dv-fabrics=verbs,udp"}

	s, err := openSystem(t.Context(), DV, p, clusterSpec{members: 1})
	if err == nil {
		defer s.close()
	}
	if !errors.Is(err, cluster.ErrFabricUnused) {
		t.Errorf("openSystem() = %v, want ErrFabricUnused", err)
	}
}

func itoa(n int) string { return strconv.Itoa(n) }

func programs(t *testing.T) Programs {
	t.Helper()
	p := Programs{Dir: testenv.ShortTempDir(t), Progress: t.Logf}
	var err error
	if p.Stock, err = cluster.Build(t.Context(), cluster.Etcd); err != nil {
		t.Fatal(err)
	}
	if p.DV, err = cluster.Build(t.Context(), cluster.EtcdDV); err != nil {
		t.Fatal(err)
	}
	return p
}

// checkCleanedUp fails the test if dir still contains files or mounts.
func checkCleanedUp(t *testing.T, dir string) {
	t.Helper()
	if left, _ := filepath.Glob(filepath.Join(dir, "*")); left != nil {
		t.Errorf("files were left behind after the benchmark: %v", left)
	}
	mounts, err := os.ReadFile("/proc/mounts")
	if err != nil || strings.Contains(string(mounts), dir) {
		t.Errorf("a file system is still mounted below %s, or /proc/mounts is unreadable: %v", dir, err)
	}
}

// On real processes, a failover must advance the term and lose no write. The other faults are
// slower and are covered by a long test.
func TestRunMeasuresFailoverAfterKill(t *testing.T) { runFault(t, programs(t), Kill, false) }

func runFault(t *testing.T, p Programs, fault string, together bool) {
	p.Dir = testenv.ShortTempDir(t)
	p.Progress = t.Logf
	cfg := DefaultFailover()
	cfg.Programs, cfg.Faults, cfg.Members, cfg.Trials, cfg.Together = p, []string{fault}, []int{3}, 2, together
	cfg.Deadline = shortDeadline
	r := result(t, p, RunFailover, cfg, needsOf(fault)...)
	for name, n := range map[string]measure.Numbers{Stock: r.Base, DV: r.Ours} {
		shortest, median, longest := n["min_ms"], n["p50_ms"], n["max_ms"]
		if shortest <= 0 {
			t.Errorf("%s: min_ms = %v, want more than 0", name, shortest)
		}
		if ascending := shortest <= median && median <= longest; !ascending {
			t.Errorf("%s: min_ms = %v, p50_ms = %v and max_ms = %v, want them in ascending order", name, shortest, median, longest)
		}
		if bound := measure.Millis(cfg.Bound); longest > bound {
			t.Errorf("%s: max_ms = %v, want at most %v", name, longest, bound)
		}
		if n["writes"] == 0 {
			t.Errorf("%s completed no writes", name)
		}
		if n["not_within"] == 0 && (n["terms_mean"] < 1 || n["changes_mean"] < 1) {
			t.Errorf("%s resumed writing without a leader change: %+v", name, n)
		}
	}
	// Stock etcd waits for its election timeout, so this check detects results that were attributed
	// to the wrong system.
	if fault == Kill && r.Ours["min_ms"] >= r.Base["min_ms"] {
		t.Errorf("etcd-dv (%+v) was not faster than stock etcd (%+v)", r.Ours, r.Base)
	}
	// As a negative control, the clients of stock etcd must wait at least for its election. Their
	// writes usually fail too, unless the leader had already replicated them.
	if fault == Kill && (r.Base["slowest_p50_ms"] < electionMs/2 || r.Base["requests"] <= r.Base["failed"]) {
		t.Errorf("the failover did not delay the sequential clients of stock etcd: %+v", r.Base)
	}
	if fault == Kill && (r.Ours["failed"] != 0 || r.Ours["requests"] == 0) {
		t.Errorf("%v of %v requests to etcd-dv failed", r.Ours["failed"], r.Ours["requests"])
	}
	if r.Pairs != 2 || r.Fabrics == "" || r.Ratio["p50_ms"].Median <= 0 {
		t.Errorf("%+v", r)
	}
}

// An interrupt during a fault must leave nothing behind, including frozen disks and members in
// namespaces.
func TestCloseDuringFaultCleansUp(t *testing.T) {
	p := programs(t)
	for _, fault := range []string{Cut, Stall} {
		t.Run(fault, func(t *testing.T) {
			p.Dir = testenv.ShortTempDir(t)
			steps := presets.Named(fault).Timeline(3)
			s, err := openSystem(t.Context(), Stock, p, clusterSpec{members: 3, needs: nemesis.Needs(steps)})
			if errors.Is(err, ErrUnavailable) {
				testenv.SkipOrFail(t, err.Error(), needsOf(fault)...)
			}
			if err != nil {
				t.Fatal(err)
			}
			var pids []int
			for _, m := range s.cluster.Members() {
				pids = append(pids, m.Pid())
			}
			if _, err := s.inject(t.Context(), steps); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if _, err := s.settle(ctx); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("settle() without the leader = %v, want a deadline error", err)
			}
			if err := s.close(); err != nil {
				t.Error(err)
			}
			for _, pid := range pids {
				if _, err := os.Stat(filepath.Join("/proc", itoa(pid))); err == nil {
					t.Errorf("process %d is still running", pid)
				}
			}
			checkCleanedUp(t, p.Dir)
		})
	}
}

// This is the negative control for verify, which must notice a deleted key.
func TestVerifyDetectsLostWrite(t *testing.T) {
	p := programs(t)
	s, err := openSystem(t.Context(), Stock, p, clusterSpec{members: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	cli, key := s.client(s.leader), load.NewKey()
	if r := load.Put(cli, s.ledger, key, 1).Do(t.Context(), 5*time.Second); r.Err != nil {
		t.Fatal(r.Err)
	}
	if err := s.verify(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := cli.Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	if err := s.verify(t.Context()); !errors.Is(err, ledger.ErrLost) {
		t.Errorf("verify() = %v, want ErrLost", err)
	}
}
