package storm

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// A metric is a quantity that is measured in each trial.
type metric struct {
	name          string
	unit          string
	about         string
	simulatedOnly bool
}

// isTime reports whether the metric is a time, for which expectations may use durations.
func (m *metric) isTime() bool { return m.unit == "ms" }

// metrics lists all metrics, in the order of the columns of the results file.
var metrics = []metric{
	{name: "unavailable", unit: "ms", about: "longest outage, or 0 if there was none"},
	{name: "downtime", unit: "ms", about: "sum of all outages"},
	{name: "unrecovered", unit: "trials", about: "1 if the trial ended in its longest outage or that of its last fault"},
	{
		name:  "time_to_leader",
		unit:  "ms",
		about: "time from the first fault to the next leader; absent if the old one kept working",
	},
	{name: "elections", unit: "elections", about: "elections that produced a leader"},
	{name: "terms", unit: "terms", about: "rise of the term during the trial"},
	{
		name:          "rounds",
		unit:          "rounds",
		about:         "most terms in one election in which vote requests were delivered",
		simulatedOnly: true,
	},
	{name: "gave_up", unit: "elections", about: "elections that the arbiter of some member left to raft's timers"},
	{
		name:          "delivered_campaigns",
		unit:          "campaigns",
		about:         "most campaigns in one election whose vote requests were delivered",
		simulatedOnly: true,
	},
	{
		name:          "campaigns",
		unit:          "campaigns",
		about:         "most campaigns in one election, whether or not their vote requests were delivered",
		simulatedOnly: true,
	},
	{name: "split_votes", unit: "rounds", about: "rounds that did not produce a leader", simulatedOnly: true},
	{name: "ops", unit: "1/s", about: "acknowledged writes of the workload per second"},
	{name: "latency", unit: "ms", about: "median latency of the workload's writes"},
	{name: "tail_latency", unit: "ms", about: "99th percentile of that latency"},
	{
		name:          "ordered",
		unit:          "%",
		about:         "share of appends, vote requests and transfers that arrived by ordered delivery",
		simulatedOnly: true,
	},
	{
		name:          "messages_per_op",
		unit:          "messages",
		about:         "raft messages per acknowledged write",
		simulatedOnly: true,
	},
	{
		name:          "bytes_per_op",
		unit:          "B",
		about:         "bytes of frames, rows and acknowledgements per acknowledged write, without packet headers",
		simulatedOnly: true,
	},
	{name: "missed", unit: "faults", about: "faults that found no target in time, or had no effect"},
	{
		name:  "failed",
		unit:  "trials",
		about: "1 if the trial violated an invariant, lost a write or ended without a leader, otherwise 0",
	},
}

// value returns the value that statistics use for a trial of the given side. It is infinite if the trial never
// reached the event that the metric waits for, and NaN if the metric does not apply.
func (r *Result) value(side Side, metric string) float64 {
	if side == Real && metrics[metricIndex(metric)].simulatedOnly {
		return math.NaN()
	}

	v := r.stored(metric)
	leaderless := r.Failure == noLeader
	endsInOutage := leaderless || r.stored("unrecovered") > 0
	electsNobody := endsInOutage && math.IsNaN(r.stored("time_to_leader"))

	var never bool
	switch metric {
	case "unavailable", "downtime":
		never = endsInOutage
	case "time_to_leader":
		never = electsNobody
	case "rounds", "delivered_campaigns", "campaigns":
		never = leaderless || electsNobody
	case "latency", "tail_latency":
		never = v >= measure.Millis(timeline.FailedLatency)
	case "messages_per_op", "bytes_per_op":
		never = math.IsNaN(v) && r.stored("ops") == 0
	default:
		return v // The other metrics count what happened within the trial.
	}

	if never || r.aborted() {
		return math.Inf(1)
	}
	return v
}

// Metrics returns the names of all metrics in column order.
func Metrics() (names []string) {
	for i := range metrics {
		names = append(names, metrics[i].name)
	}
	return names
}

func metricIndex(name string) int {
	return slices.IndexFunc(metrics, func(m metric) bool { return m.name == name })
}

// checkStatistic returns an error unless both the metric and the statistic exist.
func checkStatistic(metric, stat string) error {
	var errs []error
	if metricIndex(metric) < 0 {
		errs = append(errs, fmt.Errorf("unknown metric %q: use any of %s", metric, strings.Join(Metrics(), ", ")))
	}
	if !slices.Contains(measure.Statistics, stat) {
		all := strings.Join(measure.Statistics, ", ")
		errs = append(errs, fmt.Errorf("unknown statistic %q: use any of %s", stat, all))
	}
	return errors.Join(errs...)
}
