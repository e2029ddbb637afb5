package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/site"
)

const (
	costCPU       = "cpu_us"
	costIdleCPU   = "idle_cpu_percent"
	costMemory    = "rss_mib"
	costWakeUps   = "wakeups_per_s"
	costDatagrams = "datagrams_per_s"
	costPackets   = "packets_per_s"

	// lightRate is the number of requests per second of a light load.
	lightRate = 200
	// clientGCPercent makes this process collect garbage rarely. The clients share the CPUs with the
	// members, so their own cost pulls each ratio of throughput toward 1.
	clientGCPercent = 400
)

// A costGroup names the rows that are measured on the same clusters.
type costGroup string

const (
	lightLoads  costGroup = "light loads"
	smallValues costGroup = "small values"
	splitPorts  costGroup = "separate HTTP port"
	largeValues costGroup = "large values"
)

// A CostRow is a load that RunCost can measure, with its part of the budget.
type CostRow struct {
	// Name selects the row in CostConfig.Rows, and What describes it.
	Name string
	What string
	// Limit bounds the ratio of Metric to that of stock etcd. It is 0 if the row is outside the budget.
	Metric string
	Limit  float64

	group costGroup
	load  costLoad
	pause time.Duration // see idleLoad
}

func (r CostRow) String() string { return r.Name }

// AllCostRows returns CostRows, followed by the rows that have no limit and run only on request.
func AllCostRows() []CostRow {
	return append(CostRows(), CostRow{
		Name: "txns", What: "64 clients update 2.5 KiB as Kubernetes does, watched at each member",
		group: smallValues, Metric: costCPU,
		load: costLoad{requests: 5000, clients: 64, valueSize: updateBytes, updates: true},
	})
}

// CostRows returns the rows of the budget, in the order in which they run.
func CostRows() []CostRow { return append(LightRows(), BusyRows()...) }

// BusyRows returns the rows of the budget that follow LightRows.
func BusyRows() []CostRow {
	puts := costLoad{requests: 6000, clients: 64, valueSize: putBytes}
	return []CostRow{
		{
			Name: "puts-light", What: "200 puts of 256 bytes per second",
			group: smallValues, Metric: costCPU, Limit: 1.1,
			load: costLoad{requests: lightRate, rate: lightRate, clients: 64, valueSize: putBytes},
		},
		{
			Name: "watches", What: "puts-light, with 30 watchers of all keys",
			group: smallValues, Metric: costCPU, Limit: 1.1,
			load: costLoad{requests: lightRate, rate: lightRate, clients: 64, valueSize: putBytes, watchers: 30},
		},
		{
			Name: "reads-light", What: "200 linearizable reads per second",
			group: smallValues, Metric: costCPU, Limit: 1.1,
			load: costLoad{requests: lightRate, rate: lightRate, clients: 64, reads: true},
		},
		{
			Name: "reads", What: "64 clients read linearizably",
			group: smallValues, Metric: costCPU, Limit: 1.1,
			load: costLoad{requests: 4000, clients: 64, reads: true},
		},
		{
			Name: "puts", What: "64 clients put 256 bytes",
			group: smallValues, Metric: opsPerSecond, Limit: 0.95,
			load: puts,
		},
		{
			Name: "puts-split", What: "the same, with --listen-client-http-urls on both systems",
			group: splitPorts, Metric: opsPerSecond, Limit: 0.95,
			load: puts,
		},
		{
			Name: "puts-100k", What: "16 clients put 100 KiB",
			group: largeValues, Metric: opsPerSecond, Limit: 0.9,
			load: costLoad{requests: 300, clients: 16, valueSize: 100 << 10},
		},
		{
			Name: "puts-1m", What: "16 clients put 1 MiB",
			group: largeValues, Metric: opsPerSecond, Limit: 0.9,
			load: costLoad{requests: 40, clients: 16, valueSize: 1 << 20},
		},
	}
}

// CostConfig configures RunCost. Start from DefaultCost.
type CostConfig struct {
	// Programs.TLS and Programs.PeerTLS are implied.
	Programs
	CostVariant
	// Rows names elements of AllCostRows. If it is empty, those of CostRows are measured.
	Rows []string
	// SplitBaseline adds a second baseline, stock etcd with --listen-client-http-urls, and thus a second
	// result for each row. It does not apply to the row in which both systems have that flag.
	SplitBaseline bool
	// Pairs is the number of clusters of each system for each row. The leader and the memory layout are
	// fixed for the life of a cluster, so a single pair understates the variance.
	Pairs int
	// Turns is the number of times that each of those clusters is measured.
	Turns int
}

