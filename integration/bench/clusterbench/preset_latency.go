package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/integration/rig/measure"
)

// maxRepeats bounds how often a measurement is repeated because the leader changed.
const maxRepeats = 5

// errLeaderChanged is returned when a request fails or its response has an unexpected term.
var errLeaderChanged = errors.New("a request failed or the leader changed during the measurement")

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
	rtts := []time.Duration{50 * time.Millisecond, 2 * time.Millisecond, 200 * time.Microsecond}
	return LatencyConfig{Members: []int{3, 5}, Clients: []int{1}, RTTs: rtts, Pairs: 5, Duration: time.Second, Turns: 1}
}

// Validate reports all errors in the configuration.
func (c LatencyConfig) Validate() error {
	errs := c.Programs.validate()
	for _, n := range c.Members {
		errs.add(n < 2, "a cluster of %d members has no follower to measure: use 2 or more", n)
	}
	for _, n := range c.Clients {
		errs.add(n < 1, "cannot run %d clients: use 1 or more", n)
	}
	for _, d := range c.RTTs {
		errs.add(d <= 0 || d > maxRTT, "invalid round-trip time %v: must be positive and at most %v", d, maxRTT)
	}
	errs.add(c.Pairs < 1, "invalid number of measurement pairs (%d pairs): use 1 or more", c.Pairs)
	errs.add(c.Turns < 1, "invalid number of measurements per cluster (%d turns): use 1 or more", c.Turns)
	errs.add(c.Duration <= 0, "invalid duration %v: must be positive", c.Duration)
	return errors.Join(errs...)
}

// A latencyCell is one combination of cluster size, client count and round-trip time for which the
// two systems are compared.
type latencyCell struct {
	members, clients, turns int
	rtt                     time.Duration
}

func (c latencyCell) String() string {
	s := fmt.Sprintf("%d members, %v apart", c.members, c.rtt)
	if c.clients > 1 {
		s += fmt.Sprintf(", %d clients", c.clients)
	}
	if c.turns > 1 {
		s += fmt.Sprintf(", %d turns", c.turns)
	}
	return s
}

func (c LatencyConfig) cells() (all []latencyCell) {
	for _, n := range c.Members {
		for _, rtt := range c.RTTs {
			for _, clients := range c.Clients {
				all = append(all, latencyCell{n, clients, c.Turns, rtt})
			}
		}
	}
	return all
}

// Estimate returns the approximate running time of RunLatency.
func (c LatencyConfig) Estimate() (sum time.Duration) {
	for _, one := range c.cells() {
		calls := time.Duration(2*one.members) * (warmUp + time.Duration(c.Turns)*(tripsOfPut*one.rtt+c.Duration))
		sum += time.Duration(2*c.Pairs) * (clusterTime + calls)
	}
	return sum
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
	log, err := openLinkLog(cfg.Results, cfg.Duration, &cfg.Programs)
	if err != nil {
		return err
	}
	run := cfg.run(report)
	run.Estimate = cfg.Estimate()
	err = measure.Each(ctx, run, cfg.cells(), func(c latencyCell) ([]measure.Result, error) {
		all := cfg.comparison("latency", c.String(), LatencyMetrics, map[string]any{
			"members": c.members, "clients": c.clients, "turns": c.turns, "rtt_ms": measure.Millis(c.rtt), "seconds": cfg.Duration.Seconds(), "storage": cfg.storage(),
		})
		return all.results(measure.InTurn(cfg.Pairs, together(c.turns > 1), func(i int, names []string) error {
			trial := func(name string) linkTrial { return linkTrial{c.String(), i + 1, name} }
			if slices.ContainsFunc(names, func(name string) bool { _, known := log.get(trial(name)); return !known }) {
				measured, err := runLatency(ctx, cfg, c, names)
				for i, n := range measured {
					err = errors.Join(err, log.add(trial(names[i]), n))
				}
				if err != nil {
					return err
				}
			}
			for _, name := range names {
				n, _ := log.get(trial(name))
				all.add(name, "", n)
			}
			return nil
		}))
	})
	return errors.Join(err, log.Close())
}

