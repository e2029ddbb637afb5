package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/site"
)

const (
	largeDuration = "duration_ms"
	largeSmallPut = "small_put_ms"

	// minLargeKeys gives every operation some work, and every stream a watcher.
	minLargeKeys = 10_000
	// largeClients is the usual number of requests in flight, and largeStreams that of gRPC streams.
	largeClients = 64
	largeStreams = 100
	// prepareTimeout bounds the time to give a new cluster its keys or leases.
	prepareTimeout = 10 * time.Minute
	// retryPause is the pause before a request is repeated. It adds to the measured time of a recovery.
	retryPause = 5 * time.Millisecond

	// A cluster rests once it has used less than restingCPUs for restWindow. A turn waits at most maxRest for that.
	restingCPUs = 0.25
	restWindow  = 50 * time.Millisecond
	maxRest     = 3 * time.Second
)

// A largeGroup names the rows that are measured on the same clusters.
type largeGroup string

const (
	manyKeys     largeGroup = "many keys"
	longLog      largeGroup = "long log"
	manyWatchers largeGroup = "many watchers"
	manyLeases   largeGroup = "many leases"
	bursts       largeGroup = "bursts"
)

// A LargeRow is an operation that RunLarge can time.
type LargeRow struct {
	// Name selects the row in LargeConfig.Rows. What describes it, with the sizes of DefaultLarge.
	Name string
	What string

	group largeGroup
	rtt   time.Duration // 0 selects loopback
	slow  bool          // the row gets half the turns
	run   func(*largeTurn, context.Context) error
}

func (r LargeRow) String() string { return r.Name }

// LargeRows returns all rows in the order in which they run. The rows that enlarge the database come
// last in their group. No member restarts after replace, because etcd would replay the member changes that it has
// refused, and then keep dialing members that do not exist.
func LargeRows() []LargeRow {
	return []LargeRow{
		{Name: "range", What: "read 100,000 of a million keys", group: manyKeys, run: listing{}.run},
		{Name: "range-keys", What: "the same, without values", group: manyKeys, run: listing{keysOnly: true}.run},
		{Name: "list", What: "the same, with values, in pages of 10,000", group: manyKeys, run: listing{limit: 10_000}.run},
		{Name: "pages", What: "list 20 pages of 500 keys", group: manyKeys, run: listing{limit: 500, pages: 20}.run},
		{Name: "count", What: "count a million keys", group: manyKeys, run: (*largeTurn).count},
		{Name: "txn-gets", What: "get 20,000 keys in transactions of 128", group: manyKeys, run: (*largeTurn).txnGets},
		{Name: "snapshot", What: "save a snapshot", group: manyKeys, slow: true, run: (*largeTurn).snapshot},
		{Name: "hash", What: "all members hash their keys", group: manyKeys, slow: true, run: (*largeTurn).hash},
		{Name: "restart", What: "restart a follower", group: manyKeys, run: (*largeTurn).restart},
		{Name: "recover", What: "start all members after kill -9", group: manyKeys, slow: true, run: (*largeTurn).recoverAll},
		{Name: "replace", What: "replace a follower", group: manyKeys, run: (*largeTurn).replace},
		{Name: "txn-puts", What: "put 20,000 keys in transactions of 128", group: manyKeys, run: (*largeTurn).txnPuts},
		{Name: "delete", What: "delete a range of 20,000 keys", group: manyKeys, slow: true, run: (*largeTurn).deleteRange},
		{Name: "compact", What: "compact the history", group: manyKeys, slow: true, run: (*largeTurn).compact},
		{Name: "defragment", What: "defragment a follower", group: manyKeys, slow: true, run: (*largeTurn).defragment},

		{Name: "catch-up", What: "start a follower that missed 20,000 puts", group: longLog, slow: true, run: (*largeTurn).catchUp},

		{Name: "watch-create", What: "create 10,000 watchers", group: manyWatchers, run: (*largeTurn).createWatchers},
		{Name: "watch-each", What: "put the key of each watcher", group: manyWatchers, slow: true, run: (*largeTurn).notifyEach},
		{Name: "watch-all", What: "ten events for all 10,000 watchers", group: manyWatchers, run: (*largeTurn).notifyAll},

		{Name: "renew", What: "renew 50,000 leases at the leader", group: manyLeases, run: (*largeTurn).renewAtLeader},
		{Name: "renew-stream", What: "the same, on one stream", group: manyLeases, run: (*largeTurn).renewOnOneStream},
		{Name: "renew-follower", What: "renew 5,000 at a follower", group: manyLeases, run: (*largeTurn).renewAtFollower},
		{Name: "lease-ttl", What: "read the TTLs of 5,000 leases", group: manyLeases, run: (*largeTurn).readTTLs},
		{Name: "lease-list", What: "list 50,000 leases", group: manyLeases, run: (*largeTurn).listLeases},

		{Name: "burst", What: "60 puts of 1 MiB at once", group: bursts, run: (*largeTurn).burst},
		{
			Name: "burst-10ms", What: "the same, with round trips of 10 ms",
			group: bursts, rtt: 10 * time.Millisecond, run: (*largeTurn).burst,
		},
		{
			Name: "burst-50ms", What: "the same, with round trips of 50 ms",
			group: bursts, rtt: 50 * time.Millisecond, run: (*largeTurn).burst,
		},
	}
}

