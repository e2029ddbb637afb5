package storm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"time"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// realOverhead estimates the time that a cluster of real processes takes to start, recover and stop.
const realOverhead = 5 * time.Second

// Processes returns the configuration of real processes for a cell, without the programs and the seed.
// The error names each setting that real processes cannot reproduce. The faults are not checked.
func (s *Spec) Processes(c *Cell) (clusterbench.TrialConfig, error) {
	transport := transportOf(c.Value("transport"))
	heartbeat, election := c.raftTimers()

	cfg := clusterbench.TrialConfig{
		System: clusterbench.Stock,
		Args: []string{
			fmt.Sprintf("--heartbeat-interval=%d", heartbeat.Milliseconds()),
			fmt.Sprintf("--election-timeout=%d", election.Milliseconds()),
			"--pre-vote=" + c.Value("prevote"),
		},
		Members:     c.int("members"),
		RTT:         c.time("rtt"),
		Loss:        c.float("loss"),
		Distances:   c.Distances,
		FirstLeader: c.FirstLeader,
		Priorities:  c.Priorities,
		Timeline:    c.Timeline,
		WarmUp:      s.WarmUp,
		Duration:    s.Duration,
		Rate:        c.Rate,
		Size:        c.Size,
	}
	if !transport.Stock {
		cfg.System = clusterbench.DV
		cfg.Args = append(cfg.Args, c.dvFlags()...)
	}

	var errs []error
	require := func(supported bool, dimension, reason string) {
		if !supported {
			errs = append(errs, fmt.Errorf("real processes cannot run %s=%s: %s",
				dimension, c.Value(dimension), reason))
		}
	}
	hasFlags := transport.Stock || (transport.RowAcks && transport.Retransmit)
	require(hasFlags, "transport", "etcd-dv has no such switch")
	require(c.Value("link") == "ethernet", "link", "describe the network with rtt and loss")
	require(c.int("skew") == 0, "skew", "partition a minority in the timeline instead")
	require(heartbeat%time.Millisecond == 0, "heartbeat", "etcd's timers are whole milliseconds")
	require(c.bool("checkquorum"), "checkquorum", "etcd always enables it")
	return cfg, errors.Join(errs...)
}

// dvFlags returns the cell's flags that only etcd-dv has, without those that have their default values.
func (c *Cell) dvFlags() (flags []string) {
	transport := transportOf(c.Value("transport"))
	if !transport.Arbiter {
		flags = append(flags, "--dv-elections=off")
	}
	if !transport.Relays {
		flags = append(flags, "--dv-disable=relays")
	}
	if threshold := c.Value("suspect_after"); threshold != automatic {
		flags = append(flags, "--dv-suspect-after="+threshold)
	}
	if c.Value("delivery") == "ordered" {
		flags = append(flags, "--dv-delivery=ordered")
	}
	return flags
}

// RealTrial estimates how long one trial takes on real processes.
func (s *Spec) RealTrial() time.Duration { return s.WarmUp + s.Duration + realOverhead }

// RealRunner returns a Runner that starts real processes, which it stops when ctx is done.
func (s *Spec) RealRunner(ctx context.Context, programs clusterbench.Programs) Runner {
	return &realRunner{ctx: ctx, spec: s, programs: programs}
}

type realRunner struct {
	ctx      context.Context
	spec     *Spec
	programs clusterbench.Programs
}

func (t *realRunner) Close() error { return nil }

func (t *realRunner) Try(trial uint64) (Result, error) {
	c, seed := t.spec.trial(trial)
	cfg, err := t.spec.Processes(c)
	cfg.Programs = t.programs
	cfg.Seed = seed
	if err := errors.Join(err, cfg.Validate()); err != nil {
		return Result{}, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}

	// A second Ctrl-C must not end the process before it has removed the cluster and its files.
	_, stop := signal.NotifyContext(t.ctx, os.Interrupt)
	defer stop()

	r, err := clusterbench.RunTrial(t.ctx, cfg)
	switch {
	case t.ctx.Err() != nil:
		return Result{}, ErrInterrupted
	case errors.Is(err, clusterbench.ErrUnavailable):
		return Result{}, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}

	result := t.spec.realResult(trial, &r)
	if err != nil {
		// The failure is a result, because the experiment may be looking for failures.
		result = failed(trial, err.Error())
	}
	result.Faults = r.Faults
	return result, nil
}

func (s *Spec) realResult(trial uint64, r *clusterbench.TrialResult) Result {
	failure := ""
	if !r.Led {
		failure = noLeader
	}

	return newResult(trial, failure, map[string]float64{
		"unavailable":    measure.Millis(r.Outages.Longest),
		"downtime":       measure.Millis(r.Outages.Total),
		"unrecovered":    indicator(r.Outages.Ongoing),
		"time_to_leader": optionalMillis(r.TimeToLeader),
		"elections":      float64(r.Elections),
		"terms":          float64(r.Terms),
		"gave_up":        float64(r.GaveUp),
		"ops":            float64(r.Acked) / s.Duration.Seconds(),
		"latency":        optionalMillis(r.Latencies.Median),
		"tail_latency":   optionalMillis(r.Latencies.P99),
		"missed":         float64(timeline.Missed(r.Faults)),
	})
}
