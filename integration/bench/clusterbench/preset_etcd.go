package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/netns"
)

// Values of EtcdConfig.Cut.
const (
	CutFollowers = "followers" // the link between two followers, which does not affect clients
	// the link between the leader and a follower; with stock etcd that follower can no longer serve
	// writes
	CutLeader = "leader"
)

const (
	// cutSettle is how long the benchmark waits after cutting a link, so that the members can find
	// another route.
	cutSettle = time.Second
	// clusterTime is the estimated time to start and stop a cluster.
	clusterTime = 7 * time.Second
	// warmShare is the length of the warm-up as a fraction of the measurement.
	warmShare = 0.2
)

// etcdArgs limit the size of the data directories, because a run writes for minutes.
var etcdArgs = []string{"--max-wals=2", "--max-snapshots=2"}

// EtcdConfig configures RunEtcd. Start from DefaultEtcd.
type EtcdConfig struct {
	Programs
	// Members lists the cluster sizes to measure.
	Members []int
	// Clients lists the client counts to measure. Each client has its own connection to every
	// member and one put in flight.
	Clients []int
	// Pairs is the number of times that both stock etcd and etcd-dv are measured. Each measurement
	// uses a new cluster.
	Pairs int
	// Duration is the length of one measurement.
	Duration time.Duration
	// Turns is the number of times that each cluster is measured. If it is 1, the stock etcd
	// cluster and the etcd-dv cluster run one after the other. Otherwise both run concurrently and
	// are measured alternately, and the medians are reported.
	Turns int
	// Value is the size of a value in bytes.
	Value int
	// Namespaces runs each member in its own network namespace, with an MTU of 1500 bytes between
	// members and a Unix socket for clients. It requires root and cannot be combined with TLS. By
	// default, members use loopback, whose MTU is 64 KiB.
	Namespaces bool
	// Cut optionally selects a link to cut during the measurement, either CutFollowers or
	// CutLeader. It requires Namespaces and at least three members. On both systems, clients use
	// only the members through which stock etcd can still serve writes.
	Cut string
}

// DefaultEtcd returns the default configuration of RunEtcd.
func DefaultEtcd() EtcdConfig {
	return EtcdConfig{Members: []int{3, 5}, Clients: []int{1, 32}, Pairs: 10, Duration: 5 * time.Second, Turns: 1, Value: 256}
}

// Validate reports all errors in the configuration.
func (c EtcdConfig) Validate() error {
	errs := c.Programs.validate()
	for _, n := range c.Members {
		errs.add(n < 1, "cannot run %d members: use 1 or more", n)
		errs.add(n < minMembers && c.Cut != "", "cutting a link requires at least three members, got %d", n)
	}
	for _, n := range c.Clients {
		errs.add(n < 1, "cannot run %d clients: use 1 or more", n)
	}
	errs.add(c.Pairs < 1, "invalid number of measurement pairs (%d pairs): use 1 or more", c.Pairs)
	errs.add(c.Turns < 1, "invalid number of measurements per cluster (%d turns): use 1 or more", c.Turns)
	errs.add(c.Duration <= 0 || c.Value < 0, "invalid duration %v or value size %d: the duration must be positive and the size must not be negative", c.Duration, c.Value)
	errs.add(c.Namespaces && c.TLS, "namespaces cannot be combined with TLS: the certificates are valid only for loopback")
	errs.add(c.Cut != "" && c.Cut != CutFollowers && c.Cut != CutLeader, "cut %q is unknown: use %s or %s", c.Cut, CutFollowers, CutLeader)
	errs.add(c.Cut != "" && !c.Namespaces, "links cannot be cut on loopback: enable namespaces")
	return errors.Join(errs...)
}

// Estimate returns the approximate running time of RunEtcd.
func (c EtcdConfig) Estimate() time.Duration {
	measured := time.Duration(float64(len(c.Clients)*c.Turns) * (1 + warmShare) * float64(c.Duration))
	return time.Duration(2*len(c.Members)*c.Pairs) * (clusterTime + measured)
}

// EtcdMetrics lists the metrics of RunEtcd. The CPU time per put is summed over all members.
var EtcdMetrics = []measure.Metric{
	{Name: "puts_per_s", Title: "Puts per second"},
	{Name: "p50_ms", Title: "Median time of a put", Less: true},
	{Name: "p99_ms", Title: "99th percentile of a put", Less: true},
	{Name: "cpu_us", Title: "CPU time of a put", Less: true},
	{Name: "writes", Stat: "sum"},
}