// LargeConfig configures RunLarge. Start from DefaultLarge.
type LargeConfig struct {
	// Programs.PeerTLS is implied, and Programs.TLS is ignored.
	Programs
	// Rows names elements of LargeRows. If it is empty, all are measured.
	Rows []string
	// Keys is the number of keys in the store. The sizes of all operations but bursts are proportional to it.
	Keys int
	// Burst is the number of puts in a burst.
	Burst int
	// Turns is the number of times that each system is measured. The slowest rows get half as many.
	Turns int
}

// DefaultLarge returns the default configuration of RunLarge.
func DefaultLarge() LargeConfig { return LargeConfig{Keys: 1_000_000, Burst: 60, Turns: 6} }

func (c LargeConfig) keysOfKind() int { return c.Keys / kinds }
func (c LargeConfig) leases() int     { return c.Keys / 20 }
func (c LargeConfig) batch() int      { return c.Keys / 50 }
func (c LargeConfig) watchers() int   { return c.Keys / 100 }

// Validate reports all errors in the configuration.
func (c LargeConfig) Validate() error {
	errs := c.Programs.validate()
	errs.AddIf(c.Keys < minLargeKeys || c.Keys%minLargeKeys != 0,
		"cannot divide %d keys among the operations: use a positive multiple of %d", c.Keys, minLargeKeys)
	errs.AddIf(c.Burst < 1, "invalid size of a burst (%d puts): use 1 or more", c.Burst)
	checkTurns(&errs, c.Turns)

	_, unknown := selectByName(LargeRows(), c.Rows)
	return errors.Join(append(errs, unknown...)...)
}

// LargeMetrics lists the metrics of RunLarge.
var LargeMetrics = []measure.Metric{
	{Name: largeDuration, Title: "Duration of the operation", Less: true},
	{Name: largeSmallPut, Title: "Slowest small put during a burst", Less: true},
	{Name: "failed", Stat: "sum"},
	{Name: "terms", Stat: "sum"},
}

// RunLarge times large or rare operations, and calls report for each row.
func RunLarge(ctx context.Context, cfg LargeConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	gcPercent := debug.SetGCPercent(clientGCPercent)
	defer debug.SetGCPercent(gcPercent)

	// TLS for clients would add the same time to both systems, and pull each ratio toward 1.
	cfg.TLS = false
	cfg.PeerTLS = true
	b := benchmark{Programs: cfg.Programs, name: "large", metrics: LargeMetrics}

	rows, _ := selectByName(LargeRows(), cfg.Rows)
	for i, row := range rows {
		if i == 0 || row.group != rows[i-1].group || row.rtt != rows[i-1].rtt {
			b.plans = append(b.plans, cfg.plan(row))
		}
		p := &b.plans[len(b.plans)-1]
		p.cases = append(p.cases, cfg.benchCase(row))
	}
	return b.run(ctx, report)
}

