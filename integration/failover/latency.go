package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/integration/measure"
)

// maxRepeats is how often a cluster is measured again because its leader changed.
const maxRepeats = 5

// errLeaderChanged is returned when a call failed, or its answer is of another term than the first.
var errLeaderChanged = errors.New("the leader did not stay the same")

// LatencyConfig says what RunLatency measures. DefaultLatency has usual values.
type LatencyConfig struct {
	Programs
	// Members are the sizes of the clusters.
	Members []int
	// Clients are the numbers of clients at the member that is measured.
	Clients []int
	// RTTs are how far apart members are: round trips, up to 1s.
	RTTs []time.Duration
	// Pairs of clusters, one of each system.
	Pairs int
	// Duration of the puts, and of the gets, through each member.
	Duration time.Duration
	// Turns: with more than one, the two clusters of a pair run at the same time and
	// are measured in turn, so many times each for Duration; all calls count. With 1 one runs after
	// the other.
	Turns int
	// Results is a file to which each measurement is added; what is in it is not measured
	// again. Default none.
	Results string
}

// DefaultLatency has usual values.
func DefaultLatency() LatencyConfig {
	rtts := []time.Duration{50 * time.Millisecond, 2 * time.Millisecond, 200 * time.Microsecond}
	return LatencyConfig{Members: []int{3, 5}, Clients: []int{1}, RTTs: rtts, Pairs: 5, Duration: time.Second, Turns: 1}
}

// Validate returns all faults at once.
func (c LatencyConfig) Validate() error {
	errs := c.Programs.validate()
	for _, n := range c.Members {
		errs.add(n < 2, "%d members have no follower: use 2 or more", n)
	}
	for _, n := range c.Clients {
		errs.add(n < 1, "%d clients measure nothing: use 1 or more", n)
	}
	for _, d := range c.RTTs {
		errs.add(d <= 0 || d > maxRTT, "members %v apart: use more than 0s, up to %v", d, maxRTT)
	}
	errs.add(c.Pairs < 1, "%d pairs measure nothing: use 1 or more", c.Pairs)
	errs.add(c.Turns < 1, "%d turns measure nothing: use 1 or more", c.Turns)
	errs.add(c.Duration <= 0, "the duration %v has to be positive", c.Duration)
	return errors.Join(errs...)
}

// A latencyCell is one comparison.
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

// Estimate is about how long RunLatency takes.
func (c LatencyConfig) Estimate() (sum time.Duration) {
	for _, one := range c.cells() {
		calls := time.Duration(2*one.members) * (warmUp + time.Duration(c.Turns)*(tripsOfPut*one.rtt+c.Duration))
		sum += time.Duration(2*c.Pairs) * (clusterTime + calls)
	}
	return sum
}

// LatencyMetrics are the numbers of RunLatency: medians of puts and of linearizable gets, how
// many times as long as through the leader they take through followers, and how many one member answers in a second.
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

// RunLatency measures how long clients wait for puts and gets, through the leader and
// through followers, on members that are apart.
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

// runLatency starts a cluster for each system and measures them, again when a leader changed meanwhile.
func runLatency(ctx context.Context, cfg LatencyConfig, c latencyCell, names []string) (measured []measure.Numbers, err error) {
	var systems []*system
	for _, name := range names {
		l, failed := newEnvironment(ctx, Kill, "", c.members, c.rtt)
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
		cfg.logf("%v: measured again: %v", c, why)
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

// retryUntilStable measures until the leader stayed the same, maxRepeats times more at most, and waits
// in between until it is known.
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

// A caller is the clients of one cluster, each with a key of its own.
type caller struct {
	*system
	keys    []string
	numbers []uint64
	// took are the times of the calls through each member: the leader, then its followers.
	took []measure.Values
}

func (c *caller) String() string { return c.name }

// latencies are the numbers of each cluster. Each follower counts alike, however many calls it answered.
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

// turn makes calls of one kind through one member for d. The first one warms up, later ones wait until all clients are busy.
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
		return fmt.Errorf("%s through %s: %w", kind, m.Name, err)
	}
	c.took[member] = append(c.took[member], took...)
	return nil
}

// sum adds the numbers of one kind of calls to n.
func (c *caller) sum(kind string, n measure.Numbers) {
	var medians, rates measure.Values
	for _, took := range c.took {
		rate := float64(len(c.keys)) * measure.Millis(time.Second) / took.Stat("mean") // Little's law: each client always has one call open
		medians, rates = append(medians, took.Stat("p50")), append(rates, rate)
	}
	leader, followers := medians[0], medians[1:].Stat("p50")
	n[kind+"_leader_ms"], n[kind+"_followers_ms"], n[kind+"_slowdown"] = leader, followers, followers/leader
	n[kind+"_leader_per_s"], n[kind+"_followers_per_s"] = rates[0], rates[1:].Stat("p50")
}

// calls has each client make one call after the other, and returns how many ms those took that began after the
// warm-up, which are those of d, or one of each client that takes longer.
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

// get reads a key once. The answer holds all that was acknowledged before.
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
