//go:build long

package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/testenv"
)

func costConfig(t *testing.T) CostConfig {
	testenv.Require(t, testenv.Bridges()...)

	cfg := DefaultCost()
	cfg.Programs = programs(t)
	cfg.Pairs = 1
	cfg.Turns = 1
	cfg.Dir = "" // The default is a tmpfs.
	return cfg
}

// openCostSystem starts a cluster as RunCost does, and closes it when the test ends.
func openCostSystem(t *testing.T, name string, args ...string) *system {
	t.Helper()

	cfg := costConfig(t)
	spec := costCluster()
	spec.args = args
	s, err := openSystem(t.Context(), name, cfg.withMutualTLS(), spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.close() })
	return s
}

func TestCostMeasuresEveryRow(t *testing.T) {
	got := results(t, RunCost, costConfig(t))
	if len(got) != len(CostRows()) {
		t.Fatalf("got %d results, want %d", len(got), len(CostRows()))
	}

	for i, row := range CostRows() {
		r := got[i]
		measured := r.Ratio[row.Metric].Median > 0 && r.Ratio[costMemory].Median > 0
		if r.Name != row.Name || !measured || r.Fabrics == rafthttp {
			t.Errorf("unexpected result of %v: %+v", row, r)
		}
	}
}

func TestCostMeasuresTransactionsAgainstBothBaselines(t *testing.T) {
	cfg := costConfig(t)
	cfg.Rows = []string{"txns"}
	cfg.SplitBaseline = true

	got := results(t, RunCost, cfg)
	if len(got) != 2 {
		t.Fatalf("got %d results, want 2", len(got))
	}
	for i, baseline := range []string{Stock, stockSplit} {
		if r := got[i]; r.Systems != [2]string{DV, baseline} || r.Ratio[costCPU].Median <= 0 {
			t.Errorf("unexpected result against %s: %+v", baseline, r)
		}
	}
}

func TestCostVariantShapesCluster(t *testing.T) {
	cfg := costConfig(t)
	cfg.CostVariant = CostVariant{Members: 5, Keys: 1000, ValueSize: 10 << 10, Tokens: true}
	s, err := openSystem(t.Context(), DV, cfg.withMutualTLS(), cfg.cluster())
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()

	if got := len(s.cluster.Members()); got != cfg.Members {
		t.Errorf("the cluster has %d members, want %d", got, cfg.Members)
	}
	cli := s.client(s.leader)
	if err := checkCount(t.Context(), cli, storePrefix, cfg.Keys); err != nil {
		t.Error(err)
	}
	if resp, err := cli.Get(t.Context(), existingKey); err != nil || len(resp.Kvs[0].Value) != cfg.ValueSize {
		t.Errorf("the value that is read does not have %d bytes (error %v)", cfg.ValueSize, err)
	}

	s.cluster.SetAuthToken("")
	anonymous, err := s.leader.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer anonymous.Close()
	if err := readExisting(t.Context(), anonymous); err == nil {
		t.Error("a read without a token succeeded")
	}
}

// This is the negative control of the budget. The planted server collects garbage all the time.
func TestWastefulServerMissesCostBudget(t *testing.T) {
	cfg := costConfig(t)
	cfg.Rows = []string{"puts-light"}
	cfg.Turns = minCostTurns

	script := fmt.Sprintf("#!/bin/sh\nGOGC=1 exec '%s' \"$@\"\n", cfg.DV)
	cfg.Stock = cfg.DV
	cfg.DV = filepath.Join(t.TempDir(), "wasteful")
	if err := os.WriteFile(cfg.DV, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}

	err := Check(results(t, RunCost, cfg)[0])
	if !errors.Is(err, ErrMissed) || !strings.Contains(err.Error(), costCPU+" is") {
		t.Errorf("Check() = %v, want a miss of %s", err, costCPU)
	}
}

func TestCostRejectsPutsThatWereAcknowledgedButNotApplied(t *testing.T) {
	s := openCostSystem(t, Stock)
	cli := s.client(s.leader)
	cli.KV = acceptingKV{KV: cli.KV}

	puts := costLoad{requests: 9, clients: 1, valueSize: putBytes}
	if _, err := puts.turn(t.Context(), s, s); !errors.Is(err, errWrongWork) {
		t.Errorf("turn() = %v, want errWrongWork", err)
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
	s, err := openSystem(t.Context(), Stock, programs(t), clusterSpec{members: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	if _, err := s.measurePuts(t.Context(), 1, s.cluster.Members(), time.Second); err != nil {
		t.Fatal(err)
	}
	member := s.leader
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := member.Pause(); err != nil {
		t.Fatal(err)
	}
	n, err := s.measurePuts(ctx, 1, s.cluster.Members(), time.Second)
	if err == nil || !strings.Contains(err.Error(), "0 puts were acknowledged") {
		t.Errorf("measurePuts() on a paused cluster = %v, %v, want an error", n, err)
	}
	if err := member.Resume(); err != nil {
		t.Error(err)
	}
}
