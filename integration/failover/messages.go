package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/measure"
	"github.com/raftdv/dv/integration/netns"
)

// MessagesConfig says how RunMessages counts. DefaultMessages has usual values.
type MessagesConfig struct {
	Programs
	// Members are the sizes of the clusters.
	Members []int
	// Writers are the numbers of clients, each with one write under way at the
	// leader; 0 is no load.
	Writers []int
	// Duration of each count.
	Duration time.Duration
	// Trials of each system, on clusters of their own.
	Trials int
}

// DefaultMessages has usual values.
func DefaultMessages() MessagesConfig {
	return MessagesConfig{Members: []int{3, 5, 7}, Writers: []int{0, 1, 32}, Duration: 5 * time.Second, Trials: 3}
}

// Validate returns all faults at once.
func (c MessagesConfig) Validate() error {
	errs := c.Programs.validate()
	for _, n := range c.Members {
		errs.add(n < 2, "%d members send nothing to each other: use 2 or more", n)
	}
	for _, n := range c.Writers {
		errs.writers(n, 0)
	}
	errs.add(c.Duration < time.Second, "a count of %v is mostly of beginning and end: use 1s or more", c.Duration)
	errs.trials(c.Trials)
	return errors.Join(errs...)
}

// MessagesMetrics are the numbers of RunMessages: packets as they leave the members' network
// devices, datagrams, segments, acknowledgements of the kernel's and beacons alike, of all
// members together.
var MessagesMetrics = []measure.Metric{
	{Name: "writes_per_s", Stat: "mean"},
	{Name: "packets_per_s", Stat: "mean", Title: "Packets per second", Less: true},
	{Name: "bytes_per_s", Stat: "mean"},
	{Name: "packets_per_write", Stat: "mean", Title: "Packets for each write", Less: true},
	{Name: "packets_per_write_min", Of: "packets_per_write", Stat: "min"},
	{Name: "packets_per_write_max", Of: "packets_per_write", Stat: "max"},
	{Name: "bytes_per_write", Stat: "mean"},
}

// RunMessages counts what the members of clusters of stock etcd and of etcd-dv send
// to each other while clients write. Members have network namespaces of their own,
// whose devices count; devices do not segment, so that what the kernel batches
// counts one by one. Clients reach the leader over a socket, which does not count.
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

// countSystem counts on one cluster, once for each number of writers.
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
	if slices.Max(cfg.Writers) > 0 { // else there is nothing to read back
		err = s.verify(ctx)
	}
	return err
}

// count lets clients write through the leader for a while.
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
		return nil, fmt.Errorf("%d writers wrote nothing in %v: the cluster does not work", clients, d)
	}
	packets, octets := float64(after.Packets-before.Packets), float64(after.Bytes-before.Bytes)
	n := measure.Numbers{"packets_per_s": packets / took, "bytes_per_s": octets / took, "writes_per_s": writes / took}
	if clients > 0 {
		n["packets_per_write"], n["bytes_per_write"] = packets/writes, octets/writes
	}
	return n, nil
}
