package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/base/errlist"
)

const (
	// These constants bound what a TrialConfig may specify.
	maxRate         = 10_000
	maxTrial        = 10 * time.Minute
	maxTrialMembers = 9
	maxTrialValue   = 1 << 20

	// minUptime is how long the members have served before a timeline starts. Until then, etcd-dv is
	// slower to suspect its peers.
	minUptime = 3 * time.Second
	// trialSettleFor replaces settleFor in a trial, whose cluster has minUptime to come to rest.
	trialSettleFor = 2 * pollEvery
)

// TrialConfig configures RunTrial, which plays a timeline on a real cluster.
type TrialConfig struct {
	Programs
	// System is Stock or DV. Args holds all flags of its members, including raft's timers.
	System string
	Args   []string
	// Members is the cluster size, from 1 to 9.
	Members int
	// RTT is the round-trip time of every link. Loss is the probability that a link drops a packet, from
	// the warm-up until the end of the timeline.
	RTT  time.Duration
	Loss float64
	// Distances replaces RTT on the links between sites.
	Distances timeline.Distances
	// FirstLeader, if not empty, names the member that leads when the timeline starts.
	FirstLeader string
	// Priorities holds the leader priorities of the first members. Stock etcd ignores them.
	Priorities []int

	Timeline timeline.Timeline
	// WarmUp is how long clients write before the timeline, and Duration is the length of the timeline.
	WarmUp   time.Duration
	Duration time.Duration

	// Rate is the mean number of writes started per second. Each goes to a random member.
	Rate int
	// Size is the size of a value in bytes. A value has at least 21, because it repeats its key.
	Size int
	// Seed seeds the load and the choice of victims. It does not make the processes deterministic.
	Seed uint64
}

// TrialResult holds what RunTrial measured during the timeline.
type TrialResult struct {
	// Elections is the number of observed elections that had a winner. Terms is the increase of the
	// term.
	Elections int
	Terms     uint64
	// GaveUp is the number of elections, with or without a winner, that an arbiter left to raft's timers.
	GaveUp int
	// TimeToLeader is the time from the first injection, or from the start if there is none, until any
	// member reports the next leader. It is -1 if none does.
	TimeToLeader time.Duration
	Outages      timeline.Outages
	// Latencies describes the writes without the probes.
	Latencies timeline.Latencies
	// Acked is the number of acknowledged writes, without probes.
	Acked uint64
	// Faults holds the records of the injections. It is set even if the trial fails after its timeline has started.
	Faults []timeline.Record
	// Led reports whether the cluster had a leader at the end, before the faults were healed.
	Led bool
}

// CheckSupported returns an error that names each fault, phase and size that real trials do not support.
// It ignores Programs.
func (c TrialConfig) CheckSupported() error {
	errs := errlist.List{nemesis.CheckPlayable(c.Timeline)}
	errs.AddIf(c.Members < 1 || c.Members > maxTrialMembers,
		"cannot run %d members as real processes: use 1 to %d", c.Members, maxTrialMembers)
	errs.AddIf(c.RTT < 0 || c.RTT > maxRTT, "cannot emulate a round-trip time of %v: use 0 to %v", c.RTT, maxRTT)
	errs.AddIf(c.Distances.Longest() > maxRTT,
		"cannot emulate a distance of %v: use at most %v", c.Distances.Longest(), maxRTT)
	errs.AddIf(c.WarmUp+c.Duration > maxTrial,
		"cannot run real processes for %v after a warm-up of %v: use at most %v in total",
		c.Duration, c.WarmUp, maxTrial)

	errs.AddIf(c.Rate < 1 || c.Rate > maxRate, "cannot start %d writes per second: use 1 to %d", c.Rate, maxRate)
	errs.AddIf(c.Size < 0 || c.Size > maxTrialValue,
		"cannot write values of %d bytes: use 0 to %d", c.Size, maxTrialValue)
	return errors.Join(errs...)
}

