package storm

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/bench/clusterbench"
)

// This file runs an experiment on real etcd-dv and stock etcd processes instead of the simulator.
// Parameter combinations that real processes cannot reproduce are omitted and reported. The results
// are in wall-clock time, and are never plotted or compared together with simulated results.

// realTransports maps each supported transport to the binary and flags of its members.
var realTransports = map[string]struct {
	system string
	args   []string
}{
	"stock":         {clusterbench.Stock, nil},
	"stock-lan":     {clusterbench.Stock, nil},
	"dv":            {clusterbench.DV, nil},
	"dv-no-arbiter": {clusterbench.DV, []string{"--dv-elections=off"}},
	"dv-no-relays":  {clusterbench.DV, []string{"--dv-relays=off"}},
}

// maxRealMembers limits the number of processes on one machine, and maxReal limits how long one
// cluster runs.
const (
	maxRealMembers = 9
	maxReal        = 10 * time.Minute
)

// unsupportedReason returns why real processes cannot run the parameter combination c, or "" if
// they can.
func (s *Spec) unsupportedReason(c *Cell) string {
	switch {
	case !slices.Contains(realNames(), c.Value("transport")):
		return "transport=" + c.Value("transport")
	case c.int("members") > maxRealMembers:
		return fmt.Sprintf("members=%s (at most %d)", c.Value("members"), maxRealMembers)
	case !slices.Contains(clusterbench.TrialFaults(), c.Value("fault")):
		return "fault=" + c.Value("fault")
	case strings.HasPrefix(c.Value("fault"), "crash-") && c.int("crashes") != 1:
		return "crashes=" + c.Value("crashes")
	case c.float("loss") != 0:
		return "loss=" + c.Value("loss")
	case c.int("skew") != 0:
		return "skew=" + c.Value("skew")
	case s.Duration+s.WarmUp > maxReal:
		return fmt.Sprintf("warm_up and duration of more than %v", maxReal)
	case s.ofCell(c).Heartbeat%time.Millisecond != 0 || s.ofCell(c).Election%time.Millisecond != 0:
		return fmt.Sprintf("timers that are not whole milliseconds (%s with heartbeat=%s election=%s)", c.Value("transport"), c.Value("heartbeat"), c.Value("election"))
	case !c.bool("checkquorum"):
		return "checkquorum=false (etcd always enables it)"
	}
	return ""
}

func realNames() (names []string) {
	for _, t := range Transports() {
		if _, ok := realTransports[t.Name]; ok {
			names = append(names, t.Name)
		}
	}
	return names
}

// ErrNoRealCells is returned by ForReal if none of the experiment's parameter combinations can be
// run with real processes.
var ErrNoRealCells = errors.New("none of the experiment's parameter combinations can be run with real processes")

// ForReal restricts s to the parameter combinations that real etcd processes can run, and returns
// descriptions of the omitted settings. If seeds is not 0, it replaces the number of seeds per
// combination. Real processes always use the local network, so of several combinations that differ
// only in their network model, only the first is kept.
func (s *Spec) ForReal(seeds uint64) (left []string, err error) {
	var cells []Cell
	seen := map[string]bool{}
	for i := range s.Cells {
		c := &s.Cells[i]
		why := s.unsupportedReason(c)
		values := slices.Clone(c.values)
		values[dimensionIndex("link")] = ""
		if key := strings.Join(values, " "); why == "" && seen[key] {
			why = "link=" + c.Value("link") + " (real trials use the local network)"
		} else if why == "" {
			seen[key] = true
			cells = append(cells, *c)
		}
		if why != "" && !slices.Contains(left, why) {
			left = append(left, why)
		}
	}
	if s.Size != defaultSize {
		left = append(left, fmt.Sprintf("workload.size=%d (writes are about 30 bytes)", s.Size))
	}
	if len(cells) == 0 {
		return left, fmt.Errorf("%w: unsupported settings: %s", ErrNoRealCells, strings.Join(left, ", "))
	}
	s.Cells, s.Real = cells, true
	if seeds != 0 {
		s.Seeds = seeds
	}
	return left, nil
}

