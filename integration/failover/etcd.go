package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/measure"
	"github.com/raftdv/dv/integration/netns"
)

// Links that EtcdConfig.Cut names.
const (
	CutFollowers = "followers" // two followers lose each other: it hinders nobody
	CutLeader    = "leader"    // the leader and a follower do: stock's cannot write any more
)

const (
	// cutSettle is how long members have to find another route.
	cutSettle = time.Second
	// clusterTime is what starting and stopping a cluster takes, for the estimate.
	clusterTime = 7 * time.Second
	// warmShare is the share of a measurement that is written before it.
	warmShare = 0.2
)

// etcdArgs keep the folders small: a run writes for minutes.
var etcdArgs = []string{"--max-wals=2", "--max-snapshots=2"}

// EtcdConfig says what RunEtcd measures. DefaultEtcd has usual values.
type EtcdConfig struct {
	Programs
	// Members are the sizes of the clusters.
	Members []int
	// Clients are the numbers of clients, each with a connection of its own
	// to every member and one put under way.
	Clients []int
	// Pairs of measurements for each ratio, each on clusters of its own.
	Pairs int
	// Duration of one measurement.
	Duration time.Duration
	// Turns: with more than one, the two clusters of a pair run at the same time and
	// are measured in turn, so many times each; the medians count. With 1 one runs after
	// the other, with nothing beside them.
	Turns int
	// Value is the size of a value in bytes.
	Value int
	// Namespaces gives each member a network namespace, with datagrams of 1500 bytes
	// between members as on hosts, and a unix socket for clients. It needs root, and
	// cannot be had with TLS. Else all are on loopback, with datagrams of 64 KiB.
	Namespaces bool
	// Cut is a link that is cut in every cluster while it is measured, CutFollowers or
	// CutLeader; it needs Namespaces and clusters of three or more. Clients use the members
	// that stock etcd can still serve, on both systems. Default none.
	Cut string
}

// DefaultEtcd has usual values.
func DefaultEtcd() EtcdConfig {
	return EtcdConfig{Members: []int{3, 5}, Clients: []int{1, 32}, Pairs: 10, Duration: 5 * time.Second, Turns: 1, Value: 256}
}

// Validate returns all faults at once.
func (c EtcdConfig) Validate() error {
	errs := c.Programs.validate()
	for _, n := range c.Members {
		errs.add(n < 1, "%d members are no cluster: use 1 or more", n)
		errs.add(n < minMembers && c.Cut != "", "a cut link needs clusters of three members or more, not of %d", n)
	}
	for _, n := range c.Clients {
		errs.add(n < 1, "%d clients write nothing: use 1 or more", n)
	}
	errs.add(c.Pairs < 1, "%d pairs measure nothing: use 1 or more", c.Pairs)
	errs.add(c.Turns < 1, "%d turns measure nothing: use 1 or more", c.Turns)
	errs.add(c.Duration <= 0 || c.Value < 0, "duration %v and values of %d bytes: neither can be negative", c.Duration, c.Value)
	errs.add(c.Namespaces && c.TLS, "namespaces cannot be had with TLS: the certificates name loopback alone; use one of the two")
	errs.add(c.Cut != "" && c.Cut != CutFollowers && c.Cut != CutLeader, "cut %q is unknown: use %s or %s", c.Cut, CutFollowers, CutLeader)
	errs.add(c.Cut != "" && !c.Namespaces, "links cannot be cut on loopback: use namespaces as well")
	return errors.Join(errs...)
}

// Estimate is about how long RunEtcd takes.
func (c EtcdConfig) Estimate() time.Duration {
	measured := time.Duration(float64(len(c.Clients)*c.Turns) * (1 + warmShare) * float64(c.Duration))
	return time.Duration(2*len(c.Members)*c.Pairs) * (clusterTime + measured)
}

// EtcdMetrics are the numbers of RunEtcd. CPU is that of all members for each put.
var EtcdMetrics = []measure.Metric{
	{Name: "puts_per_s", Title: "Puts per second"},
	{Name: "p50_ms", Title: "Median time of a put", Less: true},
	{Name: "p99_ms", Title: "99th percentile of a put", Less: true},
	{Name: "cpu_us", Title: "CPU time of a put", Less: true},
	{Name: "writes", Stat: "sum"},
}

