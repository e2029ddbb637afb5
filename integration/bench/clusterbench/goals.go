package clusterbench

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/storm/presets"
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

// These are the goals of ordered delivery, relative to direct delivery.
const (
	// maxOrderedCost bounds the ratios of the median put, of the packets per put, and of idle CPU time.
	maxOrderedCost = 1.2
	// maxOrderedLatency replaces it for the median put with more than three close members, or with a
	// distant follower.
	maxOrderedLatency = 1.5
	// minOrderedRate bounds the ratio of the puts per second with many clients.
	minOrderedRate = 0.85
	// orderedFailoverMs is how much longer a failover may take, apart from two syncs.
	orderedFailoverMs = 80
)

// MaxKubernetesIdleCost bounds the ratio of the CPU time beside an idle API server.
const MaxKubernetesIdleCost = 1.3

// These apply to all rows of RunCost. CostRows has the rest of the budget.
const (
	maxCostMemory = 1.25
	// minCostTurns is the least number of ratios whose 95 % interval excludes the best and the worst of them.
	minCostTurns = 9
	// maxCostDoubt is the share by which a median may miss its limit if its interval reaches the limit.
	// Otherwise enough noise would let any result pass.
	maxCostDoubt = 0.05
)

// With FailoverConfig.Request, the slowest failover may take requestFailoverMs and requestFailoverTrips round trips.
const (
	requestFailoverMs    = 200
	requestFailoverTrips = 12
)

// failoverGoals holds the upper bounds on etcd-dv's failover metrics with one writer, by fault.
var failoverGoals = map[string]measure.Numbers{
	Kill:  {"p50_ms": 15, "p99_ms": 50, "not_within": 0, "failed": 0},
	Stop:  {"p50_ms": 60, "p99_ms": 120, "not_within": 0, "failed": 0},
	Cut:   {"p50_ms": 60, "p99_ms": 120, "not_within": 0, "failed": 0},
	Stall: {"max_ms": 1.2 * electionMs, "not_within": 0, "failed": 0},
}

// sidecarGoals holds the upper bounds on the failover time of stock etcd with sidecars, as a
// fraction of the time without them.
var sidecarGoals = map[string]float64{Kill: 0.1, Stop: 0.1, Stall: 0.7}

// latencyGoals holds the upper bounds on the median ratios to stock etcd, by the name of the comparison. Only
// the default load has these names.
var latencyGoals = map[string]measure.Numbers{
	nearZones: {writeMedian: 0.85, eventMedian: 0.75, readMedian: 0.35, writeTail: 1, writeCPU: 1.1},
	farZones:  {writeMedian: 0.85, eventMedian: 0.70, readMedian: 0.35, writeTail: 1, writeCPU: 1.1},
}

// minDiskRate bounds the median ratio of the puts per second of the load clients-32, with the disk and the
// round-trip time of DefaultDisk.
const minDiskRate = 1.3

// minLargeTurns is the least number of ratios whose median excludes the best and the worst of them.
const minLargeTurns = 3

// LargeLimit returns the upper bound on the duration of a row of RunLarge, as a multiple of stock etcd's.
func LargeLimit(row string) float64 {
	switch row {
	case "replace":
		return 0.6
	case "restart":
		return 0.75
	case "burst": // On loopback, the CPU is the limit.
		return 1.3
	}
	return 1.1
}

// watchGoals holds the bounds on the ratios to stock etcd, by row of RunWatch: lower bounds for rates, and upper
// bounds for times. They apply on a tmpfs, because slow syncs add the same wait to both systems.
var watchGoals = map[string]measure.Numbers{
	rowPast:      {firstEvent: 0.1},
	rowLock:      {handoversPerSecond: 3},
	rowReplay:    {eventsPerSecond: 5, slowestPut: 1},
	rowQuietKeys: {slowestPut: 1},
}

// ErrMissed is returned when a goal is missed.
var ErrMissed = errors.New("performance goal missed")

// Check compares a benchmark result with the project's performance goals. It returns an error that
// wraps ErrMissed if r misses a goal or was skipped. A result for which no goal is defined passes.
func Check(r measure.Result) error {
	if r.Skipped != "" {
		return fmt.Errorf("%w: %s: was not measured: %s", ErrMissed, r.Name, r.Skipped)
	}

	v := &verdict{Result: r}
	switch r.Bench {
	case "attack":
		v.atLeast("kept_percent", minKeptPercent)
	case "cost":
		v.checkCost()
	case "delivery":
		v.checkDelivery()
	case "disk":
		v.checkDisk()
	case "failover":
		v.checkFailover()
	case "kubernetes":
		v.checkKubernetes()
	case "large":
		v.checkLarge()
	case "latency":
		v.checkLatency()
	case "links":
		v.checkLinks()
	case "partition":
		v.atLeast("available_percent", r.Base["available_percent"]-slack)
		v.atLeast("reach_percent", r.Base["reach_percent"]-slack)
	case "quiet":
		v.checkQuiet()
	case "watch":
		v.checkWatch()
	}
	return errors.Join(v.missed...)
}