// RealRunner returns a Runner that uses real processes instead of the simulator. ForReal must have
// been called.
func (s *Spec) RealRunner(ctx context.Context, programs clusterbench.Programs) (Runner, error) {
	if !s.Real {
		return nil, errors.New("cannot run the experiment with real processes: call Spec.ForReal first")
	}
	return &realRunner{ctx, s, programs}, nil
}

type realRunner struct {
	ctx      context.Context
	spec     *Spec
	programs clusterbench.Programs
}

func (t *realRunner) Close() error { return nil }

// real returns the configuration, including the seed and binaries, for one execution of the
// experiment on real processes. trial is the number of the execution.
func (s *Spec) real(trial uint64, programs clusterbench.Programs) clusterbench.TrialConfig {
	c, seed := s.trial(trial)
	cfg := s.ofCell(c)
	cfg.Programs, cfg.Seed = programs, seed
	return cfg
}

// ofCell returns the real-process configuration for the parameter combination c, without the seed
// and the binaries.
func (s *Spec) ofCell(c *Cell) clusterbench.TrialConfig {
	transport := realTransports[c.Value("transport")]
	cfg := clusterbench.TrialConfig{
		System: transport.system, Args: transport.args, Members: c.int("members"), Fault: c.Value("fault"),
		Heartbeat: c.time("heartbeat"), Election: c.time("election"), PreVote: c.bool("prevote"),
		WarmUp: s.WarmUp, Duration: s.Duration, Rate: s.Rate,
	}
	if transportOf(c.Value("transport")).LAN {
		cfg.Heartbeat, cfg.Election = cfg.Heartbeat/lanFactor, cfg.Election/lanFactor
	}
	return cfg
}

func (t *realRunner) Try(trial uint64) (Result, error) {
	r, err := clusterbench.RunTrial(t.ctx, t.spec.real(trial, t.programs))
	switch {
	case err == nil:
		return t.spec.realResult(trial, &r), nil
	case t.ctx.Err() != nil:
		return Result{}, ErrInterrupted
	case errors.Is(err, clusterbench.ErrUnavailable):
		return Result{}, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	// The failure is recorded as a result and not returned as an error, because the experiment may
	// be looking for failures.
	return failed(trial, err.Error()), nil
}

func (s *Spec) realResult(trial uint64, r *clusterbench.TrialResult) Result {
	res := failed(trial, "")
	set := func(name string, v float64) { res.Values[metricIndex(name)] = v }
	set("failed", 0)
	if !r.Led {
		res.Failure = "no leader at the end of the measurement"
		set("failed", 1)
	}
	set("elections", float64(r.Elections))
	set("terms", float64(r.Terms))
	set("time_to_leader", math.NaN())
	if r.TimeToLeader >= 0 {
		set("time_to_leader", r.TimeToLeader.Seconds()*1e3)
	}
	set("unavailable", r.Unavailable.Seconds()*1e3)
	set("ops", float64(r.Acked)/s.Duration.Seconds())
	return res
}

// realMetrics lists the metrics that can be measured with real processes.
var realMetrics = []string{"elections", "terms", "time_to_leader", "unavailable", "ops", "failed"}

// RealTrial estimates how long one measurement with real processes takes, including the time for
// the cluster to start and settle.
func (s *Spec) RealTrial() time.Duration { return s.WarmUp + s.Duration + 12*time.Second }

// Measures reports whether the experiment measures a metric. Some metrics are available only in the
// simulator.
func (s *Spec) Measures(metric string) bool { return !s.Real || slices.Contains(realMetrics, metric) }

// unit returns the axis label for a metric. For a time metric, the label states whether it is
// simulated or wall-clock time.
func (s *Spec) unit(metric int) string {
	if !metrics[metric].time {
		return metrics[metric].unit
	}
	return metrics[metric].unit + ", " + s.clock()
}

// clock describes whether the experiment uses simulated or wall-clock time.
func (s *Spec) clock() string {
	if s.Real {
		return "wall-clock time, real processes"
	}
	return "simulated time"
}
