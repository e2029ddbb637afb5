package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/slowdisk"
)

// Values of LatencyConfig.Clients.
const (
	ClientsSpread    = "spread" // Each member has a client of its own.
	ClientsLeader    = "leader"
	ClientsFollowers = "followers"
)

// The default settings of RunLatency.
const (
	nearZones = "sync:2ms/1ms"
	farZones  = "sync:3ms/2ms"
)

const (
	writeMedian = "write_p50_ms"
	eventMedian = "event_p50_ms"
	readMedian  = "read_p50_ms"
	writeTail   = "write_p99_ms"
	writeCPU    = "write_cpu_us"
)

const (
	// zoneMTU is the MTU between the zones of a cloud. It also spares this process, which forwards every
	// packet, most of the work that an MTU of 1500 bytes would cause.
	zoneMTU = 9000
	// commitWait exceeds the interval at which etcd commits its database.
	commitWait = 120 * time.Millisecond
	// turnOverhead is the estimated time of a turn before and after its load.
	turnOverhead = 500 * time.Millisecond
)

// LatencyConfig configures RunLatency. Start from DefaultLatency.
type LatencyConfig struct {
	// Programs.TLS and Programs.PeerTLS are implied.
	Programs
	// Settings lists the disks and networks to measure. A setting has the form DISK/RTT, where DISK has
	// the syntax of slowdisk.ParseModel, and RTT is the round-trip time between members, at most 1s.
	Settings []string
	// Members is the cluster size, and also the number of clients.
	Members int
	// Clients says which members the clients use: ClientsSpread, ClientsLeader or ClientsFollowers.
	Clients string
	// Writes and Reads are the mean numbers of requests per second, over all clients.
	Writes int
	Reads  int
	// Pairs is the number of clusters of each system for each setting.
	Pairs int
	// Turns is the number of times that each of those clusters is measured.
	Turns int
	// Duration is the length of one measurement.
	Duration time.Duration
}

// DefaultLatency returns the default configuration of RunLatency.
func DefaultLatency() LatencyConfig {
	return LatencyConfig{
		Settings: []string{nearZones, farZones},
		Members:  minMembers,
		Clients:  ClientsSpread,
		Writes:   300,
		Reads:    150,
		Pairs:    3,
		Turns:    4,
		Duration: 2 * time.Second,
	}
}

// Validate reports all errors in the configuration.
func (c LatencyConfig) Validate() error {
	errs := c.Programs.validate()
	for _, text := range c.Settings {
		_, err := parseZones(text)
		errs = append(errs, err)
	}
	errs.AddIf(c.Members < 2, "a cluster of %d members has no follower: use 2 or more", c.Members)

	places := []string{ClientsSpread, ClientsLeader, ClientsFollowers}
	errs.AddIf(!slices.Contains(places, c.Clients),
		"cannot place the clients at %q: use one of %s", c.Clients, strings.Join(places, ", "))
	errs.AddIf(c.Writes < 1 || c.Writes > maxRate, "cannot start %d writes per second: use 1 to %d", c.Writes, maxRate)
	errs.AddIf(c.Reads < 0 || c.Reads > maxRate, "cannot start %d reads per second: use 0 to %d", c.Reads, maxRate)

	checkPairs(&errs, c.Pairs)
	checkTurns(&errs, c.Turns)
	checkPositiveDuration(&errs, "duration", c.Duration)
	return errors.Join(errs...)
}

// zones describes the disks of a cluster and the distance between its members.
type zones struct {
	disk slowdisk.Model
	rtt  time.Duration
}

func (z zones) String() string { return fmt.Sprintf("%v/%v", z.disk, z.rtt) }

// parseZones parses an element of LatencyConfig.Settings.
func parseZones(text string) (zones, error) {
	diskText, rttText, _ := strings.Cut(text, "/")
	disk, err := slowdisk.ParseModel(diskText)
	if err != nil {
		return zones{}, err
	}

	rtt, err := time.ParseDuration(rttText)
	if err != nil || rtt <= 0 || rtt > maxRTT {
		return zones{}, fmt.Errorf("invalid setting %q: end it with a positive round-trip time of at most %v, as in %s",
			text, maxRTT, nearZones)
	}
	return zones{disk: disk, rtt: rtt}, nil
}

// LatencyMetrics lists the metrics of RunLatency. The time of an event counts from the start of its write.
// The CPU time is that of all members, and includes their work for the reads and the watchers.
var LatencyMetrics = []measure.Metric{
	{Name: writeMedian, Title: "Median time of a write", Less: true},
	{Name: eventMedian, Title: "Median time from a write to its watch event", Less: true},
	{Name: readMedian, Title: "Median time of a linearizable read", Less: true},
	{Name: writeTail, Title: "99th percentile of a write", Less: true},
	{Name: writeCPU, Title: "CPU time per write", Less: true},
	{Name: "repeats", Stat: "sum"},
}