// DefaultCost returns the default configuration of RunCost.
func DefaultCost() CostConfig {
	return CostConfig{CostVariant: CostVariant{Members: minMembers}, Pairs: 3, Turns: 3}
}

// rows returns the selected rows, and an error for each unknown name.
func (c CostConfig) rows() ([]CostRow, []error) {
	if len(c.Rows) == 0 {
		return CostRows(), nil
	}
	return selectByName(AllCostRows(), c.Rows)
}

// Validate reports all errors in the configuration.
func (c CostConfig) Validate() error {
	errs := c.Programs.validate()
	errs.AddIf(!inMemory(c.dir()), "the data directories would not be on a tmpfs: pass one with --dir")
	checkPairs(&errs, c.Pairs)
	checkTurns(&errs, c.Turns)
	c.CostVariant.check(&errs)

	_, unknown := c.rows()
	return errors.Join(append(errs, unknown...)...)
}

// CostMetrics lists the metrics of RunCost. The CPU time of a request, the wake-ups of threads and the
// packets are summed over the members. Idle CPU time and resident memory are those of the average member.
var CostMetrics = []measure.Metric{
	{Name: opsPerSecond, Title: "Requests per second"},
	{Name: costCPU, Title: "CPU time of a request", Less: true},
	{Name: costIdleCPU, Title: "CPU time of an idle member", Less: true},
	{Name: costMemory, Title: "Resident memory of a member", Less: true},
	{Name: "p50_ms"},
	{Name: costWakeUps},
	{Name: costDatagrams},
	{Name: costPackets},
	{Name: "terms", Stat: "sum"},
	{Name: "route_changes", Stat: "sum"},
}

// RunCost compares healthy clusters whose disks are not the bottleneck, and calls report for each row.
func RunCost(ctx context.Context, cfg CostConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	gcPercent := debug.SetGCPercent(clientGCPercent)
	defer debug.SetGCPercent(gcPercent)

	b := benchmark{Programs: cfg.withMutualTLS(), name: "cost", metrics: CostMetrics}
	for _, group := range []costGroup{lightLoads, smallValues, splitPorts, largeValues} {
		if p := cfg.plan(group); len(p.cases) > 0 {
			b.plans = append(b.plans, p)
		}
	}
	return b.run(ctx, report)
}

// plan returns the plan for the selected rows of a group.
func (c CostConfig) plan(group costGroup) plan {
	if group == largeValues {
		c.ValueSize = 0
	}

	p := plan{name: string(group), cluster: c.cluster(), rounds: c.Pairs, schedule: sideBySide}
	p.cluster.splitHTTP = group == splitPorts
	if c.SplitBaseline && group != splitPorts {
		// In this order, each turn of etcd-dv is next to those with which it is compared.
		p.systems = []string{Stock, DV, stockSplit}
		p.baselines = []string{Stock, stockSplit}
	}

	setting := map[string]any{
		"pairs":      c.Pairs,
		"turns":      c.Turns,
		"members":    c.Members,
		"keys":       c.Keys,
		"value_size": c.ValueSize,
		"tokens":     c.Tokens,
	}
	rows, _ := c.rows()
	for _, row := range rows {
		if row.group != group {
			continue
		}
		p.cases = append(p.cases, benchCase{
			name:    c.caseName(row),
			setting: setting,
			measure: func(ctx context.Context, r round) error { return c.measure(ctx, r, row) },
		})
	}
	return p
}

func costCluster() clusterSpec {
	return clusterSpec{
		members:   minMembers,
		needs:     site.SharedNamespace,
		valueSize: putBytes,
		settleFor: 500 * time.Millisecond,
		prepare:   fillForCost,
	}
}

// measure records every turn of all clusters.
func (c CostConfig) measure(ctx context.Context, r round, row CostRow) error {
	if row.Metric == costIdleCPU {
		return idleLoad{rest: restBeforeIdle, turn: idleTurn, pause: row.pause}.measure(ctx, r, c.Turns)
	}

	loads := map[*system]costLoad{}
	for _, s := range r.systems {
		l := c.adapt(row.load)
		if err := l.createObjects(ctx, s); err != nil {
			return fmt.Errorf("%v: create the objects in the %s cluster: %w", row, s.name, err)
		}
		loads[s] = l
	}

	turn := func(ctx context.Context, s *system) (measure.Numbers, error) {
		resting := slices.DeleteFunc(slices.Clone(r.systems), func(other *system) bool { return other == s })
		return s.withCounts(func() (measure.Numbers, error) { return loads[s].turn(ctx, s, resting...) })
	}
	if err := inTurns(c.Turns, turn)(ctx, r); err != nil {
		return fmt.Errorf("%v: %w", row, err)
	}
	return nil
}
