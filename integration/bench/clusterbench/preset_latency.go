package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
)

// maxRepeats bounds how often a measurement is repeated because the leader changed.
const maxRepeats = 5

// LatencyConfig configures RunLatency. Start from DefaultLatency.
type LatencyConfig struct {
	Programs
	// Members lists the cluster sizes to measure.
	Members []int
	// Clients lists the client counts to measure. All clients use the member that is being
	// measured.
	Clients []int
	// RTTs lists the round-trip times between members, each at most 1s.
	RTTs []time.Duration
	// Pairs is the number of clusters of stock etcd, and of etcd-dv, that are started and measured.
	Pairs int
	// Duration is how long each request type is measured through each member.
	Duration time.Duration
	// Turns is the number of times that each cluster is measured. If it is 1, the stock etcd
	// cluster and the etcd-dv cluster run one after the other. Otherwise both run concurrently and
	// are measured alternately, and the samples of each cluster are pooled.
	Turns int
	// Results optionally names a file to which each measurement is appended. Measurements that the
	// file already contains are not repeated.
	Results string
}

// DefaultLatency returns the default configuration of RunLatency.
func DefaultLatency() LatencyConfig {
	return LatencyConfig{
		Members:  []int{3, 5},
		Clients:  []int{1},
		RTTs:     []time.Duration{50 * time.Millisecond, 2 * time.Millisecond, 200 * time.Microsecond},
		Pairs:    5,
		Duration: time.Second,
		Turns:    1,
	}
}

// Validate reports all errors in the configuration.
func (c LatencyConfig) Validate() error {
	errs := c.Programs.validate()
	for _, n := range c.Members {
		errs.add(n < 2, "a cluster of %d members has no follower to measure: use 2 or more", n)
	}
	errs.clients(c.Clients)
	for _, d := range c.RTTs {
		errs.add(d <= 0 || d > maxRTT, "invalid round-trip time %v: must be positive and at most %v", d, maxRTT)
	}
	errs.pairs(c.Pairs)
	errs.turns(c.Turns)
	errs.positive("duration", c.Duration)
	return errors.Join(errs...)
}

// LatencyMetrics lists the metrics of RunLatency for puts and linearizable gets: the median
// latencies through the leader and through followers, their ratio, and the requests per second
// through one member.
var LatencyMetrics = []measure.Metric{
	{Name: "put_leader_ms", Title: "Median time of a put through the leader", Less: true},
	{Name: "put_followers_ms", Title: "Median time of a put through followers", Less: true},
	{Name: "put_slowdown"},
	{Name: "put_leader_per_s", Title: "Puts per second through the leader"},
	{Name: "put_followers_per_s", Title: "Puts per second through a follower"},
	{Name: "get_leader_ms", Title: "Median time of a linearizable get through the leader", Less: true},
	{Name: "get_followers_ms", Title: "Median time of a linearizable get through followers", Less: true},
	{Name: "get_slowdown"},
	{Name: "get_leader_per_s", Title: "Linearizable gets per second through the leader"},
	{Name: "get_followers_per_s", Title: "Linearizable gets per second through a follower"},
	{Name: "repeats", Stat: "sum"},
}

// RunLatency measures the latency of puts and gets through the leader and through followers, with
// emulated delay between the members.
func RunLatency(ctx context.Context, cfg LatencyConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	b := benchmark{Programs: cfg.Programs, name: "latency", metrics: LatencyMetrics}
	for _, members := range cfg.Members {
		for _, rtt := range cfg.RTTs {
			for _, clients := range cfg.Clients {
				c := latencyCase{LatencyConfig: cfg, members: members, clients: clients, rtt: rtt}
				b.plans = append(b.plans, c.plan())
				b.estimate += c.estimate()
			}
		}
	}
	return b.resume(ctx, cfg.Results, cfg.Duration, report)
}

// A latencyCase is one combination of cluster size, client count and round-trip time.
type latencyCase struct {
	LatencyConfig
	members int
	clients int
	rtt     time.Duration
}

func (c latencyCase) String() string {
	s := fmt.Sprintf("%d members, %v apart", c.members, c.rtt)
	if c.clients > 1 {
		s += fmt.Sprintf(", %d clients", c.clients)
	}
	if c.Turns > 1 {
		s += fmt.Sprintf(", %d turns", c.Turns)
	}
	return s
}

func (c latencyCase) estimate() time.Duration {
	turn := tripsOfPut*c.rtt + c.Duration
	requests := time.Duration(2*c.members) * (warmUp + time.Duration(c.Turns)*turn)
	return time.Duration(2*c.Pairs) * (clusterTime + requests)
}

