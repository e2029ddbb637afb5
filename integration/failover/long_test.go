//go:build long

package failover

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/measure"
	"github.com/raftdv/dv/internal/testenv"
)

// This test measures failover after the leader is paused, is cut off from the network, or has a
// stalled disk.
func TestRunMeasuresFailoverAfterPauseNetworkCutAndDiskStall(t *testing.T) {
	p := programs(t)
	for _, fault := range Faults() {
		if fault != Kill {
			t.Run(fault, func(t *testing.T) { runFault(t, p, fault, false) })
		}
	}
}

// A write through a follower takes two round trips, so a failover cannot be faster.
func TestFailoverTakesAtLeastTwoRoundTrips(t *testing.T) {
	const rtt = 50 * time.Millisecond
	cfg := DefaultConfig()
	cfg.Programs, cfg.Faults, cfg.Members, cfg.Trials, cfg.RTT = programs(t), []string{Kill}, []int{3}, 1, rtt
	r := results(t, Run, cfg)[0]
	if r.Skipped != "" {
		testenv.SkipOrFail(t, r.Skipped, testenv.TUN()...)
	}
	for _, n := range []measure.Numbers{r.Base, r.Ours} {
		if n["not_within"] > 0 || n["min_ms"] < 2*measure.Millis(rtt) || r.Setting["rtt_ms"] != measure.Millis(rtt) {
			t.Errorf("%+v", r)
		}
	}
}

// RunJoins must work without writers, and must create the log directory.
func TestMemberReplacementBenchmarkWorksWithoutWriters(t *testing.T) {
	p := programs(t)
	p.Logs = filepath.Join(t.TempDir(), "new", "logs")
	if got := results(t, RunJoins, JoinConfig{Programs: p, Members: 3, Size: 64, Trials: 1}); len(got) != 1 {
		t.Errorf("%+v", got)
	}
	if logs, err := filepath.Glob(filepath.Join(p.Logs, "*", "*.log")); err != nil || len(logs) < 6 {
		t.Errorf("got %d log files (error %v), want at least 6", len(logs), err)
	}
}

// This is the negative control for RunAttack. On stock etcd, the attack must drive the term up and
// at least halve the write rate.
func TestContinuousVoteRequestsDisruptStockEtcd(t *testing.T) {
	p := programs(t)
	cfg := DefaultAttack()
	cfg.Programs, cfg.Duration = p, 4*time.Second
	all := p.comparison("attack", "on stock", AttackMetrics, nil)
	if err := all.attack(t.Context(), cfg, Stock); err != nil {
		t.Fatal(err)
	}
	n := all.stock.Pairs[0]
	if n["terms"] < 10 || n["during_per_s"] > n["before_per_s"]/2 || n["longest_gap_ms"] < 100 || n["sent"] == 0 || n["refused"] == 2*n["sent"] {
		t.Errorf("%+v", n)
	}
	checkCleanedUp(t, p.Dir)
}

func TestFaultFreeBenchmarkWritesWithAndWithoutCPULimit(t *testing.T) {
	p := programs(t)
	for _, throttle := range []int{0, 50} {
		got := results(t, RunQuiet, QuietConfig{Programs: p, Members: 3, Writers: 4, Duration: 2 * time.Second, Throttle: throttle})
		if len(got) != 1 || got[0].Skipped == "" && (got[0].Base["writes"] == 0 || got[0].Ours["writes"] == 0) {
			t.Errorf("%+v", got)
		}
		checkCleanedUp(t, p.Dir)
	}
}
