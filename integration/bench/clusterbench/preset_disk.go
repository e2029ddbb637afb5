package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/slowdisk"
)

// Values of DiskConfig.Disk that select no emulation.
const (
	DiskTmpfs = "tmpfs"
	DiskReal  = "real" // the file system of Programs.Dir
)

// Values of DiskConfig.Modes.
const (
	ModeDefault  = "default"
	ModePipeline = "pipeline" // --dv-pipeline=on
)

const (
	opsPerSecond = "ops_per_s"
	// maxTurnRepeats is how often a turn is repeated because the leader changed.
	maxTurnRepeats = 2
)

// DiskConfig configures RunDisk. Start from DefaultDisk.
type DiskConfig struct {
	Programs
	// Disk is DiskTmpfs, DiskReal, or an emulated disk in the syntax of slowdisk.ParseModel.
	Disk string
	// RTT is the emulated round-trip time between members. If it is 0, they use loopback.
	RTT time.Duration
	// Loads names elements of DiskLoads. The default depends on whether the disk is emulated.
	Loads []string
	// Modes lists the modes of etcd-dv to compare with stock etcd.
	Modes []string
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
	return DiskConfig{Disk: "block:1ms", RTT: time.Millisecond, Modes: []string{ModeDefault, ModePipeline}, Turns: 5, Duration: 2 * time.Second}
}

func (c DiskConfig) emulated() bool { return c.Disk != DiskTmpfs && c.Disk != DiskReal }

func (c DiskConfig) loads() ([]DiskLoad, []error) {
	names := c.Loads
	if len(names) == 0 {
		names = []string{loadClients1, loadClients32, loadClients256}
		if c.emulated() {
			names = []string{loadClients32, loadKubernetes, loadSlowLeader}
		}
	}
	return selectByName(DiskLoads(), names)
}

// Validate reports all errors in the configuration.
func (c DiskConfig) Validate() error {
	errs := c.Programs.validate()
	if c.emulated() {
		_, err := slowdisk.ParseModel(c.Disk)
		errs.add(err != nil, "the disk is neither %s nor %s: %w", DiskTmpfs, DiskReal, err)
	}
	errs.add(c.Disk == DiskTmpfs && c.storage() != "memory", "the data directories would not be on a tmpfs: pass one with --dir")
	errs.add(c.Disk == DiskReal && (c.Dir == "" || inMemory(c.Dir)), "the data directories would not be on a real disk: pass a directory on one with --dir")
	errs.add(!c.emulated() && slices.Contains(c.Loads, loadSlowLeader), "the load %s cannot slow down the disk %q: use an emulated disk", loadSlowLeader, c.Disk)
	errs.add(len(c.Modes) == 0, "no mode is selected: use %s, %s or both", ModeDefault, ModePipeline)
	for _, m := range c.Modes {
		errs.add(m != ModeDefault && m != ModePipeline, "mode %q is unknown: use %s or %s", m, ModeDefault, ModePipeline)
	}
	errs.add(c.Conns < 0, "cannot use %d connections: use 1 or more, or 0 for one per client", c.Conns)
	errs.add(c.Turns < 1, "invalid number of measurements per cluster (%d turns): use 1 or more", c.Turns)
	errs.add(c.Duration <= 0 || c.RTT < 0, "invalid duration %v or round-trip time %v: the duration must be positive and the round-trip time must not be negative", c.Duration, c.RTT)
	_, unknown := c.loads()
	return errors.Join(append(errs, unknown...)...)
}