// A verdict collects the goals that a result misses.
type verdict struct {
	measure.Result
	missed []error
}

func (v *verdict) missf(format string, args ...any) {
	v.missed = append(v.missed, fmt.Errorf("%w: %s: %s", ErrMissed, v.Name, fmt.Sprintf(format, args...)))
}

func (v *verdict) atMost(metric string, bound float64) {
	if v.Ours[metric] > bound {
		v.missValue(metric, "at most", bound)
	}
}

func (v *verdict) atLeast(metric string, bound float64) {
	if v.Ours[metric] < bound {
		v.missValue(metric, "at least", bound)
	}
}

func (v *verdict) missValue(metric, want string, bound float64) {
	baseline := "stock etcd"
	if v.Systems[1] == withDirect {
		baseline = "direct delivery"
	}

	v.missf("%s is %s, want %s %s; with %s it is %s",
		metric, measure.Format(v.Ours[metric]), want, measure.Format(bound), baseline, measure.Format(v.Base[metric]))
}

func (v *verdict) missRatio(metric, want string, bound float64) {
	v.missf("%s is %v times that of the baseline, want %s %v", metric, v.Ratio[metric], want, bound)
}

func (v *verdict) hasSidecars() bool {
	return slices.Contains(v.Systems[:], withSidecars)
}

// hasEnoughTurns reports whether the intervals can be judged. If not, it records that as a miss.
func (v *verdict) hasEnoughTurns(least int) bool {
	if v.Pairs < least {
		v.missf("%d turns are too few to judge: use at least %d over all pairs", v.Pairs, least)
		return false
	}
	return true
}

func (v *verdict) checkCost() {
	// A variant or a second baseline changes the name, and has no goals.
	rows, _ := selectByName(CostRows(), []string{v.Name})
	if len(rows) == 0 || !v.hasEnoughTurns(minCostTurns) {
		return
	}

	v.checkCostRatio(rows[0].Metric, rows[0].Limit)
	v.checkCostRatio(costMemory, maxCostMemory)
	v.atMost("terms", 0)
	v.atMost("route_changes", 0)
}

func (v *verdict) checkKubernetes() {
	if v.Name == "idle" && v.hasEnoughTurns(minCostTurns) {
		v.checkCostRatio(costIdleCPU, MaxKubernetesIdleCost)
		v.atMost("terms", 0)
	}
}

// checkCostRatio checks that the interval of a ratio reaches the limit, and that its median is close.
func (v *verdict) checkCostRatio(metric string, limit float64) {
	ratio, measured := v.Ratio[metric]
	want := "at most"
	reaches := ratio.Lo <= limit
	isClose := ratio.Median <= limit*(1+maxCostDoubt)
	if strings.HasSuffix(metric, "_per_s") {
		want = "at least"
		reaches = ratio.Hi >= limit
		isClose = ratio.Median >= limit*(1-maxCostDoubt)
	}

	const miss = "%s is %v times that of the baseline, want %s %v"
	switch {
	case !measured:
		v.missf("%s was not measured", metric)
	case !reaches:
		v.missf(miss, metric, ratio, want, limit)
	case !isClose:
		v.missf(miss+": the result is too noisy, so use an idle machine or more pairs or turns", metric, ratio, want, limit)
	}
}

// checkDelivery reports a ratio only if its whole confidence interval misses the goal.
func (v *verdict) checkDelivery() {
	ratioAtMost := func(metric string, bound float64) {
		if v.Ratio[metric].Lo > bound {
			v.missf("%s is %v times that of direct delivery, want at most %v", metric, v.Ratio[metric], bound)
		}
	}

	switch v.Setting["clients"] {
	case nil:
		v.atMost("p50_ms", v.Base["p50_ms"]+orderedFailoverMs+measure.Millis(2*deliverySync))
		v.atMost("not_within", 0)

	case 0:
		ratioAtMost("idle_cpu_percent", maxOrderedCost)

	case 1:
		manyAndClose := v.Setting["members"] != minMembers && v.Setting["network"] == NetworkClose
		if manyAndClose || v.Setting["network"] == NetworkDistant {
			ratioAtMost("p50_ms", maxOrderedLatency)
		} else {
			ratioAtMost("p50_ms", maxOrderedCost)
		}
		ratioAtMost("packets_per_put", maxOrderedCost)

	default:
		if rate := v.Ratio["puts_per_s"]; rate.Hi < minOrderedRate {
			v.missf("puts_per_s is %v times that of direct delivery, want at least %v", rate, minOrderedRate)
		}
		ratioAtMost("packets_per_put", maxOrderedCost)
	}
}

