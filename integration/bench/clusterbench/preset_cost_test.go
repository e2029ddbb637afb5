//go:build e2e

package clusterbench

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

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
		{row: "idle", metric: costIdleCPU, ratios: twelve(1.1)},
		{row: "idle", metric: costIdleCPU, ratios: twelve(1.11), want: "want at most 1.1"},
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

func TestCostRejectsWatcherWithMissingOrRepeatedEvents(t *testing.T) {
	for _, revisions := range [][]int64{{1, 3}, {1, 2}, {1, 1, 2, 3}} {
		var response clientv3.WatchResponse
		for _, revision := range revisions {
			response.Events = append(response.Events, &clientv3.Event{Kv: &mvccpb.KeyValue{ModRevision: revision}})
		}
		watcher := make(chan clientv3.WatchResponse, 1)
		watcher <- response
		close(watcher)

		if err := awaitEvents(watcher, 1, 3); !errors.Is(err, errWrongWork) {
			t.Errorf("awaitEvents(%v) = %v, want errWrongWork", revisions, err)
		}
	}
}

func TestCostConfigReportsAllErrors(t *testing.T) {
	err := CostConfig{Programs: Programs{Dir: "/proc"}, Rows: []string{"scans"}}.Validate()
	for _, want := range []string{"stock etcd: ", "etcd-dv: ", "tmpfs", "0 pairs", "0 turns", `"scans" is unknown`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