// RunEtcd runs the same write load against both systems, and calls report for each combination of
// cluster size and client count.
//
// Each measurement uses a new cluster. The choice of leader and the memory layout of the processes
// stay fixed for the lifetime of a cluster, so repeated measurements on one cluster understate the
// variance. By default no other cluster runs at the same time, because even an idle cluster keeps
// the CPUs out of their sleep states and thereby speeds up the measured one.
func RunEtcd(ctx context.Context, cfg EtcdConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	run := cfg.run(report)
	run.Estimate = cfg.Estimate()
	return measure.Each(ctx, run, cfg.Members, func(members int) (results []measure.Result, err error) {
		all := make([]*comparison, len(cfg.Clients))
		for i, clients := range cfg.Clients {
			all[i] = cfg.comparison("etcd", fmt.Sprintf("%d members, %d clients", members, clients), EtcdMetrics, map[string]any{
				"members": members, "clients": clients, "turns": cfg.Turns, "value": cfg.Value, "tls": cfg.TLS, "namespaces": cfg.Namespaces, "cut": cfg.Cut, "storage": cfg.storage(),
			})
		}
		err = measure.InTurn(cfg.Pairs, together(cfg.Turns > 1), func(_ int, names []string) error { return putAll(ctx, cfg, members, names, all) })
		for _, c := range all {
			one, _ := c.results(nil)
			results = append(results, one...)
		}
		return results, err
	})
}

// together groups stock etcd and etcd-dv into batches that run at the same time. If the argument is
// true, there is a single batch with both systems. Otherwise each system is in a batch of its own.
func together(both bool) [][]string {
	if both {
		return [][]string{bothSystems}
	}
	return [][]string{{Stock}, {DV}}
}

// putAll starts a cluster for each named system and measures the write throughput of the clusters
// alternately, with each client count. It records the median of each cluster's repeated
// measurements.
func putAll(ctx context.Context, cfg EtcdConfig, members int, names []string, all []*comparison) (err error) {
	systems := make([]*putSystem, len(names))
	for i, name := range names {
		if systems[i], err = openPut(ctx, cfg, members, name); err != nil {
			return fmt.Errorf("start the %s cluster: %w", name, err)
		}
		defer func() { err = errors.Join(err, systems[i].close()) }()
	}
	for i, clients := range cfg.Clients {
		turns := map[string][]measure.Numbers{}
		err := measure.InTurn(cfg.Turns, systems, func(_ int, s *putSystem) error {
			n, err := s.put(ctx, clients, cfg.Duration)
			turns[s.name] = append(turns[s.name], n)
			return err
		})
		if err != nil {
			return fmt.Errorf("measure throughput with %d clients: %w", clients, err)
		}
		for _, s := range systems {
			if fabrics := s.fabricsNow(ctx); fabrics != nil {
				s.fabrics = fabrics
			}
			all[i].add(s.name, s.fabricNames(), measure.Medians(turns[s.name]))
		}
	}
	for _, s := range systems {
		if s.links != nil { // repair the link first, because a member without a leader cannot serve reads
			err = errors.Join(err, s.links.Only(nil))
		}
		err = errors.Join(err, s.verify(ctx))
	}
	return err
}

// A putSystem is a cluster whose write throughput is measured. Its clients connect only to the
// members listed in the field served.
type putSystem struct {
	*system
	served []*cluster.Member
	links  *netns.Network // nil if the members use loopback
}

func (s *putSystem) String() string { return s.name }

func openPut(ctx context.Context, cfg EtcdConfig, members int, name string) (*putSystem, error) {
	var l environment = loopback{}
	s := &putSystem{}
	if cfg.Namespaces {
		var err error
		if s.links, err = netns.New(ctx, members); err != nil {
			return nil, err
		}
		l = network{Network: s.links}
	}
	var err error
	if s.system, err = openSystem(ctx, name, cfg.Programs, members, l, etcdArgs...); err != nil {
		return nil, err
	}
	s.served, s.ledger.ValueSize = s.cluster.Members(), cfg.Value
	if cfg.Cut == "" {
		return s, nil
	}
	leader, rest := s.memberIndexes()
	cut := netns.Both(rest[0], rest[1])
	if cfg.Cut == CutLeader {
		cut, s.served = netns.Both(rest[0], leader), s.others(s.served[rest[0]])
	}
	if err := s.links.Only(cut); err != nil {
		return nil, errors.Join(fmt.Errorf("cut the network link between two members: %w", err), s.close())
	}
	pause(ctx, cutSettle)
	return s, nil
}

