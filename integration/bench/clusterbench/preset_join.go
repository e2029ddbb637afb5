package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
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
	errs.add(c.Members < minMembers, "%d members cannot keep a quorum while one is replaced: use %d or more", c.Members, minMembers)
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
	return measure.Each(ctx, cfg.run(report), []string{fmt.Sprintf("%d members, %d MiB, %d writers", cfg.Members, cfg.Size, cfg.Writers)}, func(name string) (_ []measure.Result, err error) {
		all := cfg.comparison("join", name, JoinMetrics, map[string]any{"members": cfg.Members, "size_mib": cfg.Size, "writers": cfg.Writers})
		systems := map[string]*system{}
		defer func() {
			for _, s := range systems {
				err = errors.Join(err, s.close())
			}
		}()
		for _, name := range bothSystems {
			if systems[name], err = openFull(ctx, name, cfg); err != nil {
				delete(systems, name)
				return nil, err
			}
		}
		err = measure.InTurn(cfg.Trials, bothSystems, func(_ int, name string) error {
			s := systems[name]
			before := s.ledger.Writes()
			n, err := s.replace(ctx, cfg.Writers)
			if err == nil {
				n["writes"] = float64(s.ledger.Writes() - before)
				all.add(name, s.fabricNames(), n)
			}
			return err
		})
		for _, s := range systems {
			if err == nil && cfg.Writers > 0 { // without writers there is nothing to read back
				err = s.verify(ctx)
			}
		}
		return all.results(err)
	})
}

// openFull starts a cluster and fills its database.
func openFull(ctx context.Context, name string, cfg JoinConfig) (*system, error) {
	s, err := openSystem(ctx, name, cfg.Programs, cfg.Members, loopback{}, joinArgs...)
	if err != nil {
		return nil, err
	}
	value := strings.Repeat("x", fillValue)
	for i := range cfg.Size << 20 / fillValue {
		put, cancel := context.WithTimeout(ctx, fillTimeout)
		_, err := s.clients[s.view.leader].Put(put, fmt.Sprintf("fill/%06d", i), value)
		cancel()
		if err != nil {
			return nil, errors.Join(fmt.Errorf("fill the database of the %s cluster with test data: %w", name, err), s.close())
		}
	}
	return s, nil
}

// replace removes a follower and adds a new member under write load, and returns the timings of the
// join.
func (s *system) replace(ctx context.Context, writers int) (measure.Numbers, error) {
	if _, err := s.settle(ctx); err != nil {
		return nil, err
	}
	gone := s.others(s.view.leader)[0]
	stay := slices.DeleteFunc(s.cluster.Members(), func(m *cluster.Member) bool { return m == gone })
	load := startWriters(ctx, writers, s.kvs(stay), quietTimeout, s.ledger, func(ack) {})
	defer load.stop()
	pause(ctx, joinWarm)
	if err := s.cluster.Remove(ctx, gone); err != nil {
		return nil, err
	}
	s.clients[gone].Close()
	delete(s.clients, gone)
	w := newJoinWatch(s.cluster.Dir())
	watching, stop := context.WithCancel(ctx)
	var watched sync.WaitGroup
	watched.Go(func() { w.run(watching) })
	m, err := s.cluster.Add(ctx)
	ready := time.Now()
	stop()
	watched.Wait()
	if err != nil {
		return nil, err
	}
	cli, err := m.Client()
	if err != nil {
		return nil, err
	}
	s.clients[m] = cli
	if w.begun.IsZero() || w.saved.IsZero() {
		return nil, fmt.Errorf("member %s joined the %s cluster, but no snapshot transfer was observed in its data directory: use a larger database", m.Name, s.name)
	}
	n := measure.Numbers{"snapshot_ms": measure.Millis(w.saved.Sub(w.opened)), "ready_ms": measure.Millis(ready.Sub(w.begun)), "late": 0}
	if n["ready_ms"] > measure.Millis(lateAfter) {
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

	begun, opened, saved time.Time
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
	t := time.NewTicker(snapEvery)
	defer t.Stop()
	for {
		w.poll(time.Now())
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

func (w *joinWatch) poll(now time.Time) {
	if w.begun.IsZero() {
		all := w.dataDirs()
		if i := slices.IndexFunc(all, func(f string) bool { return !slices.Contains(w.old, f) }); i >= 0 {
			w.begun, w.snaps = now, filepath.Join(all[i], "member", "snap")
		}
		return
	}
	files, err := os.ReadDir(w.snaps)
	if err != nil || !w.saved.IsZero() {
		return // the directory does not exist yet, or the snapshot is already complete
	}
	partial := slices.ContainsFunc(files, func(f os.DirEntry) bool { return strings.HasPrefix(f.Name(), "tmp") })
	switch {
	case partial && w.opened.IsZero():
		w.opened = now
	case !partial && !w.opened.IsZero():
		w.saved = now
	}
}
