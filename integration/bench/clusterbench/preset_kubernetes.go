package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime/debug"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/slowdisk"
)

const (
	// kubeClients is the number of clients of an API server, each of which has a ConfigMap.
	kubeClients = 32
	// kubeWrites is the number of updates that the clients make as fast as they can.
	kubeWrites = 800
	// kubeRate is the number of requests per second whose latency is measured for kubeTurn. Half of them are reads.
	kubeRate = 200
	kubeTurn = 2 * time.Second
	// kubeIdleTurn is the interval at which an API server replaces the lease of its address.
	kubeIdleTurn = 10 * time.Second

	writesPerSecond = "writes_per_s"
)

// A KubernetesRow is a situation that RunKubernetes can measure.
type KubernetesRow struct {
	// Name selects the row in KubernetesConfig.Rows, and What describes it.
	Name string
	What string

	sync time.Duration // of the emulated disks, or 0 for an idle cluster on a tmpfs
	rtt  time.Duration
}

func (r KubernetesRow) String() string { return r.Name }

// KubernetesRows returns the rows in the order in which they run.
func KubernetesRows() []KubernetesRow {
	return []KubernetesRow{
		{Name: "idle", What: "the API server gets no requests"},
		{Name: "site", What: "syncs of 2 ms", sync: 2 * time.Millisecond},
		{Name: "zones", What: "syncs of 3 ms, and round trips of 2 ms", sync: 3 * time.Millisecond, rtt: 2 * time.Millisecond},
	}
}

// KubernetesConfig configures RunKubernetes. Start from DefaultKubernetes.
type KubernetesConfig struct {
	// Programs.TLS and Programs.PeerTLS are implied.
	Programs
	// APIServer is the path of kube-apiserver, or its name in PATH.
	APIServer string
	// Rows names elements of KubernetesRows. If it is empty, all are measured.
	Rows []string
	// Rest is how long the API servers run before the row idle is measured. The leases of their start expire meanwhile.
	Rest time.Duration
	// Pairs is the number of clusters of each system for each row.
	Pairs int
	// Turns is the number of times that each of those clusters is measured.
	Turns int
}

// DefaultKubernetes returns the default configuration of RunKubernetes.
func DefaultKubernetes() KubernetesConfig {
	return KubernetesConfig{APIServer: "kube-apiserver", Rest: 2 * time.Minute, Pairs: 1, Turns: minCostTurns}
}

// Validate reports all errors in the configuration.
func (c KubernetesConfig) Validate() error {
	errs := c.Programs.validate()
	_, err := exec.LookPath(c.APIServer)
	errs.AddIf(err != nil, "%v: install Kubernetes' API server, or pass its path with --apiserver", err)
	errs.AddIf(c.Rest < 0, "cannot rest for %v: use 0 or more", c.Rest)
	checkPairs(&errs, c.Pairs)
	checkTurns(&errs, c.Turns)

	_, unknown := selectByName(KubernetesRows(), c.Rows)
	return errors.Join(append(errs, unknown...)...)
}

// KubernetesMetrics lists the metrics of RunKubernetes. The rates and times are those that the API server's clients
// see, and the others are those of the members, as in CostMetrics.
var KubernetesMetrics = []measure.Metric{
	{Name: writesPerSecond, Title: "Updates per second"},
	{Name: writeMedian, Title: "Median time of an update", Less: true},
	{Name: readMedian, Title: "Median time of a read", Less: true},
	{Name: costIdleCPU, Title: "CPU time of an idle member", Less: true},
	{Name: costWakeUps},
	{Name: costDatagrams},
	{Name: "terms", Stat: "sum"},
	{Name: "repeats", Stat: "sum"},
}

// RunKubernetes gives each cluster a real API server, and calls report for each row. A stale read fails the run.
func RunKubernetes(ctx context.Context, cfg KubernetesConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	gcPercent := debug.SetGCPercent(clientGCPercent)
	defer debug.SetGCPercent(gcPercent)

	b := benchmark{Programs: cfg.withMutualTLS(), name: "kubernetes", metrics: KubernetesMetrics}
	rows, _ := selectByName(KubernetesRows(), cfg.Rows)
	for _, row := range rows {
		b.plans = append(b.plans, cfg.plan(row))
	}
	return b.run(ctx, report)
}

