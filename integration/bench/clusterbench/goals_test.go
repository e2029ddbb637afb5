//go:build e2e

package clusterbench

import (
	"errors"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/measure"
)

func TestCheckReportsMissedPerformanceGoals(t *testing.T) {
	type n = measure.Numbers
	after := func(fault string, writers int, ours n) measure.Result {
		return measure.Result{Bench: "failover", Setting: map[string]any{"fault": fault, "writers": writers}, Ours: ours}
	}
	quiet := func(throttle int, ours, stock float64) measure.Result {
		return measure.Result{
			Bench:   "quiet",
			Setting: map[string]any{"throttle_percent": throttle},
			Ours:    n{"changes": ours},
			Base:    n{"changes": stock},
		}
	}
	throttled := func(ours n) measure.Result {
		return measure.Result{Bench: "quiet", Setting: map[string]any{"throttle_percent": 20}, Ours: ours}
	}
	partition := func(reach float64) measure.Result {
		return measure.Result{
			Bench: "partition",
			Ours:  n{"available_percent": 100, "reach_percent": reach},
			Base:  n{"available_percent": 80, "reach_percent": 60},
		}
	}
	// latency returns a result that is exactly at the goals of nearZones, except for one metric.
	latency := func(name, baseline, metric string, median float64) measure.Result {
		medians := n{writeMedian: 0.85, eventMedian: 0.75, readMedian: 0.35, writeTail: 1, writeCPU: 1.1}
		medians[metric] = median

		r := measure.Result{
			Bench:   "latency",
			Name:    name,
			Pairs:   minCostTurns,
			Setting: map[string]any{"baseline": baseline},
			Ratio:   map[string]measure.Interval{},
		}
		for metric, m := range medians {
			r.Ratio[metric] = measure.Interval{Median: m, Lo: m - 0.03, Hi: m + 0.03}
		}
		return r
	}
	disk := func(disk, load, metric string, median float64) measure.Result {
		return measure.Result{
			Bench: "disk", Setting: map[string]any{"disk": disk, "rtt_ms": 1.0, "load": load},
			Ratio: map[string]measure.Interval{metric: {Median: median, Lo: median - 0.1, Hi: median + 0.1}},
		}
	}
	onlyClient := func(lo float64, ours n) measure.Result {
		return measure.Result{
			Bench:   "failover",
			Setting: map[string]any{"request": RequestRead},
			Ours:    ours,
			Ratio:   map[string]measure.Interval{"p50_ms": {Median: 1.2, Lo: lo, Hi: 1.3}},
		}
	}
	const block = "block:1ms"
	const fiveMembers = nearZones + ", 5 members"
	for name, tc := range map[string]struct {
		result measure.Result
		want   string
	}{
		"kept":                       {after(Kill, 1, n{"p50_ms": 14, "p99_ms": 49, "max_ms": 60}), ""},
		"p50":                        {after(Kill, 1, n{"p50_ms": 16, "p99_ms": 49}), "p50_ms is 16, want at most 15"},
		"another name":               {after("pause", 1, n{"not_within": 1}), "not_within is 1"},
		"p99":                        {after(Stop, 1, n{"p50_ms": 16, "p99_ms": 121}), "p99_ms is 121"},
		"stall":                      {after(Stall, 1, n{"p50_ms": 900, "p99_ms": 1100, "max_ms": 1199}), ""},
		"slow recovery from a stall": {after(Stall, 1, n{"max_ms": 1201}), "max_ms is 1201"},
		"never":                      {after(Stall, 1, n{"not_within": 1}), "not_within is 1"},
		"failed request":             {after(Cut, 1, n{"p50_ms": 50, "failed": 1}), "failed is 1, want at most 0"},
		"only client":                {onlyClient(1, nil), ""},
		"only client, slower":        {onlyClient(1.1, nil), "want at most 1"},
		"only client, late":          {onlyClient(0.7, n{"max_ms": 900}), "max_ms is 900"},
		"only client, failed":        {onlyClient(1, n{"failed": 1}), "failed is 1"},
		"no goal":                    {after(Kill, 16, n{"p50_ms": 1000}), ""},
		"not measured":               {measure.Result{Bench: "failover", Skipped: "root"}, "was not measured: root"},
		"quiet":                      {quiet(0, 0, 5), ""},
		"spurious leader change":     {quiet(0, 1, 5), "changes is 1, want at most 0"},
		"throttled":                  {quiet(20, 5, 5), ""},
		"throttled, worse":           {quiet(20, 6, 5), "want at most 5"},
		"throttled, drained":         {throttled(n{"drained": 1}), "drained is 1, want at most 0"},
		"throttled, transfer":        {throttled(n{"transfers": 1}), "transfers is 1, want at most 0"},
		"attack":                     {measure.Result{Bench: "attack", Ours: n{"kept_percent": 50}}, ""},
		"attack, worse": {
			measure.Result{Bench: "attack", Ours: n{"kept_percent": 49}}, "kept_percent is 49, want at least 50",
		},
		"partition":        {partition(57), ""},
		"partition, worse": {partition(50), "reach_percent is 50"},
		"zones":            {latency(nearZones, Stock, writeMedian, 0.85), ""},
		"slow writes":      {latency(nearZones, Stock, writeMedian, 0.86), "want at most 0.85"},
		"slow events":      {latency(nearZones, Stock, eventMedian, 0.76), "event_p50_ms is 0.76"},
		"slow reads":       {latency(nearZones, Stock, readMedian, 0.36), "want at most 0.35"},
		"long tail":        {latency(nearZones, Stock, writeTail, 1.01), "write_p99_ms is 1.01"},
		"costly writes":    {latency(nearZones, Stock, writeCPU, 1.11), "want at most 1.1"},
		"far zones":        {latency(farZones, Stock, writeMedian, 0.85), "want at most 0.7"},
		"five members":     {latency(fiveMembers, Stock, writeMedian, 1), ""},
		"five, slower":     {latency(fiveMembers, Stock, writeMedian, 1.04), "want at most 1"},
		"own baseline":     {latency(nearZones, DV, writeMedian, 1.02), ""},
		"few turns":        {measure.Result{Bench: "latency", Name: nearZones, Pairs: 8}, "too few"},
		"no latency":       {measure.Result{Bench: "latency", Name: nearZones, Pairs: 9}, "was not measured"},
		"disk":             {disk(block, loadClients32, opsPerSecond, 1.3), ""},
		"disk, too slow":   {disk(block, loadClients32, opsPerSecond, 1.29), "want at least 1.3"},
		"slow leader":      {disk(block, loadSlowLeader, opsPerSecond, 1), ""},
		"tmpfs":            {disk(DiskTmpfs, loadClients32, opsPerSecond, 0.95), ""},
		"tmpfs, slower":    {disk(DiskTmpfs, loadClients1, opsPerSecond, 0.85), "want at least 1"},
	} {
		err := Check(tc.result)
		if tc.want == "" && err != nil {
			t.Errorf("%s: Check() = %v, want nil", name, err)
		}
		missed := errors.Is(err, ErrMissed) && strings.Contains(err.Error(), tc.want)
		if tc.want != "" && !missed {
			t.Errorf("%s: Check() = %v, want ErrMissed with %q", name, err, tc.want)
		}
	}
}
