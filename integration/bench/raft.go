package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/integration/measure"
)

const (
	// maxRepeats bounds how often one comparison is measured again because
	// the leader changed.
	maxRepeats = 10
	// maxInFlight bounds what waits at once: far below where a group on one
	// machine still gets faster.
	maxInFlight = 1 << 14
	// raftOpenTime is what opening and closing the groups of one comparison
	// takes, for the estimate.
	raftOpenTime = time.Second
)

// RaftConfig says what RunRaft measures.
type RaftConfig struct {
	Config
	// InFlight are the numbers of proposals under way. Each belongs to a client
	// that makes the next when the leader has applied it.
	InFlight []int
}

// DefaultRaft has usual values.
func DefaultRaft() RaftConfig {
	return RaftConfig{Config: defaults(HTTP, 600*time.Millisecond), InFlight: []int{1, 32}}
}

// Validate returns all faults at once.
func (c RaftConfig) Validate() error {
	errs := c.validate(minProposal, maxSizePerMsg)
	for _, n := range c.InFlight {
		if n < 1 || n > maxInFlight {
			errs = append(errs, fmt.Errorf("%d proposals in flight: use 1 to %d", n, maxInFlight))
		}
	}
	return errors.Join(errs...)
}

// Estimate is about how long RunRaft takes.
func (c RaftConfig) Estimate() time.Duration {
	return time.Duration(len(c.cells(c.InFlight...))) * (time.Duration(2*c.Pairs)*c.Duration + raftOpenTime)
}

// RaftMetrics are the numbers of RunRaft. Messages and bytes are what all members' rafts gave
// to their transports, bytes as protobuf; wire bytes what the ports of all members sent, by
// their own count, where they have one.
var RaftMetrics = []measure.Metric{
	{Name: "commits_per_s", Title: "Commits per second of a raft group"},
	{Name: "p50_us", Title: "Median time from propose to applied", Less: true},
	{Name: "p99_us", Title: "99th percentile from propose to applied", Less: true},
	{Name: "cpu_us", Title: "CPU time of a commit", Less: true},
	{Name: "messages_per_commit"},
	{Name: "bytes_per_commit"},
	{Name: "wire_bytes_per_commit"},
}

// RunRaft measures raft groups and calls report for each port, number of
// members, scheme and number of proposals in flight, as soon as it is
// known.
func RunRaft(ctx context.Context, cfg RaftConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	return cfg.each(ctx, cfg.cells(cfg.InFlight...), cfg.Estimate(), report, func(c cell, certs *transport.TLSInfo) (measure.Result, error) {
		return runRaftCell(ctx, cfg, c, certs)
	})
}

// raftSystem is one of the two that are compared, with a group that is opened
// again when it has been spoilt.
type raftSystem struct {
	measure.System
	make func() *system
	g    *raftGroup
}

func (s *raftSystem) String() string { return s.Name }

func (s *raftSystem) close() {
	if s.g != nil {
		s.g.close()
		s.g = nil
	}
}

func runRaftCell(ctx context.Context, cfg RaftConfig, c cell, certs *transport.TLSInfo) (r measure.Result, err error) {
	ours := &raftSystem{System: measure.System{Name: "port"}, make: func() *system { return c.port.make(0) }}
	base := &raftSystem{System: measure.System{Name: PortRafthttp}, make: func() *system { return stockSystem(PortRafthttp) }}
	defer ours.close()
	defer base.close()
	repeats := 0
	err = measure.InTurn(cfg.Pairs, []*raftSystem{base, ours}, func(_ int, s *raftSystem) error {
		for {
			n, err := s.attempt(ctx, cfg, c, certs)
			if err == nil {
				s.Pairs = append(s.Pairs, n)
				return nil
			}
			s.close()
			if !errors.Is(err, errDisturbed) {
				return err
			}
			if repeats++; repeats > maxRepeats {
				return fmt.Errorf("measured again %d times, as the leader kept changing: is the machine overloaded? %w", maxRepeats, err)
			}
			cfg.Progress("%v: measured again: %v", c, err)
		}
	})
	r.Bench, r.Setting = "raft", map[string]any{"in_flight": c.inFlight, "repeats": repeats}
	r.Compare(RaftMetrics, &ours.System, &base.System)
	return r, err
}

func (s *raftSystem) attempt(ctx context.Context, cfg RaftConfig, c cell, certs *transport.TLSInfo) (n measure.Numbers, err error) {
	if s.g == nil {
		if s.g, err = openRaft(ctx, s.make(), c.members, c.inFlight, cfg.Size, certs); err != nil {
			return nil, err
		}
	}
	return s.g.run(ctx, c.inFlight, cfg.Duration)
}
