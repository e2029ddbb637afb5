package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/errlist"
)

// Values of DeliveryConfig.Networks.
const (
	NetworkClose   = "close"   // the members share a bridge
	NetworkApart   = "apart"   // all round trips take deliveryRTT
	NetworkDistant = "distant" // one follower's round trips take deliveryRTT, and clients avoid it
)

// Values of DeliveryConfig.Parts.
const (
	PartLoad     = "load"     // an idle cluster, and puts
	PartFailover = "failover" // a killed and a paused leader, on emulated disks
)

const (
	deliveryRTT = 20 * time.Millisecond
	// deliverySync is the duration of a sync on the emulated disks.
	deliverySync = 3 * time.Millisecond
	// manyClients is the number of clients that measures throughput.
	manyClients = 32
	// idleAfter is how long the members take to slow their heartbeats once the writes have ended.
	idleAfter = 2 * time.Second
	// idleShare is the length of an idle measurement in units of DeliveryConfig.Duration.
	idleShare = 6
)

// deliveryModes are the systems of RunDelivery, which are named after the values of --dv-delivery.
var deliveryModes = []string{withDirect, withOrder}

// DeliveryConfig configures RunDelivery. Start from DefaultDelivery.
type DeliveryConfig struct {
	// Programs.Stock and Programs.StockArgs are not used.
	Programs
	// Members lists the cluster sizes to measure.
	Members  []int
	Networks []string
	Parts    []string
	// Pairs is the number of clusters of each mode under load. The two clusters of a pair run together.
	Pairs int
	// Turns is the number of times that each of them is measured with each number of clients.
	Turns int
	// Duration is the length of one turn.
	Duration time.Duration
	// Trials is the number of failovers of each mode, for each fault, cluster size and network. There
	// are none on NetworkDistant.
	Trials int
}

// DefaultDelivery returns the default configuration of RunDelivery.
func DefaultDelivery() DeliveryConfig {
	return DeliveryConfig{
		Members:  []int{3, 5},
		Networks: []string{NetworkClose, NetworkApart, NetworkDistant},
		Parts:    []string{PartLoad, PartFailover},
		Pairs:    4,
		Turns:    3,
		Duration: time.Second,
		Trials:   10,
	}
}

// Validate reports all errors in the configuration.
func (c DeliveryConfig) Validate() error {
	var errs errlist.List
	checkBinary(&errs, "etcd-dv", c.DV)
	for _, n := range c.Members {
		errs.AddIf(n < minMembers, "%d members cannot tolerate a failure: use %d or more", n, minMembers)
	}

	all := DefaultDelivery()
	for _, name := range c.Networks {
		errs.AddIf(!slices.Contains(all.Networks, name), "network %q is unknown: use any of %v", name, all.Networks)
	}
	for _, name := range c.Parts {
		errs.AddIf(!slices.Contains(all.Parts, name), "part %q is unknown: use any of %v", name, all.Parts)
	}

	checkPairs(&errs, c.Pairs)
	checkTurns(&errs, c.Turns)
	checkPositiveDuration(&errs, "duration", c.Duration)
	checkTrials(&errs, c.Trials)
	return errors.Join(errs...)
}

// DeliveryMetrics lists the metrics of the part PartLoad of RunDelivery. The CPU time per put is summed
// over all members, and that of an idle cluster is in percent of one CPU per member. Every packet that
// leaves a member's network device counts, including TCP acknowledgments and heartbeats.
var DeliveryMetrics = []measure.Metric{
	{Name: "puts_per_s", Title: "Puts per second"},
	{Name: "p50_ms", Title: "Median time of a put", Less: true},
	{Name: "cpu_us", Title: "CPU time of a put", Less: true},
	{Name: "packets_per_put", Title: "Packets per put", Less: true},
	{Name: "bytes_per_put", Title: "Bytes per put", Less: true},
	{Name: "idle_cpu_percent", Title: "CPU time of an idle member", Less: true},
}

