package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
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
	errs.duration(c.Duration, time.Second)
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

	b := benchmark{Programs: cfg.Programs, name: "messages", metrics: MessagesMetrics}
	for _, members := range cfg.Members {
		p := plan{
			name: fmt.Sprintf("%d members", members),
			cluster: clusterSpec{
				members:      members,
				needs:        nemesis.Links,
				countPackets: true,
				noWriters:    slices.Max(cfg.Writers) == 0,
			},
			rounds: cfg.Trials,
		}
		for _, writers := range cfg.Writers {
			p.cases = append(p.cases, benchCase{
				name:    fmt.Sprintf("%d members, %d writers", members, writers),
				setting: map[string]any{"members": members, "writers": writers, "seconds": cfg.Duration.Seconds()},
				measure: once(func(ctx context.Context, s *system) (measure.Numbers, error) {
					return cfg.measure(ctx, s, writers)
				}),
			})
		}
		b.plans = append(b.plans, p)
	}
	return b.run(ctx, report)
}

// measure counts the traffic while clients write through the leader.
func (c MessagesConfig) measure(ctx context.Context, s *system, writers int) (measure.Numbers, error) {
	w, err := steadyRun{
		load:     s.writers(writers, requestTimeout, s.leader),
		what:     "puts",
		warmUp:   warmUp,
		duration: c.Duration,
		mayFail:  true,
	}.run(ctx, s)
	if err != nil {
		return nil, err
	}

	writes := float64(len(w.latencies))
	n := measure.Numbers{
		"packets_per_s": w.packets / w.length.Seconds(),
		"bytes_per_s":   w.bytes / w.length.Seconds(),
		"writes_per_s":  writes / w.length.Seconds(),
	}
	if writers > 0 {
		n["packets_per_write"] = w.packets / writes
		n["bytes_per_write"] = w.bytes / writes
	}
	return n, nil
}