// String describes the disk and the network, and says which of them are emulated.
func (c DiskConfig) String() string {
	disk, network := c.Disk+" disk", "loopback"
	if c.emulated() {
		disk = "emulated " + c.Disk
	} else if c.Disk == DiskTmpfs {
		disk = DiskTmpfs
	}
	if c.RTT > 0 {
		network = fmt.Sprintf("emulated RTT %v", c.RTT)
	}
	return disk + ", " + network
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

// RunDisk starts a cluster of stock etcd and one for each mode of etcd-dv, and measures them in
// alternating turns. It calls report for each combination of load and mode.
func RunDisk(ctx context.Context, cfg DiskConfig, report func(measure.Result)) (err error) {
	if err := cfg.Validate(); err != nil {
		return err
	}
	// Stock etcd is second, so that its turn is next to that of each mode.
	var systems []*diskSystem
	for _, mode := range slices.Insert(slices.Clone(cfg.Modes), 1, Stock) {
		cfg.logf("starting the %s cluster: %v", mode, cfg)
		s, openErr := openDisk(ctx, cfg, mode)
		if errors.Is(openErr, ErrUnavailable) {
			report(measure.Result{Name: cfg.String(), Skipped: openErr.Error(), Origin: measure.Here()})
			return nil
		}
		if openErr != nil {
			return openErr
		}
		defer func() { err = errors.Join(err, s.close()) }()
		systems = append(systems, s)
	}
	loads, _ := cfg.loads()
	err = measure.Each(ctx, cfg.run(report), loads, func(l DiskLoad) ([]measure.Result, error) { return compareOnDisk(ctx, cfg, l, systems) })
	for _, s := range systems {
		if ctx.Err() == nil {
			err = errors.Join(err, s.verify(ctx))
		}
	}
	return err
}

// compareOnDisk measures all systems under one load, and compares each mode with stock etcd.
func compareOnDisk(ctx context.Context, cfg DiskConfig, l DiskLoad, systems []*diskSystem) (results []measure.Result, err error) {
	var pids []int
	all := map[string]*comparison{}
	for _, s := range systems {
		for _, m := range s.cluster.Members() {
			pids = append(pids, m.Pid())
		}
		all[s.mode] = cfg.comparison("disk", fmt.Sprintf("%v, %v", l, cfg), DiskMetrics, map[string]any{
			"disk": cfg.Disk, "rtt_ms": measure.Millis(cfg.RTT), "load": l.Name, "mode": s.mode, "conns": cfg.Conns, "turns": cfg.Turns, "duration_ms": measure.Millis(cfg.Duration),
		})
		if s.mode == ModePipeline {
			all[s.mode].dv.Name = ModePipeline
		}
	}
	err = measure.InTurn(cfg.Turns, systems, func(_ int, s *diskSystem) error {
		n, err := s.turn(ctx, cfg, l, pids)
		if err == nil {
			all[s.mode].add(s.name, s.fabricNames(), n)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, mode := range cfg.Modes {
		all[mode].stock = all[Stock].stock
		one, _ := all[mode].results(nil)
		results = append(results, one...)
	}
	return results, nil
}

// A diskSystem is one of the clusters that RunDisk compares.
type diskSystem struct {
	*system
	mode  string        // Stock, or a mode of etcd-dv
	disks *slowdisk.Set // nil if the disks are not emulated
	delay time.Duration // normal delay of the emulated disks
	key   string        // a key that exists
}

func (s *diskSystem) String() string { return s.mode }

// emulatedDisks is an environment that adds an emulated disk to each member of another one.
type emulatedDisks struct {
	environment
	disks *slowdisk.Set
}

func (e emulatedDisks) place(i int, dir string) (cluster.Placement, error) {
	return e.disks.Place(e.environment.place)(i, dir)
}

func (e emulatedDisks) close() error { return errors.Join(e.disks.Close(), e.environment.close()) }

func openDisk(ctx context.Context, cfg DiskConfig, mode string) (*diskSystem, error) {
	s := &diskSystem{mode: mode, key: newKey()}
	env, err := newEnvironment(ctx, 0, cfg.dir(), minMembers, cfg.RTT)
	if err != nil {
		return nil, err
	}
	if cfg.emulated() {
		model, _ := slowdisk.ParseModel(cfg.Disk) // Validate has checked it
		if s.disks, err = slowdisk.New(model); err != nil {
			return nil, errors.Join(err, env.close())
		}
		env, s.delay = emulatedDisks{env, s.disks}, model.Delay
	}
	name := DV
	switch mode {
	case Stock:
		name = Stock
	case ModePipeline:
		cfg.DVArgs = append(slices.Clone(cfg.DVArgs), "--dv-pipeline=on")
	}
	if s.system, err = openSystem(ctx, name, cfg.Programs, minMembers, env, etcdArgs...); err != nil {
		return nil, err
	}
	s.ledger.ValueSize = putBytes
	if _, ok := put(ctx, s.clients[s.view.leader], quietTimeout, s.ledger, s.key, 1); !ok {
		return nil, errors.Join(fmt.Errorf("the %s cluster did not acknowledge its first write within %v", mode, quietTimeout), s.close())
	}
	return s, nil
}

// turn measures a load once, after the processes in pids have finished their background writes. It
// repeats the measurement if the leader has changed.
func (s *diskSystem) turn(ctx context.Context, cfg DiskConfig, l DiskLoad, pids []int) (measure.Numbers, error) {
	for repeats := 0; ; repeats++ {
		if err := measure.AwaitIdle(ctx, pids...); err != nil {
			return nil, err
		}
		first := s.segment()
		t, err := s.runLoad(ctx, cfg, l)
		if term, ok := maxTerm(s.statuses(ctx, s.cluster.Members())); !ok || term == s.view.term {
			if err != nil {
				return nil, err
			}
			n := t.numbers(opsPerSecond, "operations")
			n["segments"], n["repeats"] = float64(s.segment()-first), float64(repeats)
			return n, nil
		}
		if _, err := s.settle(ctx); err != nil {
			return nil, err
		}
		if repeats == maxTurnRepeats {
			return nil, fmt.Errorf("the leader changed during %d turns in a row: check whether the machine is overloaded", repeats+1)
		}
	}
}

// runLoad connects the clients of a load to the leader, and measures the load.
func (s *diskSystem) runLoad(ctx context.Context, cfg DiskConfig, l DiskLoad) (timing, error) {
	conns, err := s.connect(min(l.clients, cmp.Or(cfg.Conns, l.clients)), s.view.leader)
	if err != nil {
		return timing{}, err
	}
	defer conns.close()
	dialCtx, cancel := context.WithTimeout(ctx, quietTimeout)
	defer cancel()
	var wg sync.WaitGroup
	errs := make([]error, len(conns))
	for i, cli := range conns { // a client connects on first use
		wg.Go(func() { _, errs[i] = cli.Get(dialCtx, s.key, clientv3.WithSerializable()) })
	}
	wg.Wait()
	if err := cmp.Or(errs...); err != nil {
		return timing{}, fmt.Errorf("connect to the leader: %w", err)
	}
	clients := make(connections, l.clients)
	for i := range clients {
		clients[i] = conns[i%len(conns)]
	}
	return l.run(s, ctx, clients, cfg.Duration)
}