// runLatency starts and measures a cluster for each system. It repeats the measurement if a leader
// changes.
func runLatency(ctx context.Context, cfg LatencyConfig, c latencyCell, names []string) (measured []measure.Numbers, err error) {
	var systems []*system
	for _, name := range names {
		l, failed := newEnvironment(ctx, 0, "", c.members, c.rtt)
		if failed != nil {
			return nil, failed
		}
		s, failed := openSystem(ctx, name, cfg.Programs, c.members, l)
		if failed != nil {
			return nil, failed
		}
		defer func() { err = errors.Join(err, s.close()) }()
		s.ledger.ValueSize, s.rtt, systems = defaultLinkValue, c.rtt, append(systems, s)
	}
	measured, err = retryUntilStable(func() ([]measure.Numbers, error) { return c.latencies(ctx, systems, cfg.Duration) }, func(why error) (err error) {
		cfg.logf("%v: repeating the measurement: %v", c, why)
		for _, s := range systems {
			_, failed := s.settle(ctx)
			err = errors.Join(err, failed)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, s := range systems {
		if err := s.verify(ctx); err != nil {
			return nil, fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return measured, nil
}

// retryUntilStable runs a measurement, and repeats it up to maxRepeats times if it fails with
// errLeaderChanged. It calls wait before each repetition.
func retryUntilStable(one func() ([]measure.Numbers, error), wait func(why error) error) ([]measure.Numbers, error) {
	for repeats := 0; ; repeats++ {
		all, err := one()
		if err == nil {
			for _, n := range all {
				n["repeats"] = float64(repeats)
			}
			return all, nil
		}
		if !errors.Is(err, errLeaderChanged) || repeats == maxRepeats {
			return nil, err
		}
		if err := wait(err); err != nil {
			return nil, err
		}
	}
}

// A caller represents the clients of one cluster. Each client has its own key.
type caller struct {
	*system
	keys    []string
	numbers []uint64
	// took holds the request latencies per member, starting with the leader.
	took []measure.Values
}

func (c *caller) String() string { return c.name }

// latencies measures the request latencies of each cluster. In the figures for followers, every
// follower has equal weight, regardless of how many requests it served.
func (c latencyCell) latencies(ctx context.Context, systems []*system, d time.Duration) (all []measure.Numbers, err error) {
	var callers []*caller
	for _, s := range systems {
		one := &caller{system: s, numbers: make([]uint64, c.clients)}
		for range c.clients {
			one.keys = append(one.keys, newKey())
		}
		callers, all = append(callers, one), append(all, measure.Numbers{})
	}
	for _, kind := range []string{"put", "get"} {
		for _, one := range callers {
			one.took = make([]measure.Values, c.members)
		}
		for member := range c.members {
			if err := measure.InTurn(c.turns, callers, func(turn int, one *caller) error { return one.turn(ctx, kind, member, turn, d) }); err != nil {
				return nil, err
			}
		}
		for i, one := range callers {
			one.sum(kind, all[i])
		}
	}
	return all, nil
}

// turn measures the latency of one kind of request (put or get) through one member for the duration
// d. The parameter turn counts the repetitions of this measurement. The first repetition has a full
// warm-up, and later ones wait only until all clients are busy.
func (c *caller) turn(ctx context.Context, kind string, member, turn int, d time.Duration) error {
	m, warm := c.view.leader, warmUp
	if member > 0 {
		m = c.others(m)[member-1]
	}
	if turn > 0 {
		warm = time.Duration(2 * c.took[member].Stat("p50") * float64(time.Millisecond))
	}
	took, err := calls(len(c.keys), warm+tripsOfPut*c.rtt, d, c.view.term, func(client int) (ack, bool) {
		if kind == "get" {
			return get(ctx, c.clients[m], quietTimeout, c.keys[client])
		}
		c.numbers[client]++
		return put(ctx, c.clients[m], quietTimeout, c.ledger, c.keys[client], c.numbers[client])
	})
	if err := errors.Join(context.Cause(ctx), err); err != nil {
		return fmt.Errorf("measure %s latency through member %s: %w", kind, m.Name, err)
	}
	c.took[member] = append(c.took[member], took...)
	return nil
}

// sum stores the metrics for one kind of request in n.
func (c *caller) sum(kind string, n measure.Numbers) {
	var medians, rates measure.Values
	for _, took := range c.took {
		// By Little's law, throughput is the number of clients divided by the mean latency, because
		// each client always has one request in flight.
		rate := float64(len(c.keys)) * measure.Millis(time.Second) / took.Stat("mean")
		medians, rates = append(medians, took.Stat("p50")), append(rates, rate)
	}
	leader, followers := medians[0], medians[1:].Stat("p50")
	n[kind+"_leader_ms"], n[kind+"_followers_ms"], n[kind+"_slowdown"] = leader, followers, followers/leader
	n[kind+"_leader_per_s"], n[kind+"_followers_per_s"] = rates[0], rates[1:].Stat("p50")
}

// calls runs sequential requests on each client and returns the latencies, in milliseconds, of
// those that started after the warm-up. Each client continues for the duration d, and until it has
// at least one sample.
func calls(clients int, warm, d time.Duration, term uint64, call func(client int) (ack, bool)) (measure.Values, error) {
	begin, took := time.Now().Add(warm), make([]measure.Values, clients)
	var all errgroup.Group
	for i := range clients {
		all.Go(func() error {
			for len(took[i]) == 0 || time.Since(begin) < d {
				a, ok := call(i)
				if !ok || a.term != term {
					return errLeaderChanged
				}
				if !a.begun.Before(begin) {
					took[i] = append(took[i], measure.Millis(a.done.Sub(a.begun)))
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	return slices.Concat(took...), nil
}

// get performs one linearizable read of key.
func get(ctx context.Context, kv clientv3.KV, timeout time.Duration, key string) (ack, bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	begun := time.Now()
	resp, err := kv.Get(ctx, key)
	if err != nil {
		return ack{}, false
	}
	return ack{begun, time.Now(), resp.Header.RaftTerm}, true
}
