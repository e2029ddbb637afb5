package clusterbench

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/integration/rig/measure"
)

const (
	// electionMs is etcd's default election timeout.
	electionMs = 1000
	// slack is the tolerated run-to-run variation of availability, in percentage points.
	slack = 5
	// minWriteRatio is the fraction of stock etcd's writes that etcd-dv must reach. If stock etcd
	// completes fewer than fewWrites, a single write is enough.
	minWriteRatio = 0.8
	fewWrites     = 100
	// gapSlackMs is the tolerated run-to-run variation of the longest gap between writes.
	gapSlackMs = 50
	// minKeptPercent is the percentage of its normal write rate that etcd-dv must keep while a
	// malicious member campaigns continuously.
	minKeptPercent = 50
)

// goals holds the upper bounds on etcd-dv's failover metrics with one writer, by fault.
var goals = map[any]measure.Numbers{
	Kill:  {"p50_ms": 15, "p99_ms": 50, "not_within": 0, "failed": 0},
	Stop:  {"p50_ms": 60, "p99_ms": 120, "not_within": 0, "failed": 0},
	Cut:   {"p50_ms": 60, "p99_ms": 120, "not_within": 0, "failed": 0},
	Stall: {"max_ms": 1.2 * electionMs, "not_within": 0, "failed": 0},
}

// sidecarGoals holds the upper bounds on the failover time of stock etcd with sidecars, as a
// fraction of the time without them.
var sidecarGoals = map[any]float64{Kill: 0.1, Stop: 0.1, Stall: 0.7}

// latencyGoals holds the upper bounds on the latency of requests through a follower, as a multiple
// of the latency through the leader. The key is the cluster size, the client count and the
// round-trip time in milliseconds.
var latencyGoals = map[[3]any]float64{{3, 1, 50.0}: 1.15, {3, 1, 2.0}: 1.35, {5, 1, 50.0}: 1.6}

// A diskGoal bounds the median ratio of a metric to that of stock etcd. The bound is an upper one
// for latency, and a lower one for throughput.
type diskGoal struct {
	metric string
	bound  float64
}

// diskGoals holds the goals for the disk and the round-trip time of DefaultDisk, by load and mode.
var diskGoals = map[[2]any]diskGoal{
	{loadClients32, ModeDefault}:   {opsPerSecond, 1.3},
	{loadClients32, ModePipeline}:  {opsPerSecond, 1.5},
	{loadKubernetes, ModeDefault}:  {"p50_ms", 0.6},
	{loadKubernetes, ModePipeline}: {"p50_ms", 0.45},
	{loadSlowLeader, ModePipeline}: {opsPerSecond, 2},
}

// ErrMissed is returned when a goal is missed.
var ErrMissed = errors.New("performance goal missed")

// Check compares a benchmark result with the project's performance goals. It returns an error that
// wraps ErrMissed if r misses a goal or was skipped. A result for which no goal is defined passes.
func Check(r measure.Result) error {
	if r.Skipped != "" {
		return fmt.Errorf("%w: %s: was not measured: %s", ErrMissed, r.Name, r.Skipped)
	}
	var errs []error
	missed := func(is bool, name, want string, bound float64) {
		if is {
			errs = append(errs, fmt.Errorf("%w: %s: %s is %s, want at %s %s; with stock etcd it is %s", ErrMissed, r.Name, name, measure.Format(r.Ours[name]), want, measure.Format(bound), measure.Format(r.Base[name])))
		}
	}
	most := func(name string, bound float64) { missed(r.Ours[name] > bound, name, "most", bound) }
	least := func(name string, bound float64) { missed(r.Ours[name] < bound, name, "least", bound) }
	switch observed := slices.Contains(r.Systems[:], Sidecar); r.Bench {
	case "quiet":
		// With sidecars, only the elections that they trigger count, and not those that raft starts
		// itself.
		if observed {
			most("posts", 0)
			break
		}
		if most("changes", r.Base["changes"]); r.Setting["throttle_percent"] == 0 {
			most("changes", 0)
		}
	case "attack":
		least("kept_percent", minKeptPercent)
	case "failover":
		if share, ok := sidecarGoals[r.Setting["fault"]]; observed {
			if ok {
				most("p50_ms", share*r.Base["p50_ms"])
			}
			break
		}
		if r.Setting["writers"] != 1 {
			break
		}
		for name, bound := range goals[r.Setting["fault"]] {
			most(name, bound)
		}
	case "join": // fail only if the whole confidence interval shows etcd-dv to be slower
		for name, i := range r.Ratio {
			if i.Lo > 1 {
				errs = append(errs, fmt.Errorf("%w: %s: %s is %v times that of stock etcd", ErrMissed, r.Name, name, i))
			}
		}
	case "partition":
		least("available_percent", r.Base["available_percent"]-slack)
		least("reach_percent", r.Base["reach_percent"]-slack)
	case "links":
		if least("writes", 1); r.Base["writes"] >= fewWrites {
			least("writes", minWriteRatio*r.Base["writes"])
		}
		if r.Setting["stalls"] == true {
			most("longest_gap_ms", r.Base["longest_gap_ms"]+gapSlackMs)
		} else if r.Setting["cuts"] != true {
			most("changes", 0)
		}
		most("back_ms", r.Base["back_ms"]/minWriteRatio)
	case "disk":
		errs = checkDisk(r)
	case "latency":
		if bound, ok := latencyGoals[[3]any{r.Setting["members"], r.Setting["clients"], r.Setting["rtt_ms"]}]; ok {
			most("put_slowdown", bound)
			most("get_slowdown", bound)
		}
	}
	return errors.Join(errs...)
}

// checkDisk returns the goals that a result of RunDisk misses.
func checkDisk(r measure.Result) []error {
	missed := func(metric, want string, bound float64) []error {
		return []error{fmt.Errorf("%w: %s: in the %v mode, %s is %v times that of the baseline, want at %s %v", ErrMissed, r.Name, r.Setting["mode"], metric, r.Ratio[metric], want, bound)}
	}
	load, mode, defaults := r.Setting["load"], r.Setting["mode"], DefaultDisk()
	if g, ok := diskGoals[[2]any{load, mode}]; ok && r.Setting["disk"] == defaults.Disk && r.Setting["rtt_ms"] == measure.Millis(defaults.RTT) {
		switch ratio, ok := r.Ratio[g.metric]; {
		case !ok:
			return []error{fmt.Errorf("%w: %s: %s was not measured", ErrMissed, r.Name, g.metric)}
		case g.metric == opsPerSecond && ratio.Median < g.bound:
			return missed(g.metric, "least", g.bound)
		case g.metric != opsPerSecond && ratio.Median > g.bound:
			return missed(g.metric, "most", g.bound)
		}
	}
	// On any disk, the default mode fails if the whole confidence interval shows it to be slower.
	if mode == ModeDefault && (load == loadClients1 || load == loadClients32 || load == loadClients256) && r.Ratio[opsPerSecond].Hi < 1 {
		return missed(opsPerSecond, "least", 1)
	}
	return nil
}