// put measures writes for the duration d, after a warm-up.
func (s *putSystem) put(ctx context.Context, clients int, d time.Duration) (measure.Numbers, error) {
	conns, err := s.connect(clients, s.served...)
	if err != nil {
		return nil, err
	}
	defer conns.close()
	t, err := s.timePuts(ctx, conns, warmUpFor(d), d)
	if err != nil {
		return nil, err
	}
	return t.numbers("puts_per_s", "writes"), nil
}

// warmUpFor returns the length of the warm-up for a measurement of length d.
func warmUpFor(d time.Duration) time.Duration { return time.Duration(warmShare * float64(d)) }

// connections holds the connection of each client of a load.
type connections []*clientv3.Client

// connect returns n clients, each of which has its own connection to each of the members.
func (s *system) connect(n int, members ...*cluster.Member) (all connections, err error) {
	for range n {
		cli, err := s.cluster.Client(members...)
		if err != nil {
			all.close()
			return nil, err
		}
		all = append(all, cli)
	}
	return all, nil
}

func (all connections) close() {
	for _, cli := range all {
		cli.Close()
	}
}

// A timing is the outcome of one measurement of a load.
type timing struct {
	latencies measure.Values // in milliseconds
	took      time.Duration
	cpu       float64 // CPU time of all members in seconds
}

// numbers returns the metrics of t. The arguments name the rate and the number of operations.
func (t timing) numbers(rate, count string) measure.Numbers {
	n := float64(len(t.latencies))
	return measure.Numbers{rate: n / t.took.Seconds(), "p50_ms": t.latencies.Stat("p50"), "p99_ms": t.latencies.Stat("p99"), "cpu_us": t.cpu * 1e6 / n, count: n}
}

// timed calls run, which returns latencies, and adds the elapsed time and the members' CPU time.
func (s *system) timed(run func() (measure.Values, error)) (t timing, err error) {
	before, err := s.cpu()
	if err != nil {
		return t, err
	}
	begin := time.Now()
	if t.latencies, err = run(); err != nil {
		return t, err
	}
	t.took = time.Since(begin)
	after, err := s.cpu()
	t.cpu = after - before
	return t, err
}

// timePuts measures a closed loop of puts with one writer for each client.
func (s *system) timePuts(ctx context.Context, conns connections, warm, d time.Duration) (timing, error) {
	var kvs []clientv3.KV
	for _, cli := range conns {
		kvs = append(kvs, cli)
	}
	return s.timeClosedLoop(ctx, "puts", warm, d, func(acked func(ack)) *writers {
		return startWriters(ctx, len(kvs), kvs, quietTimeout, s.ledger, acked)
	})
}

// timeClosedLoop starts a load, lets it warm up, and measures it for the duration d. It fails if
// any operation fails. The argument what names the operations in errors.
func (s *system) timeClosedLoop(ctx context.Context, what string, warm, d time.Duration, start func(acked func(ack)) *writers) (timing, error) {
	var mu sync.Mutex
	var latencies measure.Values
	take := func() (taken measure.Values) {
		mu.Lock()
		defer mu.Unlock()
		taken, latencies = latencies, nil
		return taken
	}
	load := start(func(a ack) {
		mu.Lock()
		defer mu.Unlock()
		latencies = append(latencies, measure.Millis(a.done.Sub(a.begun)))
	})
	defer load.stop()
	pause(ctx, warm)
	t, err := s.timed(func() (measure.Values, error) {
		take()
		pause(ctx, d)
		return take(), context.Cause(ctx)
	})
	if n := load.failed.Load(); err == nil && (n > 0 || len(t.latencies) == 0) {
		err = fmt.Errorf("%d %s were acknowledged within %v and %d failed: the cluster is unhealthy or the duration is too short", len(t.latencies), what, d, n)
	}
	return t, err
}

// cpu returns the total CPU time in seconds that the members have used so far.
func (s *system) cpu() (sum float64, err error) {
	for _, m := range s.cluster.Members() {
		p, err := procfs.NewProc(m.Pid())
		if err != nil {
			return 0, fmt.Errorf("read CPU time of %s: %w", m.Name, err)
		}
		stat, err := p.Stat()
		if err != nil {
			return 0, fmt.Errorf("read CPU time of %s: %w", m.Name, err)
		}
		sum += stat.CPUTime()
	}
	return sum, nil
}
