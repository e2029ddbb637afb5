//go:build e2e

package clusterbench

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/measure"
)

// costResult returns a result in which one metric has the given ratios, and all others equal the baseline's.
func costResult(row, metric string, ratios []float64) measure.Result {
	equal := func() measure.Numbers {
		return measure.Numbers{opsPerSecond: 1, costCPU: 1, costIdleCPU: 1, costMemory: 1}
	}

	var ours, base measure.System
	for _, ratio := range ratios {
		n := equal()
		n[metric] = ratio
		ours.Pairs = append(ours.Pairs, n)
		base.Pairs = append(base.Pairs, equal())
	}

	r := measure.Result{Bench: "cost", Name: row}
	r.Compare(CostMetrics, &ours, &base)
	return r
}

func TestCostHoldsOnlyIfEnoughTurnsReachTheLimit(t *testing.T) {
	twelve := func(ratios ...float64) []float64 { return slices.Repeat(ratios, 12/len(ratios)) }
	tests := []struct {
		row    string
		metric string
		ratios []float64
		want   string // part of the error
	}{
		{row: "idle", metric: costIdleCPU, ratios: twelve(1)},
		{row: "idle", metric: costIdleCPU, ratios: twelve(1.01), want: "want at most 1"},
		{row: "idle", metric: costMemory, ratios: twelve(1.26), want: "want at most 1.25"},
		{row: "reads", metric: costCPU, ratios: twelve(1.09, 1.12, 1.15)},
		{row: "reads", metric: costCPU, ratios: twelve(1, 1.5, 2), want: "too noisy"},
		{row: "reads", metric: costCPU, ratios: twelve(0), want: "was not measured"},
		{row: "puts", metric: opsPerSecond, ratios: twelve(0.9, 0.93, 0.96)},
		{row: "puts", metric: opsPerSecond, ratios: twelve(0.94), want: "want at least 0.95"},
		{row: "puts", metric: opsPerSecond, ratios: twelve(0.8, 0.89, 0.96), want: "too noisy"},
		{row: "puts", metric: opsPerSecond, ratios: []float64{1, 1, 1}, want: "too few"},
		{row: "puts-1m", metric: "terms", ratios: twelve(1), want: "terms is 12"},
		{row: "puts-1m", metric: "route_changes", ratios: twelve(1), want: "route_changes is 12"},
	}

	for _, tt := range tests {
		err := Check(costResult(tt.row, tt.metric, tt.ratios))
		if tt.want == "" && err == nil {
			continue
		}
		if tt.want == "" || !errors.Is(err, ErrMissed) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: Check() = %v", tt, err)
		}
	}
}

func TestCostHasNoGoalsBeyondItsBudget(t *testing.T) {
	for _, name := range []string{"txns", "reads, 5 members", "reads, against " + stockSplit} {
		if err := Check(costResult(name, costMemory, []float64{2})); err != nil {
			t.Errorf("%s: Check() = %v, want nil", name, err)
		}
	}
}

func TestCostComparesWithBothBaselines(t *testing.T) {
	cfg := DefaultCost()
	cfg.CostVariant = CostVariant{Members: 5, Keys: 300, ValueSize: 1024, Tokens: true}
	cfg.Rows = []string{"txns"}
	cfg.SplitBaseline = true
	p := cfg.plan(smallValues)

	b := benchmark{name: "cost", metrics: CostMetrics}
	c := b.newComparison(p.cases[0])
	for name, cpu := range map[string]float64{Stock: 400, DV: 200, stockSplit: 250} {
		c.add(name, "", measure.Numbers{costCPU: cpu})
	}

	got := map[string]float64{}
	for _, r := range c.results(p) {
		got[r.Name] = r.Ratio[costCPU].Median
	}
	const name = "txns, 5 members, 300 keys, values of 1024 bytes, tokens"
	if want := map[string]float64{name: 0.5, name + ", against stock-split": 0.8}; !maps.Equal(got, want) {
		t.Errorf("the ratios are %v, want %v", got, want)
	}
}

func TestOnlySecondBaselineHasSeparateHTTPPort(t *testing.T) {
	for name, want := range map[string]string{Stock: "etcd false", DV: "etcd-dv false", stockSplit: "etcd true"} {
		s := system{name: name, spec: costCluster()}
		cfg, err := s.describe(Programs{Stock: "etcd", DV: "etcd-dv"})
		if got := fmt.Sprintf("%s %v", cfg.Server.Path, cfg.Cluster.SplitHTTP); err != nil || got != want {
			t.Errorf("%s: the binary and SplitHTTP are %q (error %v), want %q", name, got, err, want)
		}
	}
}

func TestCostConfigReportsAllErrors(t *testing.T) {
	variant := CostVariant{Keys: -1, ValueSize: 1 << 20}
	err := CostConfig{Programs: Programs{Dir: "/proc"}, CostVariant: variant, Rows: []string{"scans"}}.Validate()
	for _, want := range []string{
		"stock etcd: ", "etcd-dv: ", "tmpfs", "0 pairs", "0 turns", `"scans" is unknown`, "0 members", "-1 keys", "1048576 bytes",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