// Validate reports all errors in the configuration, including those of CheckSupported.
func (c TrialConfig) Validate() error {
	errs := append(c.Programs.validate(), c.CheckSupported(), c.Timeline.Validate(c.Members, c.Duration))
	errs = append(errs, c.Distances.Validate(c.Members), timeline.CheckFirstLeader(c.FirstLeader, c.Members))
	errs.AddIf(c.System != Stock && c.System != DV, "unknown system %q: use %s or %s", c.System, Stock, DV)
	errs.AddIf(c.Loss < 0 || c.Loss >= 1, "invalid loss %v: use a probability below 1", c.Loss)
	errs.AddIf(c.WarmUp < 0, "invalid warm-up %v: must not be negative", c.WarmUp)
	checkPositiveDuration(&errs, "duration", c.Duration)
	return errors.Join(errs...)
}

func (c TrialConfig) needs() site.Equipment {
	needs := nemesis.Needs(c.Timeline)
	if c.RTT > 0 || c.Loss > 0 || len(c.Distances) > 0 {
		needs |= site.EmulatedLinks
	}
	return needs
}

// RunTrial starts a cluster, plays the timeline under write load, and measures elections and outages. It
// then heals the cluster and verifies that no acknowledged write was lost. It needs root, unless RTT,
// Loss and Distances are zero and the timeline only kills, terminates and pauses members.
func RunTrial(ctx context.Context, cfg TrialConfig) (r TrialResult, err error) {
	if err := cfg.Validate(); err != nil {
		return r, err
	}

	spec := clusterSpec{
		members:      cfg.Members,
		args:         cfg.Args,
		priorities:   cfg.Priorities,
		valueSize:    cfg.Size,
		needs:        cfg.needs(),
		rtt:          cfg.RTT,
		distances:    cfg.Distances,
		settleFor:    trialSettleFor,
		routesChange: true,
	}
	err = cfg.withClusters(ctx, spec, []string{cfg.System}, func(systems []*system) (err error) {
		r, err = cfg.measure(ctx, systems[0])
		if err != nil {
			return err
		}
		return systems[0].awaitReady(ctx)
	})
	return r, err
}

func (c TrialConfig) measure(ctx context.Context, s *system) (TrialResult, error) {
	// The first writes connect the clients, and leave something to read back even if all others fail.
	var puts, probes []load.Op
	for _, h := range s.site.Hosts {
		put := s.insertAt(h, c.Size)
		if err := put.Do(ctx, requestTimeout).Err; err != nil {
			return TrialResult{}, fmt.Errorf("write through %s before the warm-up: %w", h.Member().Name, err)
		}
		puts = append(puts, put)
		probes = append(probes, s.insertAt(h, min(c.Size, timeline.MaxProbeSize)))
	}
	task.Sleep(ctx, minUptime-c.WarmUp-time.Since(s.readyAt))

	s.site.SetLoss(c.Loss)
	defer s.site.SetLoss(0)

	clients := newTrialLoad(c, puts, probes)
	stop := task.Start(ctx, clients.run)
	defer stop()
	task.Sleep(ctx, c.WarmUp)

	outcome, err := nemesis.Play{
		Scene:       s.scene,
		Timeline:    c.Timeline,
		Duration:    c.Duration,
		Seed:        c.Seed,
		FirstLeader: c.FirstLeader,
		Report:      clients.observe,
	}.Run(ctx)
	r := clients.result(outcome)
	if err != nil {
		return r, err
	}

	r.GaveUp, err = s.countGivenUp(clients.start, clients.start.Add(c.Duration))
	return r, err
}

// insertAt returns a client that writes new keys through whichever member a host has.
func (s *system) insertAt(h *site.Host, size int) load.Op {
	return func(ctx context.Context) (uint64, error) {
		client := h.Client()
		if client == nil {
			return 0, site.ErrNoMember
		}
		return load.InsertSized(client, s.ledger, size)(ctx)
	}
}