func (v *verdict) checkDisk() {
	defaults := DefaultDisk()
	onDefaultDisk := v.Setting["disk"] == defaults.Disk && v.Setting["rtt_ms"] == measure.Millis(defaults.RTT)
	if onDefaultDisk && v.Setting["load"] == loadClients32 && v.Ratio[opsPerSecond].Median < minDiskRate {
		v.missRatio(opsPerSecond, "at least", minDiskRate)
	}
	if len(v.missed) > 0 {
		return
	}

	// On any disk, etcd-dv fails if the whole confidence interval shows it to be slower.
	plainPuts := slices.Contains([]any{loadClients1, loadClients32, loadClients256}, v.Setting["load"])
	if plainPuts && v.Ratio[opsPerSecond].Hi < 1 {
		v.missRatio(opsPerSecond, "at least", 1)
	}
}

func (v *verdict) checkFailover() {
	if request, _ := v.Setting["request"].(string); request != "" {
		v.checkRequestFailover(request)
		return
	}

	// A fault may have several names.
	fault, _ := v.Setting["fault"].(string)
	for _, known := range Faults() {
		if presets.Named(known).Name == presets.Named(fault).Name {
			fault = known
		}
	}
	if v.hasSidecars() {
		if share, ok := sidecarGoals[fault]; ok {
			v.atMost("p50_ms", share*v.Base["p50_ms"])
		}
		return
	}

	if v.Setting["writers"] == 1 {
		for metric, bound := range failoverGoals[fault] {
			v.atMost(metric, bound)
		}
	}
}

// checkRequestFailover checks the failover of a cluster that has only one client.
func (v *verdict) checkRequestFailover(request string) {
	v.atMost("not_within", 0)
	if ratio, measured := v.Ratio["p50_ms"]; !measured || ratio.Lo > 1 {
		v.missf("p50_ms is %v times that of the baseline, want at most 1", ratio)
	}
	if request == RequestNone || v.hasSidecars() {
		return
	}

	rtt, _ := v.Setting["rtt_ms"].(float64)
	v.atMost("max_ms", requestFailoverMs+requestFailoverTrips*rtt)
	v.atMost("failed", 0)
}

func (v *verdict) checkLarge() {
	if v.hasEnoughTurns(minLargeTurns) {
		v.checkCostRatio(largeDuration, LargeLimit(v.Name))
	}
	v.atMost("failed", v.Base["failed"])
}

func (v *verdict) checkLatency() {
	if !v.hasEnoughTurns(minCostTurns) {
		return
	}

	// With another load, setting or baseline, writes must merely be no slower.
	goals, hasGoals := latencyGoals[v.Name]
	if !hasGoals || v.Setting["baseline"] == DV {
		v.checkCostRatio(writeMedian, 1)
		return
	}

	for _, metric := range slices.Sorted(maps.Keys(goals)) {
		ratio, measured := v.Ratio[metric]
		if !measured {
			v.missf("%s was not measured", metric)
		} else if ratio.Median > goals[metric] {
			v.missRatio(metric, "at most", goals[metric])
		}
	}
}

func (v *verdict) checkWatch() {
	row, _ := v.Setting["row"].(string)
	goals := watchGoals[row]
	if v.Setting["disk"] != DiskTmpfs || goals == nil || !v.hasEnoughTurns(minLargeTurns) {
		return
	}

	for _, metric := range slices.Sorted(maps.Keys(goals)) {
		v.checkCostRatio(metric, goals[metric])
	}
}

func (v *verdict) checkLinks() {
	v.atLeast("writes", 1)
	if v.Base["writes"] >= fewWrites {
		v.atLeast("writes", minWriteRatio*v.Base["writes"])
	}

	// A link that stalls or is cut looks like a failed member, so the leader may change.
	if v.Setting["stalls"] == true {
		v.atMost("longest_gap_ms", v.Base["longest_gap_ms"]+gapSlackMs)
	} else if v.Setting["cuts"] != true {
		v.atMost("changes", 0)
	}

	v.atMost("back_ms", v.Base["back_ms"]/minWriteRatio)
}

func (v *verdict) checkQuiet() {
	// With sidecars, only the elections that they trigger count, and not those that raft starts.
	if v.hasSidecars() {
		v.atMost("posts", 0)
		return
	}

	// All members have the same load and limit, so none is worse off than the others.
	v.atMost("drained", 0)
	v.atMost("transfers", 0)

	v.atMost("changes", v.Base["changes"])
	if v.Setting["throttle_percent"] == 0 {
		v.atMost("changes", 0)
	}
}
