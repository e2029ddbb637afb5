package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
)

const (
	// fillValue is the size in bytes of the values that fill the database. fillTimeout bounds each
	// of these writes.
	fillValue   = 256 << 10
	fillTimeout = 10 * time.Second
	// lateAfter is the startup time above which a member counts as late. A new member serves no
	// clients until it has published its name, and etcd retries a lost publish request only after 7
	// s.
	lateAfter = 5 * time.Second
	// snapEvery is the interval at which the new member's directory is polled.
	snapEvery = time.Millisecond
	// joinWarm is how long the load runs before a member is replaced.
	joinWarm = time.Second
)

// joinArgs make both systems compact their logs so early that a new member needs a snapshot.
var joinArgs = []string{"--snapshot-count=100", "--snapshot-catchup-entries=100"}

// JoinConfig configures RunJoins. Start from DefaultJoin.
type JoinConfig struct {
	Programs
	// Members is the cluster size.
	Members int
	// Size is the size of the database in MiB.
	Size int
	// Writers is the number of clients that write continuously during the replacement.
	Writers int
	// Trials is the number of member replacements to measure on each of stock etcd and etcd-dv.
	Trials int
}

// DefaultJoin returns the default configuration of RunJoins.
func DefaultJoin() JoinConfig { return JoinConfig{Members: 3, Size: 64, Writers: 16, Trials: 10} }

// Validate reports all errors in the configuration.
func (c JoinConfig) Validate() error {
	errs := c.Programs.validate()
	errs.add(c.Members < minMembers,
		"%d members cannot keep a quorum while one is replaced: use %d or more", c.Members, minMembers)
	errs.add(c.Size < 1 || c.Size > 1024, "invalid database size %d MiB: use 1 to 1024", c.Size)
	errs.writers(c.Writers, 0)
	errs.trials(c.Trials)
	return errors.Join(errs...)
}

// JoinMetrics lists the metrics of RunJoins: the snapshot transfer time, from the creation of the
// file to its completion; the time from process start until the member serves requests; and the
// number of members that took more than 5 s, which happens when etcd loses their publish request.
var JoinMetrics = []measure.Metric{
	{Name: "snapshot_p50_ms", Of: "snapshot_ms", Title: "Snapshot transfer time of a new member", Less: true},
	{Name: "snapshot_p90_ms", Of: "snapshot_ms", Stat: "p90"},
	{Name: "ready_p50_ms", Of: "ready_ms", Title: "Time until a new member serves requests", Less: true},
	{Name: "ready_max_ms", Of: "ready_ms", Stat: "max"},
	{Name: "late", Stat: "sum"},
	{Name: "writes", Stat: "sum"},
}

// RunJoins measures how long stock etcd and etcd-dv take to replace a member under write load.
func RunJoins(ctx context.Context, cfg JoinConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	p := plan{
		cluster:  clusterSpec{members: cfg.Members, args: joinArgs, noWriters: cfg.Writers == 0, prepare: cfg.fill},
		rounds:   1,
		schedule: sideBySide,
		cases: []benchCase{{
			name:    fmt.Sprintf("%d members, %d MiB, %d writers", cfg.Members, cfg.Size, cfg.Writers),
			setting: map[string]any{"members": cfg.Members, "size_mib": cfg.Size, "writers": cfg.Writers},
			measure: inTurns(cfg.Trials, cfg.measure),
		}},
	}
	b := benchmark{Programs: cfg.Programs, name: "join", metrics: JoinMetrics, plans: []plan{p}}
	return b.run(ctx, report)
}

// fill fills the database of a new cluster.
func (c JoinConfig) fill(ctx context.Context, s *system) error {
	value := strings.Repeat("x", fillValue)
	for i := range (c.Size << 20) / fillValue {
		ctx, cancel := context.WithTimeout(ctx, fillTimeout)
		_, err := s.clients[s.leader].Put(ctx, fmt.Sprintf("fill/%06d", i), value)
		cancel()
		if err != nil {
			return fmt.Errorf("fill the database of the %s cluster with test data: %w", s.name, err)
		}
	}
	return nil
}

// measure replaces a follower under write load.
func (c JoinConfig) measure(ctx context.Context, s *system) (measure.Numbers, error) {
	writesBefore := s.ledger.Writes()

	// A replacement leaves nothing to heal, so the cluster settles before each one and not after it.
	if _, err := s.settle(ctx); err != nil {
		return nil, err
	}

	var n measure.Numbers
	leaving := s.followers()[0]
	_, err := faultRun{
		load:   s.writers(c.Writers, requestTimeout, s.others(leaving)...),
		leadIn: joinWarm,
		disturb: func(ctx context.Context, _ *outage) (err error) {
			n, err = s.replace(ctx, leaving)
			return err
		},
	}.strike(ctx, s)
	if err != nil {
		return nil, err
	}

	n["writes"] = float64(s.ledger.Writes() - writesBefore)
	return n, nil
}

// replace removes a member, adds a new one, and returns the timings of the join.
func (s *system) replace(ctx context.Context, leaving *cluster.Member) (measure.Numbers, error) {
	if err := s.cluster.Remove(ctx, leaving); err != nil {
		return nil, err
	}
	s.clients[leaving].Close()
	delete(s.clients, leaving)

	w := newJoinWatch(s.cluster.Dir())
	stopWatching := inBackground(ctx, w.run)
	m, err := s.cluster.Add(ctx)
	ready := time.Now()
	stopWatching()
	if err != nil {
		return nil, err
	}

	if err := s.addClient(m); err != nil {
		return nil, err
	}
	if w.saved.IsZero() {
		return nil, fmt.Errorf("member %s joined the %s cluster, but no snapshot transfer was observed "+
			"in its data directory: use a larger database", m.Name, s.name)
	}

	startup := ready.Sub(w.begun)
	n := measure.Numbers{
		"snapshot_ms": measure.Millis(w.saved.Sub(w.opened)),
		"ready_ms":    measure.Millis(startup),
		"late":        0,
	}
	if startup > lateAfter {
		n["late"] = 1
	}
	return n, nil
}

// A joinWatch records when a new member's data directory appears, and when its snapshot file is
// created and completed.
type joinWatch struct {
	dir   string
	old   []string // data directories that existed before the join
	snaps string

	begun  time.Time
	opened time.Time
	saved  time.Time
}

func newJoinWatch(dir string) *joinWatch {
	w := &joinWatch{dir: dir}
	w.old = w.dataDirs()
	return w
}

func (w *joinWatch) dataDirs() []string {
	all, _ := filepath.Glob(filepath.Join(w.dir, "*", "data"))
	return all
}

// run polls until ctx is done.
func (w *joinWatch) run(ctx context.Context) {
	every(ctx, snapEvery, func() { w.poll(time.Now()) })
}

func (w *joinWatch) poll(now time.Time) {
	if w.begun.IsZero() {
		all := w.dataDirs()
		if i := slices.IndexFunc(all, func(f string) bool { return !slices.Contains(w.old, f) }); i >= 0 {
			w.begun = now
			w.snaps = filepath.Join(all[i], "member", "snap")
		}
		return
	}

	files, err := os.ReadDir(w.snaps)
	if err != nil || !w.saved.IsZero() {
		return // the directory does not exist yet, or the snapshot is already complete
	}

	// The snapshot is received into a temporary file, which is renamed when it is complete.
	partial := slices.ContainsFunc(files, func(f os.DirEntry) bool { return strings.HasPrefix(f.Name(), "tmp") })
	switch {
	case partial && w.opened.IsZero():
		w.opened = now
	case !partial && !w.opened.IsZero():
		w.saved = now
	}
}