// RunDelivery compares etcd-dv's ordered delivery with its direct delivery. The results of the part
// PartFailover have the metrics of RunFailover.
func RunDelivery(ctx context.Context, cfg DeliveryConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	loads := benchmark{Programs: cfg.Programs, name: "delivery", metrics: DeliveryMetrics}
	failovers := benchmark{Programs: cfg.Programs, name: "delivery", metrics: FailoverMetrics}
	for _, members := range cfg.Members {
		for _, network := range cfg.Networks {
			c := deliveryCase{DeliveryConfig: cfg, members: members, network: network}
			loads.plans = append(loads.plans, c.loadPlan())
			if network != NetworkDistant {
				failovers.plans = append(failovers.plans, c.failoverPlan(Kill), c.failoverPlan(Stop))
			}
		}
	}

	var err error
	if slices.Contains(cfg.Parts, PartLoad) {
		err = loads.run(ctx, report)
	}
	if slices.Contains(cfg.Parts, PartFailover) && ctx.Err() == nil {
		err = errors.Join(err, failovers.run(ctx, report))
	}
	return err
}

// A deliveryCase is one combination of cluster size and network.
type deliveryCase struct {
	DeliveryConfig
	members int
	network string
}

func (c deliveryCase) String() string { return fmt.Sprintf("%d members, %s", c.members, c.network) }

func (c deliveryCase) cluster() clusterSpec {
	spec := clusterSpec{members: c.members, args: etcdArgs, valueSize: putBytes}
	switch c.network {
	case NetworkClose:
		spec.needs = site.Links
	case NetworkApart:
		spec.rtt = deliveryRTT
	case NetworkDistant:
		spec.rtt = time.Nanosecond // Any delay selects emulated links.
		spec.prepare = moveFollowerAway
	}
	return spec
}

// moveFollowerAway delays the links of the first follower.
func moveFollowerAway(_ context.Context, s *system) error {
	links := netns.Around(s.index(s.followers()[0]), s.spec.members)
	s.site.Emulated.Set(netns.Shape{Delay: deliveryRTT / 2}, links...)
	return nil
}

func (c deliveryCase) loadPlan() plan {
	p := plan{
		name:      c.String(),
		cluster:   c.cluster(),
		systems:   deliveryModes,
		baselines: []string{withDirect},
		rounds:    c.Pairs,
		schedule:  sideBySide,
	}
	p.cluster.countPackets = true

	add := func(what string, clients int, m measurement) {
		p.cases = append(p.cases, benchCase{
			name:    fmt.Sprintf("%v, %s", c, what),
			setting: map[string]any{"members": c.members, "network": c.network, "clients": clients, "storage": c.storage()},
			measure: m,
		})
	}
	add("1 client", 1, c.puts(1))
	add(fmt.Sprint(manyClients, " clients"), manyClients, c.puts(manyClients))
	add("idle", 0, c.idle)
	return p
}

// puts returns a measurement that records the medians of each cluster's turns.
func (c deliveryCase) puts(clients int) measurement {
	return inTurnsMedian(c.Turns, func(ctx context.Context, s *system) (measure.Numbers, error) {
		serving := s.cluster.Members()
		if c.network == NetworkDistant {
			serving = s.others(s.followers()[0])
		}

		w, err := s.measurePuts(ctx, clients, serving, c.Duration)
		if err != nil {
			return nil, err
		}

		n := w.numbers("puts_per_s", "writes")
		n["packets_per_put"] = w.packets / n["writes"]
		n["bytes_per_put"] = w.bytes / n["writes"]
		return n, nil
	})
}

// idle measures both clusters at the same time, so that they find the CPUs in the same state.
func (c deliveryCase) idle(ctx context.Context, r round) error {
	return task.Each(r.systems, func(s *system) error {
		w, err := steadyRun{warmUp: idleAfter, duration: idleShare * c.Duration}.run(ctx, s)
		if err != nil {
			return err
		}

		percent := 100 * w.cpuSeconds / w.length.Seconds() / float64(c.members)
		r.record(s, measure.Numbers{"idle_cpu_percent": percent})
		return nil
	})
}

func (c deliveryCase) failoverPlan(fault string) plan {
	cfg := DefaultFailover()
	cfg.Programs = c.Programs
	cfg.Trials = c.Trials
	cfg.RTT = c.cluster().rtt
	cfg.Together = true

	p := cfg.plan(fault, c.members, 1)
	p.systems = deliveryModes
	p.baselines = []string{withDirect}
	p.cluster.disk = &slowdisk.Model{Kind: slowdisk.Sync, Delay: deliverySync}
	p.cases[0].name = fmt.Sprintf("%v, %s", c, fault)
	p.cases[0].setting["network"] = c.network
	p.cases[0].setting["storage"] = p.cluster.disk.String()
	return p
}