// RunEtcd lets the same clients write to clusters of both programs, and calls report for each
// number of members and clients. Each measurement has a cluster of its own, with nothing beside
// it: who leads, and how a process came to lie in memory, stays as it is for the life of a
// cluster, so that what is measured on one agrees with itself more than it should; and a cluster
// that only idles keeps the processors from falling asleep, which helps the other one, and the more
// so the less it is able to idle.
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

// together returns the groups of systems that run at the same time.
func together(both bool) [][]string {
	if both {
		return [][]string{bothSystems}
	}
	return [][]string{{Stock}, {DV}}
}

// putAll starts a cluster for each system and measures them in turn with each number of clients.
// The median of a system's turns is what its cluster gave.
func putAll(ctx context.Context, cfg EtcdConfig, members int, names []string, all []*comparison) (err error) {
	systems := make([]*putSystem, len(names))
	for i, name := range names {
		if systems[i], err = openPut(ctx, cfg, members, name); err != nil {
			return fmt.Errorf("%s: start: %w", name, err)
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
			return fmt.Errorf("%d clients: %w", clients, err)
		}
		for _, s := range systems {
			if fabrics := s.fabricsNow(ctx); fabrics != nil {
				s.fabrics = fabrics
			}
			all[i].add(s.name, s.fabricNames(), measure.Medians(turns[s.name]))
		}
	}
	for _, s := range systems {
		if s.links != nil { // a member that lost its leader serves nothing
			err = errors.Join(err, s.links.Only(nil))
		}
		err = errors.Join(err, s.verify(ctx))
	}
	return err
}

// A putSystem is a cluster whose clients write to some members, or to all.
type putSystem struct {
	*system
	served []*cluster.Member
	links  *netns.Network // nil: they are on loopback
}

func (s *putSystem) String() string { return s.name }

func openPut(ctx context.Context, cfg EtcdConfig, members int, name string) (*putSystem, error) {
	var l environment = signals{}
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
		return nil, errors.Join(fmt.Errorf("cut of a link: %w", err), s.close())
	}
	pause(ctx, cutSettle)
	return s, nil
}

// put writes for d after a warm-up.
func (s *putSystem) put(ctx context.Context, clients int, d time.Duration) (measure.Numbers, error) {
	var kvs []clientv3.KV
	for range clients {
		cli, err := s.cluster.Client(s.served...)
		if err != nil {
			return nil, err
		}
		defer cli.Close()
		kvs = append(kvs, cli)
	}
	var mu sync.Mutex
	var latencies measure.Values
	load := startWriters(ctx, clients, kvs, quietTimeout, s.ledger, func(a ack) {
		mu.Lock()
		defer mu.Unlock()
		latencies = append(latencies, measure.Millis(a.done.Sub(a.begun)))
	})
	defer load.stop()
	pause(ctx, time.Duration(warmShare*float64(d)))
	before, err := s.cpu()
	if err != nil {
		return nil, err
	}
	mu.Lock()
	latencies = latencies[:0]
	mu.Unlock()
	begin := time.Now()
	pause(ctx, d)
	mu.Lock()
	counted := slices.Clone(latencies)
	mu.Unlock()
	took := time.Since(begin).Seconds()
	after, err := s.cpu()
	if err := errors.Join(err, context.Cause(ctx)); err != nil {
		return nil, err
	}
	if n := load.failed.Load(); n > 0 || len(counted) == 0 {
		return nil, fmt.Errorf("%d puts were acknowledged within %v, and %d failed: the cluster does not work, or use a longer duration", len(counted), d, n)
	}
	n := float64(len(counted))
	return measure.Numbers{"puts_per_s": n / took, "p50_ms": counted.Stat("p50"), "p99_ms": counted.Stat("p99"), "cpu_us": (after - before) * 1e6 / n, "writes": n}, nil
}

// cpu is the time in seconds that all members have used so far.
func (s *system) cpu() (sum float64, err error) {
	for _, m := range s.cluster.Members() {
		p, err := procfs.NewProc(m.Pid())
		if err != nil {
			return 0, fmt.Errorf("CPU of %s: %w", m.Name, err)
		}
		stat, err := p.Stat()
		if err != nil {
			return 0, fmt.Errorf("CPU of %s: %w", m.Name, err)
		}
		sum += stat.CPUTime()
	}
	return sum, nil
}
