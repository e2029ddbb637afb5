//go:build long

package clusterbench

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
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
	cfg := DefaultFailover()
	cfg.Programs, cfg.Faults, cfg.Members, cfg.Trials, cfg.RTT = programs(t), []string{Kill}, []int{3}, 1, rtt
	r := results(t, RunFailover, cfg)[0]
	if r.Skipped != "" {
		testenv.SkipOrFail(t, r.Skipped, testenv.TUN()...)
	}
	for _, n := range []measure.Numbers{r.Base, r.Ours} {
		if n["not_within"] > 0 || n["min_ms"] < 2*measure.Millis(rtt) || r.Setting["rtt_ms"] != measure.Millis(rtt) {
			t.Errorf("%+v", r)
		}
	}
}

// This is the negative control for RunAttack. On stock etcd, the attack must drive the term up and
// at least halve the write rate.
func TestContinuousVoteRequestsDisruptStockEtcd(t *testing.T) {
	p := programs(t)
	cfg := DefaultAttack()
	cfg.Programs, cfg.Duration = p, 4*time.Second
	var n measure.Numbers
	err := p.withClusters(t.Context(), clusterSpec{members: 3}, []string{Stock}, func(systems []*system) (err error) {
		n, err = cfg.measure(t.Context(), systems[0])
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if n["terms"] < 10 {
		t.Errorf("terms = %v, want at least 10", n["terms"])
	}
	if n["during_per_s"] > n["before_per_s"]/2 {
		t.Errorf("during_per_s = %v, want at most half of %v", n["during_per_s"], n["before_per_s"])
	}
	if n["longest_gap_ms"] < 100 {
		t.Errorf("longest_gap_ms = %v, want at least 100", n["longest_gap_ms"])
	}
	if n["sent"] == 0 || n["refused"] == 2*n["sent"] {
		t.Errorf("sent = %v and refused = %v, want some requests to be accepted", n["sent"], n["refused"])
	}
	checkCleanedUp(t, p.Dir)
}

func TestFaultFreeBenchmarkWritesWithAndWithoutCPULimit(t *testing.T) {
	p := programs(t)
	p.Logs = filepath.Join(t.TempDir(), "new", "logs")
	for _, throttle := range []int{0, 50} {
		got := results(t, RunQuiet, QuietConfig{Programs: p, Members: 3, Writers: 4, Duration: 2 * time.Second, Throttle: throttle})
		if len(got) != 1 {
			t.Fatalf("throttle %d: got %d results, want 1", throttle, len(got))
		}
		ran := got[0].Skipped == ""
		if ran && got[0].Base["writes"] == 0 {
			t.Errorf("throttle %d: stock etcd completed no writes", throttle)
		}
		if ran && got[0].Ours["writes"] == 0 {
			t.Errorf("throttle %d: etcd-dv completed no writes", throttle)
		}
		checkCleanedUp(t, p.Dir)
	}

	// The benchmark creates the directory for the logs.
	if logs, err := filepath.Glob(filepath.Join(p.Logs, "*", "*.log")); err != nil || len(logs) < 6 {
		t.Errorf("got %d log files (error %v), want at least 6", len(logs), err)
	}
}

// This is the negative control for the counts of drains and transfers. A defragmentation of the leader
// causes one of each.
func TestFaultFreeBenchmarkCountsDrainAndTransfer(t *testing.T) {
	s, err := openSystem(t.Context(), DV, programs(t), clusterSpec{members: 3, args: []string{"--dv-drain=on"}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()

	leader := s.leader
	defragmented := make(chan error, 1)
	go func() {
		// The first write shows that the measurement has begun.
		poll.Within(poll.Timeout, func() bool { return s.ledger.Writes() > 0 })
		_, err := s.client(leader).Defragment(t.Context(), leader.ClientURL)
		defragmented <- err
	}()

	got, err := QuietConfig{Writers: 1, Duration: 5 * time.Second}.measure(t.Context(), s)
	if err := errors.Join(err, <-defragmented); err != nil {
		t.Fatal(err)
	}
	if got["drained"] == 0 || got["transfers"] == 0 {
		t.Errorf("got %v, want a member that drained and a transfer", got)
	}
}

func TestAttackBenchmarkMeasuresStockEtcdAndEtcdDV(t *testing.T) {
	p := programs(t)
	cfg := DefaultAttack()
	cfg.Programs, cfg.Duration = p, time.Second
	got := results(t, RunAttack, cfg)
	if len(got) != 1 {
		t.Fatalf("got %d results, want 1: %+v", len(got), got)
	}
	checkPositive(t, "stock etcd", got[0].Base, "sent")
	checkPositive(t, "etcd-dv", got[0].Ours, "sent", "writes")
	if got[0].Fabrics == "" {
		t.Errorf("the result names no fabrics: %+v", got[0])
	}
	checkCleanedUp(t, p.Dir)
}

// On real clusters, the link delay must limit the number of writes.
func TestBadLinkBenchmarkThroughputIsLimitedByLinkDelay(t *testing.T) {
	p := programs(t)
	cfg := DefaultLinks()
	cfg.Programs, cfg.Scenarios, cfg.Duration, cfg.Rounds = p, []string{"delay-50ms"}, cfg.minDuration, 1
	r := result(t, p, RunScenarios, cfg, testenv.TUN()...)
	// at most 16 clients per member, and each write takes at least one round trip
	most := 3 * 16 * cfg.Duration.Seconds() / 0.1
	for _, n := range []measure.Numbers{r.Base, r.Ours} {
		if n["writes"] == 0 || n["writes"] > most || n["longest_gap_ms"] <= 0 {
			t.Errorf("%+v", r)
		}
	}
}

// Every write needs a round trip and a sync. Through a follower of stock etcd, writes and reads need two round trips.
func TestRunLatencyReflectsEmulatedDelays(t *testing.T) {
	const syncMs, tripMs = 10, 20
	cfg := DefaultLatency()
	cfg.Programs = programs(t)
	cfg.Settings = []string{"sync:10ms/20ms"}
	cfg.Clients = ClientsFollowers
	cfg.Writes = 50
	cfg.Reads = 50
	cfg.Pairs = 1
	cfg.Turns = 2
	cfg.Duration = 500 * time.Millisecond

	r := result(t, cfg.Programs, RunLatency, cfg, append(testenv.SlowDisks(), testenv.TUN()...)...)
	if r.Pairs != cfg.Turns || len(r.Ratio) != 5 || r.Setting["baseline"] != Stock {
		t.Errorf("the result is incomplete: %+v", r)
	}
	if r.Ours[writeMedian] < tripMs+syncMs/2 || r.Ours[eventMedian] < tripMs || r.Ours[readMedian] < tripMs {
		t.Errorf("etcd-dv was faster than its disks and links allow: %+v", r.Ours)
	}
	if r.Base[writeMedian] < 2*tripMs+syncMs/2 || r.Base[readMedian] < 2*tripMs {
		t.Errorf("stock etcd was faster than its disks and links allow: %+v", r.Base)
	}
}

// Stock etcd serves none of these requests until its election timeout has passed, so a shorter time
// would mean that the old leader has answered.
func TestFailoverOfOnlyClientIncludesElectionOfStockEtcd(t *testing.T) {
	for i, request := range failoverRequests {
		cfg := DefaultFailover()
		cfg.Programs = programs(t)
		cfg.Faults = []string{Stop}
		cfg.Members = []int{3}
		cfg.Trials = 1
		cfg.Deadline = shortDeadline
		cfg.Together = true
		cfg.Request = request
		cfg.Idle = time.Duration(i%2) * time.Second

		r := result(t, cfg.Programs, RunFailover, cfg)
		recovered := r.Ours["not_within"] == 0 && r.Base["not_within"] == 0
		if !recovered || r.Base["min_ms"] < electionMs/2 {
			t.Errorf("%s: %+v", request, r)
		}
	}
}

func TestRunMeasuresConcurrentClusters(t *testing.T) { runFault(t, programs(t), Kill, true) }

func TestDeliveryBenchmarkComparesBothModes(t *testing.T) {
	cfg := DefaultDelivery()
	cfg.Programs = programs(t)
	cfg.Members = []int{3}
	cfg.Networks = []string{NetworkApart}
	cfg.Pairs = 1
	cfg.Turns = 1
	cfg.Trials = 1

	got := results(t, RunDelivery, cfg)
	checkCleanedUp(t, cfg.Dir)
	if got[0].Skipped != "" {
		testenv.SkipOrFail(t, got[0].Skipped, testenv.TUN()...)
	}
	if len(got) != 5 {
		t.Fatalf("got %d results, want three of loads and two of failovers: %+v", len(got), got)
	}

	// Every member receives every ordered message, which tells the modes apart.
	put := got[0]
	if put.Systems != [2]string{withOrder, withDirect} || put.Ours["bytes_per_put"] <= put.Base["bytes_per_put"] {
		t.Errorf("ordered delivery does not need more bytes than its baseline: %+v", put)
	}
	if trip := measure.Millis(deliveryRTT); put.Ours["p50_ms"] < trip || put.Base["p50_ms"] < trip {
		t.Errorf("a put took less than a round trip: %+v", put)
	}
}

// This test runs, on real clusters, the quickest partition scenario in which members must relay
// messages for each other.
func TestRunPartitionsMeasuresAvailability(t *testing.T) {
	p := programs(t)
	cfg := DefaultPartition()
	cfg.Programs, cfg.Scenarios, cfg.Duration, cfg.Rounds = p, []string{"chain-of-four"}, 3*time.Second, 1
	r := result(t, p, RunScenarios, cfg, testenv.Bridges()...)
	checkPositive(t, "stock etcd", r.Base, "writes")
	checkPositive(t, "etcd-dv", r.Ours, "writes", "available_percent", "reach_percent")
	if got := r.Ours["reach_percent"]; got > 100 {
		t.Errorf("etcd-dv: reach_percent = %v, want at most 100", got)
	}
}

// checkPositive fails the test for each of the named numbers that is missing or not positive.
func checkPositive(t *testing.T, system string, n measure.Numbers, names ...string) {
	t.Helper()
	for _, name := range names {
		if n[name] <= 0 {
			t.Errorf("%s: %s = %v, want a positive number", system, name, n[name])
		}
	}
}