func (c latencyCase) plan() plan {
	return plan{
		cluster:  clusterSpec{members: c.members, rtt: c.rtt, valueSize: putBytes},
		rounds:   c.Pairs,
		schedule: sideBySideIf(c.Turns > 1),
		cases: []benchCase{{
			name: c.String(),
			setting: map[string]any{
				"members": c.members,
				"clients": c.clients,
				"turns":   c.Turns,
				"rtt_ms":  measure.Millis(c.rtt),
				"seconds": c.Duration.Seconds(),
				"storage": c.storage(),
			},
			measure: c.measure,
		}},
	}
}

// measure measures all clusters, and starts over if the leader of any of them changes.
func (c latencyCase) measure(ctx context.Context, r round) error {
	var callers []*caller
	attempt := func() error {
		// Every attempt has new keys, because a failed put of the last may still be applied.
		callers = nil
		for _, s := range r.systems {
			callers = append(callers, newCaller(s, c.clients))
		}

		if err := c.measureKind(ctx, callers, "put"); err != nil {
			return err
		}
		return c.measureKind(ctx, callers, "get")
	}
	settle := func(why error) (err error) {
		c.logf("%v: discarding the measurement: %v", c, why)
		for _, s := range r.systems {
			_, settleErr := s.settle(ctx)
			err = errors.Join(err, settleErr)
		}
		return err
	}

	repeats, err := retryUntilStable(maxRepeats, attempt, settle)
	if err != nil {
		return err
	}
	for _, one := range callers {
		one.numbers["repeats"] = float64(repeats)
		r.record(one.system, one.numbers)
	}
	return nil
}

// measureKind measures puts or gets through each member of each cluster.
func (c latencyCase) measureKind(ctx context.Context, callers []*caller, kind string) error {
	for _, one := range callers {
		one.took = make([]measure.Values, c.members)
	}

	for member := range c.members {
		err := measure.InTurn(c.Turns, callers, func(_ int, one *caller) error {
			return c.turn(ctx, one, kind, member)
		})
		if err != nil {
			return err
		}
	}

	for _, one := range callers {
		one.summarize(kind)
	}
	return nil
}

// turn adds samples of one kind of request through one member. Member 0 is the leader.
func (c latencyCase) turn(ctx context.Context, one *caller, kind string, member int) error {
	m := one.leader
	if member > 0 {
		m = one.followers()[member-1]
	}

	// The first turn has a full warm-up. Later ones wait only until all clients are busy.
	warm := warmUp
	if earlier := one.took[member]; len(earlier) > 0 {
		warm = time.Duration(2 * earlier.Stat("p50") * float64(time.Millisecond))
	}

	took, err := steadyRun{
		load:     one.requests(kind, one.clients[m]),
		warmUp:   warm + tripsOfPut*c.rtt,
		duration: c.Duration,
	}.sample(ctx, one.term)
	if err != nil {
		return fmt.Errorf("measure %s latency through member %s: %w", kind, m.Name, err)
	}
	one.took[member] = append(one.took[member], took...)
	return nil
}

// A caller represents the clients of one cluster.
type caller struct {
	*system
	keys    []string // of each client
	written []uint64 // the last number that each client has written

	// took holds the latencies of the current kind of request per member, starting with the leader.
	took    []measure.Values
	numbers measure.Numbers
}

func newCaller(s *system, clients int) *caller {
	c := &caller{system: s, written: make([]uint64, clients), numbers: measure.Numbers{}}
	for range clients {
		c.keys = append(c.keys, load.NewKey())
	}
	return c
}

// requests returns a load in which each client puts or gets its key.
func (c *caller) requests(kind string, kv clientv3.KV) load.Closed {
	loop := load.Closed{Timeout: requestTimeout}
	for i, key := range c.keys {
		op := load.Get(kv, key)
		if kind == "put" {
			op = func(ctx context.Context) (uint64, error) {
				c.written[i]++
				return load.Put(kv, c.ledger, key, c.written[i])(ctx)
			}
		}
		loop.Clients = append(loop.Clients, op)
	}
	return loop
}

// summarize computes the metrics of one kind of request.
func (c *caller) summarize(kind string) {
	var medians, rates measure.Values
	for _, took := range c.took {
		medians = append(medians, took.Stat("p50"))
		// By Little's law, throughput is the number of clients divided by the mean latency, because
		// each client always has one request in flight.
		rates = append(rates, float64(len(c.keys))*measure.Millis(time.Second)/took.Stat("mean"))
	}

	// Every follower has equal weight, regardless of how many requests it served.
	leader := medians[0]
	followers := medians[1:].Stat("p50")
	c.numbers[kind+"_leader_ms"] = leader
	c.numbers[kind+"_followers_ms"] = followers
	c.numbers[kind+"_slowdown"] = followers / leader
	c.numbers[kind+"_leader_per_s"] = rates[0]
	c.numbers[kind+"_followers_per_s"] = rates[1:].Stat("p50")
}
