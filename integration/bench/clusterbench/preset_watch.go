package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/slowdisk"
)

const (
	firstEvent         = "first_event_ms"
	handoversPerSecond = "handovers_per_s"
	eventsPerSecond    = "events_per_s"
	slowestPut         = "slowest_put_ms"
	lastEvent          = "last_event_ms"
)

// The names of the rows of RunWatch.
const (
	rowPast      = "past"
	rowLock      = "lock"
	rowReplay    = "replay"
	rowQuietKeys = "quiet-keys"
	rowBurst     = "burst"
)

// maxHistory keeps the database well within etcd's default quota.
const maxHistory = 200_000

// A WatchRow is a load that RunWatch can measure.
type WatchRow struct {
	// Name selects the row in WatchConfig.Rows, and What describes it.
	Name string
	What string

	needsHistory bool
	run          func(watchTurn, context.Context) (measure.Numbers, error)
}

func (r WatchRow) String() string { return r.Name }

// WatchRows returns all rows in the order in which they run.
func WatchRows() []WatchRow {
	return []WatchRow{
		{
			Name: rowPast, run: watchTurn.past,
			What: "a watch starts at the revision of a recent put",
		},
		{
			Name: rowLock, run: watchTurn.lock,
			What: "one client of each member contends for a lock, and holds it for 2 ms",
		},
		{
			Name: rowReplay, run: watchTurn.replay, needsHistory: true,
			What: "a watch replays the history, while a client puts",
		},
		{
			Name: rowQuietKeys, run: watchTurn.quietKeys, needsHistory: true,
			What: "100 watches of other keys start before the history, while a client puts",
		},
		{
			Name: rowBurst, run: watchTurn.bursts,
			What: "64 puts at once, for ten watches on one stream",
		},
	}
}

// WatchConfig configures RunWatch. Start from DefaultWatch.
type WatchConfig struct {
	// Programs.TLS and Programs.PeerTLS are implied.
	Programs
	// Rows names elements of WatchRows. If it is empty, all are measured.
	Rows []string
	// Disks lists the disks to measure. Each is DiskTmpfs, or has the syntax of slowdisk.ParseModel.
	Disks []string
	// History is the number of revisions that a watch in the distant past has to pass.
	History int
	// Pairs is the number of clusters of each system for each disk.
	Pairs int
	// Turns is the number of times that each of those clusters is measured in each row.
	Turns int
}

// DefaultWatch returns the default configuration of RunWatch.
func DefaultWatch() WatchConfig {
	return WatchConfig{Disks: []string{DiskTmpfs, "sync:2ms"}, History: 20_000, Pairs: 1, Turns: 3}
}

// Validate reports all errors in the configuration.
func (c WatchConfig) Validate() error {
	errs := c.Programs.validate()
	errs.AddIf(len(c.Disks) == 0, "there is no disk to measure: use %s or an emulated one, such as sync:2ms", DiskTmpfs)
	for _, disk := range c.Disks {
		if disk == DiskTmpfs {
			errs.AddIf(!inMemory(c.dir()), "the data directories would not be on a tmpfs: pass one with --dir")
			continue
		}
		_, err := slowdisk.ParseModel(disk)
		errs.AddIf(err != nil, "the disk is not %s: %w", DiskTmpfs, err)
	}

	errs.AddIf(c.History < 1 || c.History > maxHistory,
		"cannot write a history of %d revisions: use 1 to %d", c.History, maxHistory)
	checkPairs(&errs, c.Pairs)
	checkTurns(&errs, c.Turns)

	_, unknown := selectByName(WatchRows(), c.Rows)
	return errors.Join(append(errs, unknown...)...)
}

// WatchMetrics lists the metrics of RunWatch. Each row has only some of them.
var WatchMetrics = []measure.Metric{
	{Name: firstEvent, Title: "Median time to the first event of a watch in the past", Less: true},
	{Name: handoversPerSecond, Title: "Hand-overs of a lock per second"},
	{Name: eventsPerSecond, Title: "Replayed events per second"},
	{Name: slowestPut, Title: "Slowest put while watches catch up", Less: true},
	{Name: lastEvent, Title: "Mean time from the end of a burst to its last event", Less: true},
	{Name: "repeats", Stat: "sum"},
}

// RunWatch measures how long clients wait for watches that are behind, and how long writes wait for those
// watches. It calls report for each disk and row. A wrong event or a lock with two holders fails the run.
func RunWatch(ctx context.Context, cfg WatchConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	gcPercent := debug.SetGCPercent(clientGCPercent)
	defer debug.SetGCPercent(gcPercent)

	b := benchmark{Programs: cfg.withMutualTLS(), name: "watch", metrics: WatchMetrics}
	for _, disk := range cfg.Disks {
		b.plans = append(b.plans, cfg.plan(disk))
	}
	return b.run(ctx, report)
}

func (c WatchConfig) plan(disk string) plan {
	p := plan{
		name:     disk,
		cluster:  clusterSpec{members: minMembers, args: etcdArgs, settleFor: 500 * time.Millisecond, prepare: writeExisting},
		rounds:   c.Pairs,
		schedule: sideBySide,
	}
	if disk != DiskTmpfs {
		model, _ := slowdisk.ParseModel(disk) // Validate has checked it.
		p.cluster.disk = &model
	}

	rows, _ := selectByName(WatchRows(), c.Rows)
	if slices.ContainsFunc(rows, func(r WatchRow) bool { return r.needsHistory }) {
		p.cluster.prepare = c.writeHistory
	}
	for _, row := range rows {
		p.cases = append(p.cases, benchCase{
			name:    fmt.Sprintf("%v, %s", row, disk),
			setting: map[string]any{"row": row.Name, "disk": disk, "history": c.History, "pairs": c.Pairs, "turns": c.Turns},
			measure: func(ctx context.Context, r round) error { return c.measure(ctx, r, row) },
		})
	}
	return p
}

// writeHistory writes existingKey, and then the history, which therefore begins at the next revision.
func (c WatchConfig) writeHistory(ctx context.Context, s *system) error {
	if err := writeExisting(ctx, s); err != nil {
		return err
	}

	puts := costLoad{requests: c.History, clients: 64, valueSize: updateBytes}
	if _, err := puts.send(ctx, s); err != nil {
		return fmt.Errorf("write the history of the %s cluster: %w", s.name, err)
	}
	s.ledger.ValueSize = putBytes
	return nil
}

// measure records every turn of both clusters.
func (c WatchConfig) measure(ctx context.Context, r round, row WatchRow) error {
	pids := r.pids()
	turn := func(ctx context.Context, s *system) (n measure.Numbers, _ error) {
		repeats, err := s.inOneTerm(ctx, pids, func() (err error) {
			n, err = c.turn(ctx, s, row)
			return err
		})
		if err != nil {
			return nil, err
		}

		n["repeats"] = float64(repeats)
		return n, nil
	}

	if err := inTurns(c.Turns, turn)(ctx, r); err != nil {
		return fmt.Errorf("%v: %w", row, err)
	}
	return nil
}

// turn measures a row once. Its watches end when it returns.
func (c WatchConfig) turn(ctx context.Context, s *system, row WatchRow) (measure.Numbers, error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()

	t := watchTurn{leader: s.client(s.leader), members: s.clients(), ledger: s.ledger}
	resp, err := t.leader.Get(ctx, existingKey, clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	if err := wantCount("keys named "+existingKey, len(resp.Kvs), 1); err != nil {
		return nil, err
	}

	before := resp.Kvs[0].ModRevision
	t.history = eventRange{first: before + 1, last: before + int64(c.History)}
	return row.run(t, ctx)
}
