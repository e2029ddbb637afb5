package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/integration/rig/task"
)

// Values of DiskConfig.Disk that select no emulation.
const (
	DiskTmpfs = "tmpfs"
	DiskReal  = "real" // the file system of Programs.Dir
)

const opsPerSecond = "ops_per_s"

// DiskConfig configures RunDisk. Start from DefaultDisk.
type DiskConfig struct {
	Programs
	// Disk is DiskTmpfs, DiskReal, or an emulated disk in the syntax of slowdisk.ParseModel.
	Disk string
	// RTT is the emulated round-trip time between members. If it is 0, they use loopback.
	RTT time.Duration
	// Loads names elements of DiskLoads. The default depends on whether the disk is emulated.
	Loads []string
	// Conns is the number of connections that the clients of a closed loop share. If it is 0, each
	// client has its own.
	Conns int
	// Turns is the number of times that each cluster is measured under each load.
	Turns int
	// Duration is the length of one measurement.
	Duration time.Duration
}

// DefaultDisk returns the default configuration of RunDisk.
func DefaultDisk() DiskConfig {
	return DiskConfig{
		Disk:     "block:1ms",
		RTT:      time.Millisecond,
		Turns:    5,
		Duration: 2 * time.Second,
	}
}

func (c DiskConfig) emulated() bool {
	return c.Disk != DiskTmpfs && c.Disk != DiskReal
}

func (c DiskConfig) loads() ([]DiskLoad, []error) {
	names := c.Loads
	if len(names) == 0 {
		names = []string{loadClients1, loadClients32, loadClients256}
		if c.emulated() {
			names = []string{loadClients32, loadSlowLeader}
		}
	}
	return selectByName(DiskLoads(), names)
}

// Validate reports all errors in the configuration.
func (c DiskConfig) Validate() error {
	errs := c.Programs.validate()
	switch c.Disk {
	case DiskTmpfs:
		errs.AddIf(!inMemory(c.dir()), "the data directories would not be on a tmpfs: pass one with --dir")
	case DiskReal:
		errs.AddIf(c.Dir == "" || inMemory(c.Dir),
			"the data directories would not be on a real disk: pass a directory on one with --dir")
	default:
		_, err := slowdisk.ParseModel(c.Disk)
		errs.AddIf(err != nil, "the disk is neither %s nor %s: %w", DiskTmpfs, DiskReal, err)
	}
	errs.AddIf(!c.emulated() && slices.Contains(c.Loads, loadSlowLeader),
		"the load %s cannot slow down the disk %q: use an emulated disk", loadSlowLeader, c.Disk)

	errs.AddIf(c.Conns < 0, "cannot use %d connections: use 1 or more, or 0 for one per client", c.Conns)
	checkTurns(&errs, c.Turns)
	checkPositiveDuration(&errs, "duration", c.Duration)
	errs.AddIf(c.RTT < 0, "invalid round-trip time %v: must not be negative", c.RTT)

	_, unknown := c.loads()
	return errors.Join(append(errs, unknown...)...)
}

// String describes the disk and the network, and says which of them are emulated.
func (c DiskConfig) String() string {
	disk := c.Disk
	if c.emulated() {
		disk = "emulated " + c.Disk
	} else if c.Disk == DiskReal {
		disk = "real disk"
	}

	if c.RTT > 0 {
		return fmt.Sprintf("%s, emulated RTT %v", disk, c.RTT)
	}
	return disk + ", loopback"
}

// DiskMetrics lists the metrics of RunDisk. The CPU time per operation is summed over all members.
var DiskMetrics = []measure.Metric{
	{Name: opsPerSecond, Title: "Operations per second"},
	{Name: "p50_ms", Title: "Median time of an operation", Less: true},
	{Name: "p99_ms", Title: "99th percentile of an operation", Less: true},
	{Name: "cpu_us", Title: "CPU time of an operation", Less: true},
	{Name: "operations", Stat: "sum"},
	{Name: "segments", Stat: "sum"},
	{Name: "repeats", Stat: "sum"},
}

// RunDisk starts a cluster of stock etcd and one of etcd-dv, and measures them in alternating turns. It
// calls report for each load.
func RunDisk(ctx context.Context, cfg DiskConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	p := plan{name: cfg.String(), cluster: cfg.cluster()}
	loads, _ := cfg.loads()
	for _, l := range loads {
		p.cases = append(p.cases, benchCase{
			name: fmt.Sprintf("%v, %v", l, cfg),
			setting: map[string]any{
				"disk":        cfg.Disk,
				"rtt_ms":      measure.Millis(cfg.RTT),
				"load":        l.Name,
				"conns":       cfg.Conns,
				"turns":       cfg.Turns,
				"duration_ms": measure.Millis(cfg.Duration),
			},
			measure: func(ctx context.Context, r round) error { return cfg.measure(ctx, r, l) },
		})
	}

	b := benchmark{Programs: cfg.Programs, name: "disk", metrics: DiskMetrics}
	return b.runCases(ctx, p, report)
}

func (c DiskConfig) cluster() clusterSpec {
	spec := clusterSpec{members: minMembers, args: etcdArgs, valueSize: putBytes, rtt: c.RTT}
	if c.emulated() {
		model, _ := slowdisk.ParseModel(c.Disk) // Validate has checked it.
		spec.disk = &model
	}

	spec.prepare = writeExisting
	return spec
}

// writeExisting writes existingKey through the leader.
func writeExisting(ctx context.Context, s *system) error {
	write := load.Put(s.client(s.leader), s.ledger, existingKey, 1).Do(ctx, requestTimeout)
	if write.Err != nil {
		return fmt.Errorf("the %s cluster did not acknowledge its first write: %w", s.name, write.Err)
	}
	return nil
}

// measure records every turn of every cluster under one load.
func (c DiskConfig) measure(ctx context.Context, r round, l DiskLoad) error {
	pids := r.pids()
	turn := func(ctx context.Context, s *system) (measure.Numbers, error) { return c.turn(ctx, s, l, pids) }
	return inTurns(c.Turns, turn)(ctx, r)
}

// turn measures a load once, after the processes in pids have finished their background writes. It
// repeats the measurement if the leader has changed.
func (c DiskConfig) turn(ctx context.Context, s *system, l DiskLoad, pids []int) (measure.Numbers, error) {
	var w window
	var firstSegment int
	repeats, err := s.inOneTerm(ctx, pids, func() (err error) {
		firstSegment = s.segment()
		w, err = c.runLoad(ctx, s, l)
		return err
	})
	if err != nil {
		return nil, err
	}

	n := w.numbers(opsPerSecond, "operations")
	n["segments"] = float64(s.segment() - firstSegment)
	n["repeats"] = float64(repeats)
	return n, nil
}

// runLoad connects the clients of a load to the leader, and measures the load.
func (c DiskConfig) runLoad(ctx context.Context, s *system, l DiskLoad) (window, error) {
	conns, err := s.connect(min(l.clients, cmp.Or(c.Conns, l.clients)), s.leader)
	if err != nil {
		return window{}, err
	}
	defer conns.close()

	// A client connects on first use, which must not be part of the measurement.
	dialCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	errs := task.Map(len(conns), func(i int) error {
		_, err := conns[i].Get(dialCtx, existingKey, clientv3.WithSerializable())
		return err
	})
	if err := cmp.Or(errs...); err != nil {
		return window{}, fmt.Errorf("connect to the leader: %w", err)
	}

	turn := diskTurn{system: s, duration: c.Duration}
	for i := range l.clients {
		turn.conns = append(turn.conns, conns[i%len(conns)])
	}
	return l.run(turn, ctx)
}