// RunLatency measures clusters whose members are in different zones, under a load like that of Kubernetes'
// API servers. It calls report for each setting. A stale read fails the run, as a lost write does.
func RunLatency(ctx context.Context, cfg LatencyConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	gcPercent := debug.SetGCPercent(clientGCPercent)
	defer debug.SetGCPercent(gcPercent)

	b := benchmark{Programs: cfg.withMutualTLS(), name: "latency", metrics: LatencyMetrics}
	for _, text := range cfg.Settings {
		z, _ := parseZones(text) // Validate has checked it.
		b.plans = append(b.plans, cfg.plan(z))

		turns := time.Duration(cfg.Turns) * (cfg.Duration + turnOverhead)
		b.estimate += time.Duration(len(bothSystems)*cfg.Pairs) * (clusterTime + turns)
	}
	return b.run(ctx, report)
}

// caseName returns the setting, followed by everything in which the load differs from the default.
func (c LatencyConfig) caseName(z zones) string {
	defaults := DefaultLatency()
	name := z.String()
	if c.Members != defaults.Members {
		name += fmt.Sprintf(", %d members", c.Members)
	}
	if c.Clients != defaults.Clients {
		name += ", clients at the " + c.Clients
	}
	if c.Writes != defaults.Writes || c.Reads != defaults.Reads {
		name += fmt.Sprintf(", %d writes and %d reads per second", c.Writes, c.Reads)
	}
	return name
}

func (c LatencyConfig) plan(z zones) plan {
	setting := map[string]any{
		"disk":        z.disk.String(),
		"rtt_ms":      measure.Millis(z.rtt),
		"members":     c.Members,
		"clients":     c.Clients,
		"writes":      c.Writes,
		"reads":       c.Reads,
		"pairs":       c.Pairs,
		"turns":       c.Turns,
		"duration_ms": measure.Millis(c.Duration),
	}
	measureRound := func(ctx context.Context, r round) error {
		// The goals depend on what the baseline is, and only a running cluster tells.
		setting["baseline"] = r.baselineKind()
		return c.measure(ctx, r)
	}

	return plan{
		cluster: clusterSpec{
			members:   c.Members,
			args:      etcdArgs,
			disk:      &z.disk,
			rtt:       z.rtt,
			mtu:       zoneMTU,
			settleFor: 500 * time.Millisecond,
		},
		rounds:   c.Pairs,
		schedule: sideBySide,
		cases:    []benchCase{{name: c.caseName(z), setting: setting, measure: measureRound}},
	}
}

// baselineKind returns DV if the cluster that is named Stock runs etcd-dv too, and Stock otherwise.
func (r round) baselineKind() string {
	for _, s := range r.systems {
		if s.name == Stock && len(s.fabrics) > 0 {
			return DV
		}
	}
	return Stock
}

// measure records every turn of both clusters.
func (c LatencyConfig) measure(ctx context.Context, r round) error {
	stores := map[*system]*objectStore{}
	for _, s := range r.systems {
		stores[s] = newObjectStore(s.ledger, storedObjects)
		if err := stores[s].fill(ctx, s.client(s.leader)); err != nil {
			return fmt.Errorf("create the objects in the %s cluster: %w", s.name, err)
		}
	}

	pids := r.pids()
	return measure.InTurn(c.Turns, r.systems, func(turn int, s *system) error {
		// Both clusters get the same requests at the same times.
		requests := c.schedule(uint64(r.number*c.Turns + turn))

		var n measure.Numbers
		repeats, err := s.inOneTerm(ctx, pids, func() (err error) {
			n, err = c.turn(ctx, s, stores[s], requests)
			return err
		})
		if err != nil {
			return err
		}

		n["repeats"] = float64(repeats)
		r.record(s, n)
		return nil
	})
}

// servingMember returns the member that client i uses.
func (c LatencyConfig) servingMember(s *system, i int) *cluster.Member {
	switch c.Clients {
	case ClientsLeader:
		return s.leader
	case ClientsFollowers:
		followers := s.followers()
		return followers[i%len(followers)]
	default:
		return s.cluster.Members()[i]
	}
}

// turn connects the clients, and measures the requests once.
func (c LatencyConfig) turn(
	ctx context.Context, s *system, store *objectStore, requests []apiRequest,
) (measure.Numbers, error) {
	var conns connections
	defer func() { conns.close() }()
	for i := range c.Members {
		cli, err := c.servingMember(s, i).Client()
		if err != nil {
			return nil, err
		}
		conns = append(conns, cli)
	}

	servers, err := startAPIServers(ctx, store, conns)
	if err != nil {
		return nil, err
	}
	defer servers.stop()

	w, err := s.meter(func() (measure.Values, error) {
		err := servers.send(requests)
		time.Sleep(commitWait)
		return servers.writes.take(), err
	})
	if err != nil {
		return nil, err
	}
	if len(w.latencies) == 0 {
		return nil, fmt.Errorf("no write was due within %v: use a longer duration or more writes", c.Duration)
	}

	n := measure.Numbers{
		writeMedian: w.latencies.Stat("p50"),
		writeTail:   w.latencies.Stat("p99"),
		writeCPU:    w.cpuSeconds * 1e6 / float64(len(w.latencies)),
		eventMedian: servers.events.take().Stat("p50"),
	}
	if reads := servers.reads.take(); len(reads) > 0 {
		n[readMedian] = reads.Stat("p50")
	}
	return n, nil
}
