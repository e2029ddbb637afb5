package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// maxRepeats bounds how many measurements may be repeated because the leader changed, for one
	// combination of settings.
	maxRepeats = 10
	// raftOpenTime is the estimated time to start and stop the raft groups for one combination of
	// settings.
	raftOpenTime = time.Second
)

// RaftMetrics lists the metrics that RunRaft reports. Messages and bytes count what raft passed to
// the transports on all members, with bytes measured as protobuf, and are available for RaftPort and
// rafthttp. Wire bytes are the bytes that the raftdv transport reports as sent.
var RaftMetrics = []measure.Metric{
	{Name: "commits_per_s", Title: "Commits per second of a raft group"},
	{Name: "p50_us", Title: "Median time from propose to applied", Less: true},
	{Name: "p99_us", Title: "99th percentile from propose to applied", Less: true},
	{Name: "cpu_us", Title: "CPU time of a commit", Less: true},
	{Name: "messages_per_commit"},
	{Name: "bytes_per_commit"},
	{Name: "wire_bytes_per_commit"},
}

// readMetrics and recoveryMetrics replace RaftMetrics in the rows with those loads.
var (
	readMetrics = []measure.Metric{
		{Name: "reads_per_s", Title: "Linearizable reads per second"},
		{Name: "p50_us", Title: "Median time of a read", Less: true},
		{Name: "p99_us", Title: "99th percentile of the time of a read", Less: true},
		{Name: "cpu_us", Title: "CPU time of a read", Less: true},
	}
	recoveryMetrics = []measure.Metric{
		{Name: "recovery_ms", Title: "Time until a restarted member is up to date", Less: true},
		{Name: "cpu_us", Title: "CPU time of that member", Less: true},
	}
)

func (c raftCell) metrics() []measure.Metric {
	switch {
	case c.load == LoadReads:
		return readMetrics
	case isRecovery(c.load):
		return recoveryMetrics
	}
	return RaftMetrics
}

// Estimate returns the approximate running time of RunRaft.
func (c RaftConfig) Estimate() (total time.Duration) {
	for _, cell := range c.raftCells() {
		turns := c.Pairs * (len(cell.usable(c.Systems)) + len(cell.usable(c.Peers)))
		turn := c.Duration
		if isRecovery(cell.load) {
			turn = recoveryTime
		}
		total += time.Duration(turns)*turn + raftOpenTime
	}
	return total
}

// RunRaft measures raft groups. As soon as a combination of settings has been measured, it calls report
// once for each pair of a system and a peer.
func RunRaft(ctx context.Context, cfg RaftConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	if len(cfg.Command) == 0 {
		return errors.New("RaftConfig.Command is empty: name a program that calls ServeRaft")
	}

	run := measure.Run{Progress: cfg.Progress, Estimate: cfg.Estimate(), Report: report}
	return measure.Each(ctx, run, cfg.raftCells(), func(cell raftCell) ([]measure.Result, error) {
		c := raftComparison{cfg: &cfg, cell: cell}
		return c.run(ctx)
	})
}

// A raftComparison measures all systems and peers with one combination of settings.
type raftComparison struct {
	cfg     *RaftConfig
	cell    raftCell
	repeats int
}

// A contender is one of the compared systems, with its running group.
type contender struct {
	measure.System
	group *raftGroup // nil after a recovery, and after a measurement that must be repeated
}

func (c *raftComparison) run(ctx context.Context) (results []measure.Result, err error) {
	var all []*contender
	peerNames := c.cell.usable(c.cfg.Peers)
	for _, name := range append(peerNames, c.cell.usable(c.cfg.Systems)...) {
		all = append(all, &contender{System: measure.System{Name: name}})
	}
	defer func() { err = errors.Join(err, task.Each(all, (*contender).close)) }()

	// The groups start together, because some must wait for an election timeout.
	if err := task.Each(all, func(s *contender) error { return c.open(ctx, s) }); err != nil {
		return nil, err
	}
	err = measure.InTurn(c.cfg.Pairs, all, func(_ int, s *contender) error { return c.takeTurn(ctx, s) })
	if err != nil {
		return nil, err
	}

	for _, ours := range all[len(peerNames):] {
		for _, peer := range all[:len(peerNames)] {
			results = append(results, c.result(ours, peer))
		}
	}
	return results, nil
}

func (c *raftComparison) open(ctx context.Context, s *contender) (err error) {
	s.group, err = openRaftGroup(ctx, c.cfg, c.cell, s.Name)
	if err != nil {
		return fmt.Errorf("start %s: %w", s.Name, err)
	}
	return nil
}

func (s *contender) close() error {
	if s.group == nil {
		return nil
	}
	err := s.group.close()
	s.group = nil
	return err
}

// takeTurn adds one measurement to s. It repeats a disturbed one with a new group.
func (c *raftComparison) takeTurn(ctx context.Context, s *contender) error {
	for {
		if s.group == nil {
			if err := c.open(ctx, s); err != nil {
				return err
			}
		}

		n, err := s.group.measure(ctx, c.cfg.Duration)
		if err == nil {
			s.Pairs = append(s.Pairs, n)
			if isRecovery(c.cell.load) {
				return s.close()
			}
			return nil
		}
		if !errors.Is(err, errDisturbed) {
			return err
		}

		if c.repeats == maxRepeats {
			return fmt.Errorf("gave up after %d repeated measurements, possibly because the machine is overloaded: %w", maxRepeats, err)
		}
		c.repeats++
		c.cfg.Progress("%v: repeating the measurement of %s: %v", c.cell, s.Name, err)

		if err := s.close(); err != nil {
			return err
		}
	}
}

func (c *raftComparison) result(ours, peer *contender) measure.Result {
	r := measure.Result{Bench: "raft", Name: c.cell.String(), Setting: c.cell.setting()}
	if ours.Name != RaftPort || peer.Name != PortRafthttp {
		r.Name += fmt.Sprintf(", %s against %s", ours.Name, peer.Name)
	}
	r.Setting["repeats"] = c.repeats
	r.Compare(c.cell.metrics(), &ours.System, &peer.System)
	return r
}
