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

// errUnsteady is returned when a call failed, or its answer is of another term than the first.
var errUnsteady = errors.New("the leader did not stay the same")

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
	// Results is a file to which each measurement is added; what is in it is not measured
	// again. Default none.
	Results string
}

// DefaultLatency has usual values.
func DefaultLatency() LatencyConfig {
	rtts := []time.Duration{50 * time.Millisecond, 2 * time.Millisecond, 200 * time.Microsecond}
	return LatencyConfig{Members: []int{3, 5}, Clients: []int{1}, RTTs: rtts, Pairs: 5, Duration: time.Second}
}

// Validate returns all faults at once.
func (c LatencyConfig) Validate() error {
	errs := c.Programs.faults()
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
	errs.add(c.Duration <= 0, "the duration %v has to be positive", c.Duration)
	return errors.Join(errs...)
}

// A latencyCell is one comparison.
type latencyCell struct {
	members, clients int
	rtt              time.Duration
}

func (c latencyCell) String() string {
	s := fmt.Sprintf("%d members, %v apart", c.members, c.rtt)
	if c.clients > 1 {
		s += fmt.Sprintf(", %d clients", c.clients)
	}
	return s
}

func (c LatencyConfig) cells() (all []latencyCell) {
	for _, n := range c.Members {
		for _, rtt := range c.RTTs {
			for _, clients := range c.Clients {
				all = append(all, latencyCell{n, clients, rtt})
			}
		}
	}
	return all
}

// Estimate is about how long RunLatency takes.
func (c LatencyConfig) Estimate() (sum time.Duration) {
	for _, one := range c.cells() {
		calls := time.Duration(2*one.members) * (warmUp + tripsOfPut*one.rtt + c.Duration)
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
	{Name: "put_leader_per_s"},
	{Name: "put_followers_per_s"},
	{Name: "get_leader_ms", Title: "Median time of a linearizable get through the leader", Less: true},
	{Name: "get_followers_ms", Title: "Median time of a linearizable get through followers", Less: true},
	{Name: "get_slowdown"},
	{Name: "get_leader_per_s"},
	{Name: "get_followers_per_s"},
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
			"members": c.members, "clients": c.clients, "rtt_ms": measure.Millis(c.rtt), "seconds": cfg.Duration.Seconds(), "storage": cfg.storage(),
		})
		return all.results(measure.InTurn(cfg.Pairs, bothSystems, func(i int, name string) error {
			t := linkTrial{c.String(), i + 1, name}
			n, known := log.get(t)
			if !known {
				var err error
				if n, err = runLatency(ctx, cfg, c, name); err != nil {
					return err
				}
				if err = log.add(t, n); err != nil {
					return err
				}
			}
			all.add(name, "", n)
			return nil
		}))
	})
	return errors.Join(err, log.Close())
}

// runLatency measures one cluster, again when its leader changed meanwhile.
func runLatency(ctx context.Context, cfg LatencyConfig, c latencyCell, name string) (n measure.Numbers, err error) {
	l, err := newLab(ctx, Kill, "", c.members, c.rtt)
	if err != nil {
		return nil, err
	}
	s, err := openSystem(ctx, name, cfg.Programs, c.members, l)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	s.rtt, s.ledger.Size = c.rtt, defaultLinkValue
	n, err = steady(func() (measure.Numbers, error) { return s.latencies(ctx, c.clients, cfg.Duration) }, func(why error) error {
		cfg.say("%v: %s: measured again: %v", c, name, why)
		_, err := s.settle(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	return n, s.verify(ctx)
}

// steady measures until the leader stayed the same, maxRepeats times more at most, and waits
// in between until it is known.
func steady(one func() (measure.Numbers, error), wait func(why error) error) (measure.Numbers, error) {
	for repeats := 0; ; repeats++ {
		n, err := one()
		if err == nil {
			n["repeats"] = float64(repeats)
			return n, nil
		}
		if !errors.Is(err, errUnsteady) || repeats == maxRepeats {
			return nil, err
		}
		if err := wait(err); err != nil {
			return nil, err
		}
	}
}

// latencies are the numbers of a cluster. Each follower counts alike, however many calls it
// answered.
func (s *system) latencies(ctx context.Context, clients int, d time.Duration) (measure.Numbers, error) {
	keys, n := make([]string, clients), measure.Numbers{}
	for i := range keys {
		keys[i] = newKey()
	}
	numbers := make([]uint64, clients)
	for _, kind := range []struct {
		name string
		call func(client int, kv clientv3.KV) (ack, bool)
	}{
		{"put", func(client int, kv clientv3.KV) (ack, bool) {
			numbers[client]++
			return put(ctx, kv, quietTimeout, s.ledger, keys[client], numbers[client])
		}},
		{"get", func(client int, kv clientv3.KV) (ack, bool) { return get(ctx, kv, quietTimeout, keys[client]) }},
	} {
		var leader float64
		var followers, rates measure.Values
		for _, m := range s.cluster.Members() {
			took, err := calls(clients, warmUp+tripsOfPut*s.rtt, d, s.view.term, func(client int) (ack, bool) { return kind.call(client, s.clients[m]) })
			if err := errors.Join(context.Cause(ctx), err); err != nil {
				return nil, fmt.Errorf("%s through %s: %w", kind.name, m.Name, err)
			}
			rate := float64(clients) * measure.Millis(time.Second) / took.Stat("mean") // Little's law: each client always has one call open
			if m == s.view.leader {
				leader, n[kind.name+"_leader_per_s"] = took.Stat("p50"), rate
			} else {
				followers, rates = append(followers, took.Stat("p50")), append(rates, rate)
			}
		}
		n[kind.name+"_followers_per_s"] = rates.Stat("p50")
		others := followers.Stat("p50")
		n[kind.name+"_leader_ms"], n[kind.name+"_followers_ms"], n[kind.name+"_slowdown"] = leader, others, others/leader
	}
	return n, nil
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
					return errUnsteady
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
