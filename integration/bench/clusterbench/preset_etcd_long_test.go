//go:build long

package clusterbench

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func etcdOf(t *testing.T, members, turns int) EtcdConfig {
	cfg := DefaultEtcd()
	cfg.Programs, cfg.Members, cfg.Clients, cfg.Pairs, cfg.Turns, cfg.Duration = programs(t), []int{members}, []int{2}, 1, turns, 300*time.Millisecond
	return cfg
}

// putsOf calls RunEtcd and checks that both systems report all metrics.
func putsOf(t *testing.T, cfg EtcdConfig) []measure.Result {
	t.Helper()
	got := results(t, RunEtcd, cfg)
	checkCleanedUp(t, cfg.Dir)
	for _, r := range got {
		if r.Skipped != "" {
			testenv.SkipOrFail(t, r.Skipped, testenv.Bridges()...)
		}
		for _, n := range []measure.Numbers{r.Ours, r.Base} {
			if n["puts_per_s"] <= 0 || n["p50_ms"] <= 0 || n["p99_ms"] < n["p50_ms"] || n["cpu_us"] <= 0 || n["writes"] <= 0 {
				t.Errorf("%+v", r)
			}
		}
		if r.Pairs != cfg.Pairs || len(r.Ratio) != 4 || r.Fabrics == "" {
			t.Errorf("%+v", r)
		}
	}
	if len(got) != len(cfg.Members)*len(cfg.Clients) {
		t.Fatalf("%+v", got)
	}
	return got
}

func TestThroughputBenchmarkReportsEachClientCount(t *testing.T) {
	cfg := etcdOf(t, 3, 1)
	cfg.Clients, cfg.Pairs = []int{1, 4}, 2
	if got := putsOf(t, cfg); got[0].Setting["clients"] != 1 || got[1].Setting["clients"] != 4 || got[0].Fabrics == rafthttp {
		t.Errorf("%+v", got)
	}
}

// If Turns is greater than 1, the stock and etcd-dv clusters run concurrently, and the repeated
// measurements of each cluster are combined into one.
func TestThroughputBenchmarkAlternatesBetweenConcurrentClusters(t *testing.T) {
	cfg := etcdOf(t, 2, 3)
	cfg.TLS = true
	cfg.Duration = time.Second // A turn without any write fails the run, and TLS is slow on a busy machine.
	putsOf(t, cfg)
}

// If the link between the leader and a follower is cut, the other follower must relay their frames.
func TestThroughputBenchmarkRelaysThroughFollowerWhenLinkIsCut(t *testing.T) {
	cfg := etcdOf(t, 3, 2)
	cfg.Namespaces, cfg.Cut = true, CutLeader
	if got := putsOf(t, cfg); !strings.Contains(got[0].Fabrics, "relay") {
		t.Errorf("%+v", got)
	}
	for want, tweak := range map[string]func(c *EtcdConfig){
		`cut "all" is unknown`:        func(c *EtcdConfig) { c.Cut = "all" },
		"on loopback":                 func(c *EtcdConfig) { c.Namespaces = false },
		"three members":               func(c *EtcdConfig) { c.Members = []int{5, 2} },
		"cannot be combined with TLS": func(c *EtcdConfig) { c.TLS = true },
	} {
		bad := cfg
		tweak(&bad)
		if err := bad.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// The fabrics that the benchmark reports must be the ones that the members really
// use.
func TestBenchmarkReportsPeerTransportsInUse(t *testing.T) {
	p := programs(t)
	for _, tc := range []struct {
		system, want string
		args         []string
	}{
		{Stock, rafthttp, nil}, {DV, rafthttp, []string{"--dv-mode=off"}}, {DV, "stream", []string{"--dv-fabrics=stream"}},
	} {
		t.Run(tc.system+" on "+tc.want, func(t *testing.T) {
			s, err := openSystem(t.Context(), tc.system, p, clusterSpec{members: 2, args: tc.args})
			if err != nil {
				t.Fatal(err)
			}
			defer s.close()
			if got := s.fabricsNow(t.Context()); !slices.Equal(got, []string{tc.want}) || tc.system == DV && s.fabricNames() != tc.want {
				t.Errorf("unexpected peer transports: %v now, %s at startup", got, s.fabricNames())
			}
		})
	}
}

// A cluster that stops responding must produce an error and not a measurement.
func TestPutFailsOnUnresponsiveCluster(t *testing.T) {
	cfg := etcdOf(t, 1, 1)
	s, err := openSystem(t.Context(), Stock, cfg.Programs, cfg.cluster(1))
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	if _, err := cfg.turn(t.Context(), s, 1); err != nil {
		t.Fatal(err)
	}
	member := s.leader
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := member.Pause(); err != nil {
		t.Fatal(err)
	}
	if n, err := cfg.turn(ctx, s, 1); err == nil || !strings.Contains(err.Error(), "0 puts were acknowledged") {
		t.Errorf("turn() on a paused cluster = %v, %v, want an error", n, err)
	}
	if err := member.Resume(); err != nil {
		t.Error(err)
	}
}
