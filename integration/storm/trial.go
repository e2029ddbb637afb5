package storm

import (
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
)

// simulated returns the simulator's configuration for a trial.
func (s *Spec) simulated(trial uint64) (simulate.Config, simulate.Lab, error) {
	c, seed := s.trial(trial)
	transport := transportOf(c.Value("transport"))

	cfg := simulate.Config{
		Seed:     seed,
		Members:  c.int("members"),
		Duration: s.Duration,
		Options:  c.options(),
	}

	link, err := sim.ModelByName(c.Value("link"))
	if rtt := c.time("rtt"); rtt != 0 {
		link.Faults.Delay = rtt / 2
	}

	heartbeat, timeout := c.raftTimers()
	lab := simulate.Lab{
		Link:         link,
		Loss:         c.float("loss"),
		Distances:    c.Distances,
		FirstLeader:  c.FirstLeader,
		Priorities:   c.Priorities,
		Heartbeat:    heartbeat,
		Election:     timeout,
		SuspectAfter: c.time("suspect_after"),
		PreVote:      c.bool("prevote"),
		CheckQuorum:  c.bool("checkquorum"),
		RowAcks:      transport.RowAcks,
		Retransmit:   transport.Retransmit,
		Timeline:     c.Timeline,
		Skew:         c.int("skew"),
		WarmUp:       s.WarmUp,
		Rate:         c.Rate,
		Size:         c.Size,
	}
	return cfg, lab, err
}

// options returns the features of the cell's members. They depart from the defaults of etcd-dv as its
// dvFlags do.
func (c *Cell) options() engine.Options {
	transport := transportOf(c.Value("transport"))
	if transport.Stock {
		return engine.Options{}
	}

	o := engine.Defaults()
	if !transport.Arbiter {
		o.Elections = election.Off
	}
	if !transport.Relays {
		o.Relays = false
	}
	if c.Value("delivery") == "ordered" {
		o.Ordered = true
	}
	return o
}

// Simulate runs the simulation with the given number in this process. Concurrent calls are
// serialized because raft uses a process-wide random source.
func (s *Spec) Simulate(trial uint64) (Result, error) {
	return s.simulate(trial, nil)
}

// simulate runs one simulation and reports its events to trace, which may be nil.
func (s *Spec) simulate(trial uint64, trace func(at time.Duration, what string)) (Result, error) {
	cfg, lab, err := s.simulated(trial)
	if err != nil {
		return Result{}, err
	}
	cfg.Trace = trace
	r, err := simulate.RunLab(cfg, lab)
	if err != nil {
		return Result{}, err
	}

	result := s.result(trial, r)
	result.Faults = r.Faults
	return result, nil
}

func (s *Spec) result(trial uint64, r *simulate.LabResult) Result {
	// A failed check ends the trial early, so its measurements would look too good.
	if len(r.Failures) > 0 {
		return failed(trial, r.Failures[0].Check+": "+r.Failures[0].Message)
	}

	values := map[string]float64{
		"unavailable":         measure.Millis(r.Outages.Longest),
		"downtime":            measure.Millis(r.Outages.Total),
		"unrecovered":         indicator(r.Outages.Ongoing),
		"time_to_leader":      optionalMillis(r.TimeToLeader),
		"elections":           float64(r.Elections),
		"terms":               float64(r.Terms),
		"rounds":              float64(r.Rounds),
		"gave_up":             float64(r.GaveUp),
		"delivered_campaigns": float64(r.DeliveredCampaigns),
		"campaigns":           float64(r.Campaigns),
		"split_votes":         float64(r.SplitVotes),
		"ops":                 float64(r.Acked) / s.Duration.Seconds(),
		"latency":             optionalMillis(r.Latencies.Median),
		"tail_latency":        optionalMillis(r.Latencies.P99),
		"missed":              float64(timeline.Missed(r.Faults)),
	}
	if writes := float64(r.Acked + r.Probes); writes > 0 {
		values["messages_per_op"] = float64(r.Messages) / writes
		values["bytes_per_op"] = float64(r.Bytes) / writes
	}
	if r.Orderable > 0 {
		values["ordered"] = 100 * float64(r.Ordered) / float64(r.Orderable)
	}

	failure := ""
	if !r.HasLeader {
		failure = noLeader
	}
	return newResult(trial, failure, values)
}