func (c KubernetesConfig) plan(row KubernetesRow) plan {
	spec := clusterSpec{members: minMembers, needs: site.SharedNamespace, settleFor: 500 * time.Millisecond, prepare: writeExisting}
	if row.sync > 0 {
		spec.disk = &slowdisk.Model{Kind: slowdisk.Sync, Delay: row.sync}
	}
	if row.rtt > 0 {
		spec.needs = site.EmulatedLinks
		spec.rtt = row.rtt
		spec.mtu = zoneMTU
	}

	return plan{
		cluster:  spec,
		rounds:   c.Pairs,
		schedule: sideBySide,
		cases: []benchCase{{
			name:    row.Name,
			setting: map[string]any{"what": row.What, "pairs": c.Pairs, "turns": c.Turns},
			measure: func(ctx context.Context, r round) error { return c.measure(ctx, r, row) },
		}},
	}
}

// measure starts the API servers, and records every turn of both clusters.
func (c KubernetesConfig) measure(ctx context.Context, r round, row KubernetesRow) error {
	loads := map[*system]*kubeLoad{}
	for _, s := range r.systems {
		server, err := startKubeAPIServer(ctx, c.APIServer, s)
		if err != nil {
			return err
		}
		defer server.stop()
		loads[s] = newKubeLoad(server)

		// The start of an API server is no part of any turn.
		if err := s.noteChanges(ctx, measure.Numbers{}); err != nil {
			return err
		}
	}
	if row.sync == 0 {
		return idleLoad{rest: c.Rest, turn: kubeIdleTurn}.measure(ctx, r, c.Turns)
	}

	for _, l := range loads {
		if _, err := l.saturate(ctx); err != nil { // This creates the objects, and warms the API server up.
			return err
		}
	}
	return inTurns(c.Turns, func(ctx context.Context, s *system) (n measure.Numbers, err error) {
		repeats, err := s.inOneTerm(ctx, r.pids(), func() (err error) {
			n, err = loads[s].turn(ctx)
			return err
		})
		if err != nil {
			return nil, err
		}
		n["repeats"] = float64(repeats)
		return n, nil
	})(ctx, r)
}

// A kubeLoad holds the clients of one API server.
type kubeLoad struct {
	server  *kubeAPIServer
	objects [kubeClients]configMap
	turns   uint64
}

func newKubeLoad(server *kubeAPIServer) *kubeLoad {
	l := &kubeLoad{server: server}
	for i := range l.objects {
		l.objects[i].name = fmt.Sprint("bench-", i)
	}
	return l
}

// saturate lets all clients write as fast as they can, and returns the number of writes per second.
func (l *kubeLoad) saturate(ctx context.Context) (float64, error) {
	begin := time.Now()
	err := shareWork(kubeClients, kubeWrites, func(_, client int) error { return l.server.write(ctx, &l.objects[client]) })
	return kubeWrites / time.Since(begin).Seconds(), err
}

// turn measures the latencies under a moderate load, and then the highest rate.
func (l *kubeLoad) turn(ctx context.Context) (measure.Numbers, error) {
	l.turns++
	isWrite := func(number int) bool { return number%2 == 0 }
	moderate := load.FixedRate{Rate: kubeRate, Slots: kubeClients, Seed: l.turns}
	all, err := moderate.Run(ctx, kubeTurn, func(ctx context.Context, number, client int) error {
		if isWrite(number) {
			return l.server.write(ctx, &l.objects[client])
		}
		return l.server.read(ctx, &l.objects[client])
	})
	if err != nil {
		return nil, err
	}

	var writes, reads measure.Values
	for number, ms := range all {
		if isWrite(number) {
			writes = append(writes, ms)
		} else {
			reads = append(reads, ms)
		}
	}

	rate, err := l.saturate(ctx)
	return measure.Numbers{writesPerSecond: rate, writeMedian: writes.Stat("p50"), readMedian: reads.Stat("p50")}, err
}
