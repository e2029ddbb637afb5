package clusterbench

import (
	"errors"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/measure"
)

func TestDeliveryConfigReportsAllErrors(t *testing.T) {
	err := DeliveryConfig{Members: []int{2}, Networks: []string{"far"}, Parts: []string{"reads"}}.Validate()
	for _, want := range []string{"etcd-dv", "2 members", `"far"`, `"reads"`, "0 pairs", "0 turns", "duration", "0 trials"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}

func TestCheckReportsMissedGoalsOfOrderedDelivery(t *testing.T) {
	// The interval of a ratio extends 0.05 to either side.
	load := func(members int, network string, clients int, metric string, ratio float64) measure.Result {
		ratios := map[string]measure.Interval{"puts_per_s": {Median: 1, Lo: 1, Hi: 1}}
		ratios[metric] = measure.Interval{Median: ratio, Lo: ratio - 0.05, Hi: ratio + 0.05}
		setting := map[string]any{"members": members, "network": network, "clients": clients}
		return measure.Result{Setting: setting, Ratio: ratios}
	}
	failover := func(ms float64) measure.Result {
		return measure.Result{Ours: measure.Numbers{"p50_ms": ms}, Base: measure.Numbers{"p50_ms": 50}}
	}

	for _, tc := range []struct {
		result measure.Result
		missed string
	}{
		{result: load(3, NetworkClose, 1, "p50_ms", 1.24)},
		{result: load(3, NetworkClose, 1, "p50_ms", 1.26), missed: "p50_ms"},
		{result: load(5, NetworkApart, 1, "p50_ms", 1.26), missed: "p50_ms"},
		{result: load(5, NetworkClose, 1, "p50_ms", 1.54)},
		{result: load(3, NetworkDistant, 1, "p50_ms", 1.54)},
		{result: load(3, NetworkDistant, 1, "p50_ms", 1.56), missed: "p50_ms"},
		{result: load(3, NetworkClose, 1, "packets_per_put", 1.26), missed: "packets_per_put"},
		{result: load(3, NetworkClose, manyClients, "packets_per_put", 1.26), missed: "packets_per_put"},
		{result: load(3, NetworkClose, manyClients, "puts_per_s", 0.81)},
		{result: load(3, NetworkClose, manyClients, "puts_per_s", 0.79), missed: "puts_per_s"},
		{result: load(3, NetworkClose, 0, "idle_cpu_percent", 1.26), missed: "idle_cpu_percent"},
		{result: failover(136)},
		{result: failover(137), missed: "with direct delivery it is 50"},
	} {
		tc.result.Bench = "delivery"
		tc.result.Systems = [2]string{withOrder, withDirect}

		err := Check(tc.result)
		missed := errors.Is(err, ErrMissed) && strings.Contains(err.Error(), tc.missed)
		if missed != (tc.missed != "") {
			t.Errorf("%v: Check() = %v, want a missed goal about %q", tc.result.Setting, err, tc.missed)
		}
	}
}
