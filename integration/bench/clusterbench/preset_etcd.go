package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/netns"
)

// Values of EtcdConfig.Cut.
const (
	CutFollowers = "followers" // the link between two followers, which does not affect clients
	// the link between the leader and a follower; with stock etcd that follower can no longer serve
	// writes
	CutLeader = "leader"
)

// cutSettle is how long the benchmark waits after cutting a link, so that the members can find
// another route.
const cutSettle = time.Second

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
	return EtcdConfig{
		Members:  []int{3, 5},
		Clients:  []int{1, 32},
		Pairs:    10,
		Duration: 5 * time.Second,
		Turns:    1,
		Value:    putBytes,
	}
}

// Validate reports all errors in the configuration.
func (c EtcdConfig) Validate() error {
	errs := c.Programs.validate()
	for _, n := range c.Members {
		errs.add(n < 1, "cannot run %d members: use 1 or more", n)
		errs.add(n < minMembers && c.Cut != "", "cutting a link requires at least three members, got %d", n)
	}
	errs.clients(c.Clients)
	errs.pairs(c.Pairs)
	errs.turns(c.Turns)
	errs.add(c.Duration <= 0 || c.Value < 0,
		"invalid duration %v or value size %d: the duration must be positive and the size must not be negative",
		c.Duration, c.Value)

	errs.add(c.Namespaces && c.TLS,
		"namespaces cannot be combined with TLS: the certificates are valid only for loopback")
	if c.Cut != "" {
		known := c.Cut == CutFollowers || c.Cut == CutLeader
		errs.add(!known, "cut %q is unknown: use %s or %s", c.Cut, CutFollowers, CutLeader)
		errs.add(!c.Namespaces, "links cannot be cut on loopback: enable namespaces")
	}
	return errors.Join(errs...)
}

// estimate returns the approximate running time of RunEtcd.
func (c EtcdConfig) estimate() time.Duration {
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

	b := benchmark{Programs: cfg.Programs, name: "etcd", metrics: EtcdMetrics, estimate: cfg.estimate()}
	for _, members := range cfg.Members {
		p := plan{
			name:     fmt.Sprintf("%d members", members),
			cluster:  cfg.cluster(members),
			rounds:   cfg.Pairs,
			schedule: sideBySideIf(cfg.Turns > 1),
		}
		for _, clients := range cfg.Clients {
			p.cases = append(p.cases, benchCase{
				name: fmt.Sprintf("%d members, %d clients", members, clients),
				setting: map[string]any{
					"members":    members,
					"clients":    clients,
					"turns":      cfg.Turns,
					"value":      cfg.Value,
					"tls":        cfg.TLS,
					"namespaces": cfg.Namespaces,
					"cut":        cfg.Cut,
					"storage":    cfg.storage(),
				},
				measure: inTurnsMedian(cfg.Turns, func(ctx context.Context, s *system) (measure.Numbers, error) {
					return cfg.turn(ctx, s, clients)
				}),
			})
		}
		b.plans = append(b.plans, p)
	}
	return b.run(ctx, report)
}

func (c EtcdConfig) cluster(members int) clusterSpec {
	spec := clusterSpec{members: members, args: etcdArgs, valueSize: c.Value}
	if c.Namespaces {
		spec.needs = nemesis.Links
	}
	if c.Cut != "" {
		spec.prepare = c.cutLink
		// A member without a leader cannot serve reads.
		spec.restore = func(s *system) error { return s.env.links.Only(nil) }
	}
	return spec
}

// cutLink cuts the link from the first follower to the leader or to the second follower.
func (c EtcdConfig) cutLink(ctx context.Context, s *system) error {
	followers := s.followers()
	other := followers[1]
	if c.Cut == CutLeader {
		other = s.leader
	}

	if err := s.env.links.Only(netns.Both(s.index(followers[0]), s.index(other))); err != nil {
		return fmt.Errorf("cut the network link between two members: %w", err)
	}
	load.Sleep(ctx, cutSettle)
	return nil
}

// turn measures the puts of newly connected clients.
func (c EtcdConfig) turn(ctx context.Context, s *system, clients int) (measure.Numbers, error) {
	serving := s.cluster.Members()
	if c.Cut == CutLeader {
		serving = s.others(s.followers()[0])
	}

	w, err := s.measurePuts(ctx, clients, serving, c.Duration)
	if err != nil {
		return nil, err
	}
	return w.numbers("puts_per_s", "writes"), nil
}
