package storm

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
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
	{name: "unrecovered", unit: "trials", about: "1 if the trial ended during its longest outage, otherwise 0"},
	{
		name:  "time_to_leader",
		unit:  "ms",
		about: "time from the first fault to the next leader; absent if there was none",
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
	{name: "missed", unit: "faults", about: "faults that were not injected, because they found no target in time"},
	{
		name:  "failed",
		unit:  "trials",
		about: "1 if the trial violated an invariant, lost a write or ended without a leader, otherwise 0",
	},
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
