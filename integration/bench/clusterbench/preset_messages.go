package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/netns"
)

// MessagesConfig configures RunMessages. Start from DefaultMessages.
type MessagesConfig struct {
	Programs
	// Members lists the cluster sizes to measure.
	Members []int
	// Writers lists the client counts to measure. Each client has one write in flight at the
	// leader. A count of 0 measures an idle cluster.
	Writers []int
	// Duration is the length of each measurement.
	Duration time.Duration
	// Trials is the number of measurements of each of stock etcd and etcd-dv. Each uses a new
	// cluster.
	Trials int
}

// DefaultMessages returns the default configuration of RunMessages.
func DefaultMessages() MessagesConfig {
	return MessagesConfig{Members: []int{3, 5, 7}, Writers: []int{0, 1, 32}, Duration: 5 * time.Second, Trials: 3}
}

// Validate reports all errors in the configuration.
func (c MessagesConfig) Validate() error {
	errs := c.Programs.validate()
	for _, n := range c.Members {
		errs.add(n < 2, "a cluster of %d members has no peer traffic to measure: use 2 or more", n)
	}
	for _, n := range c.Writers {
		errs.writers(n, 0)
	}
	errs.add(c.Duration < time.Second, "invalid duration %v: must be at least 1s", c.Duration)
	errs.trials(c.Trials)
	return errors.Join(errs...)
}

// MessagesMetrics lists the metrics of RunMessages. They count every packet that leaves any
// member's network device, including TCP acknowledgments and heartbeats.
var MessagesMetrics = []measure.Metric{
	{Name: "writes_per_s", Stat: "mean"},
	{Name: "packets_per_s", Stat: "mean", Title: "Packets per second", Less: true},
	{Name: "bytes_per_s", Stat: "mean"},
	{Name: "packets_per_write", Stat: "mean", Title: "Packets per write", Less: true},
	{Name: "packets_per_write_min", Of: "packets_per_write", Stat: "min"},
	{Name: "packets_per_write_max", Of: "packets_per_write", Stat: "max"},
	{Name: "bytes_per_write", Stat: "mean"},
}

// RunMessages counts the packets that the members of stock etcd and of etcd-dv exchange under write
// load. Each member runs in its own network namespace, with segmentation offload disabled so that
// batched packets are counted individually. Clients reach the leader through a Unix socket, so
// their traffic is not counted.
func RunMessages(ctx context.Context, cfg MessagesConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	return measure.Each(ctx, cfg.run(report), cfg.Members, func(members int) (results []measure.Result, err error) {
		all := make([]*comparison, len(cfg.Writers))
		for i, w := range cfg.Writers {
			all[i] = cfg.comparison("messages", fmt.Sprintf("%d members, %d writers", members, w), MessagesMetrics, map[string]any{
				"members": members, "writers": w, "seconds": cfg.Duration.Seconds(),
			})
		}
		err = measure.InTurn(cfg.Trials, bothSystems, func(_ int, system string) error { return countSystem(ctx, cfg, members, system, all) })
		for _, c := range all {
			one, _ := c.results(nil)
			results = append(results, one...)
		}
		return results, err
	})
}

// countSystem starts one cluster and measures it with each writer count.
func countSystem(ctx context.Context, cfg MessagesConfig, members int, name string, all []*comparison) (err error) {
	l, err := netns.New(ctx, members)
	if err != nil {
		return err
	}
	if err := l.NoSegments(ctx); err != nil {
		return errors.Join(err, l.Close())
	}
	s, err := openSystem(ctx, name, cfg.Programs, members, network{Network: l})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	for i, w := range cfg.Writers {
		n, err := s.count(ctx, cfg.Duration, w, l)
		if err != nil {
			return err
		}
		all[i].add(name, s.fabricNames(), n)
	}
	if slices.Max(cfg.Writers) > 0 { // without writers there is nothing to read back
		err = s.verify(ctx)
	}
	return err
}

// count measures the traffic while clients write through the leader for the duration d.
func (s *system) count(ctx context.Context, d time.Duration, clients int, l *netns.Network) (measure.Numbers, error) {
	load := startWriters(ctx, clients, []clientv3.KV{s.clients[s.view.leader]}, quietTimeout, s.ledger, func(ack) {})
	defer load.stop()
	pause(ctx, warmUp)
	written, begin := s.ledger.Writes(), time.Now()
	before, err := l.Sent()
	if err != nil {
		return nil, err
	}
	pause(ctx, d)
	after, err := l.Sent()
	took := time.Since(begin).Seconds()
	writes := float64(s.ledger.Writes() - written)
	if err = errors.Join(err, context.Cause(ctx)); err != nil {
		return nil, err
	}
	if clients > 0 && writes == 0 {
		return nil, fmt.Errorf("%d writers completed no write in %v: the cluster is unhealthy", clients, d)
	}
	packets, octets := float64(after.Packets-before.Packets), float64(after.Bytes-before.Bytes)
	n := measure.Numbers{"packets_per_s": packets / took, "bytes_per_s": octets / took, "writes_per_s": writes / took}
	if clients > 0 {
		n["packets_per_write"], n["bytes_per_write"] = packets/writes, octets/writes
	}
	return n, nil
}