// plan returns a plan without cases, with the clusters that row needs.
func (c LargeConfig) plan(row LargeRow) plan {
	spec := clusterSpec{
		members:   minMembers,
		valueSize: putBytes,
		settleFor: 500 * time.Millisecond,
		prepare:   func(ctx context.Context, s *system) error { return c.prepare(ctx, s, row.group) },
	}
	if row.rtt == 0 {
		spec.needs = site.SharedNamespace
	} else {
		spec.rtt = row.rtt
		spec.mtu = zoneMTU
	}

	p := plan{name: string(row.group), cluster: spec, rounds: 1, schedule: sideBySide}
	switch row.group {
	case manyKeys:
		// By default, a compaction spends most of its time asleep.
		p.cluster.args = []string{"--compaction-sleep-interval=1ms"}
	case longLog:
		// The follower must get the log, and not a snapshot.
		p.cluster.args = []string{fmt.Sprint("--snapshot-catchup-entries=", 2*c.batch())}
	case bursts:
		p.name = row.Name
		p.rounds = (c.Turns + burstsPerCluster - 1) / burstsPerCluster
	}
	return p
}

// prepare gives a new cluster what the rows of a group work on.
func (c LargeConfig) prepare(ctx context.Context, s *system, group largeGroup) error {
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()

	if err := writeExisting(ctx, s); err != nil {
		return err
	}

	t := largeTurn{system: s, size: c}
	switch group {
	case manyKeys:
		return t.fillStore(ctx)
	case manyLeases:
		return t.grantLeases(ctx)
	}
	return nil
}

func (c LargeConfig) benchCase(row LargeRow) benchCase {
	turns := c.Turns
	if row.slow {
		turns = (turns + 1) / 2
	}
	if row.group == bursts {
		turns = min(turns, burstsPerCluster)
	}

	return benchCase{
		name:    row.Name,
		setting: map[string]any{"what": row.What, "keys": c.Keys, "burst": c.Burst, "turns": c.Turns},
		measure: inTurns(turns, func(ctx context.Context, s *system) (measure.Numbers, error) {
			n, err := c.turn(ctx, s, row)
			if err != nil {
				return nil, fmt.Errorf("%v: %w", row, err)
			}
			return n, nil
		}),
	}
}

// turn times a row once, and then waits until the cluster rests.
func (c LargeConfig) turn(ctx context.Context, s *system, row LargeRow) (measure.Numbers, error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()

	// The other cluster's turn may have caused an election in this one.
	if err := s.noteChanges(ctx, measure.Numbers{}); err != nil {
		return nil, err
	}

	t := &largeTurn{system: s, size: c, numbers: measure.Numbers{}}
	if err := row.run(t, ctx); err != nil {
		return nil, err
	}
	if err := s.noteChanges(ctx, t.numbers); err != nil {
		return nil, err
	}

	// What the operation has left to do, such as collecting garbage, must not slow down the other cluster's turn.
	cancel()
	return t.numbers, s.awaitRest()
}

// awaitRest waits until the members use little CPU time, or for maxRest.
func (s *system) awaitRest() error {
	for range maxRest / restWindow {
		w, err := s.meter(func() (measure.Values, error) {
			time.Sleep(restWindow)
			return nil, nil
		})
		if err != nil || w.cpuSeconds < restingCPUs*w.length.Seconds() {
			return err
		}
	}
	return nil
}

// A largeTurn is one measurement of a LargeRow. The row prepares its operation, passes it to timed,
// and then checks the outcome.
type largeTurn struct {
	*system
	size    LargeConfig
	numbers measure.Numbers
}

// timed calls operation, and records its duration.
func (t *largeTurn) timed(operation func() error) error {
	begin := time.Now()
	err := operation()
	t.numbers[largeDuration] = measure.Millis(time.Since(begin))
	return err
}

func (t *largeTurn) atLeader() *clientv3.Client   { return t.client(t.leader) }
func (t *largeTurn) atFollower() *clientv3.Client { return t.client(t.followers()[0]) }

// wantCount returns an error that wraps errWrongWork unless got equals want.
func wantCount(what string, got, want int) error {
	if got != want {
		return fmt.Errorf("%w: the number of %s is %d, want %d", errWrongWork, what, got, want)
	}
	return nil
}
