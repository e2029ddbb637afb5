package revindex

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/raftdv/admin"
)

const (
	// SampleInterval is the time between a member's linearizable reads.
	SampleInterval = time.Second
	// readTimeout bounds one read.
	readTimeout = 3 * time.Second
	// saveInterval is the minimum time between writes of the file, except for the one at shutdown.
	saveInterval = 10 * time.Second
	// emptyRevision is the revision of a store before its first write.
	emptyRevision = 1
	// stopTimeout bounds how long a shutdown waits for the last write.
	stopTimeout = 100 * time.Millisecond
)

// A Store is the database of a member.
type Store interface {
	// Revision returns the revision that a linearizable read observes.
	Revision(context.Context) (int64, error)
	// Compacted returns the revision of the last compaction. It must be safe for concurrent use.
	Compacted() int64
	// Fingerprint returns a checksum of the change that created a revision.
	Fingerprint(revision int64) uint64
}

// Config describes a member. All fields are required.
type Config struct {
	Cluster uint64
	Member  uint64
	Store   Store
	// File is the path at which the index is kept between restarts.
	File       string
	Logger     *zap.Logger
	Registerer prometheus.Registerer
	// Admin serves the index while it is being recorded.
	Admin *admin.Server
}

// A recorder maintains one index. The goroutine that calls run uses the store, and a second one
// uses the file, so that a blocked write holds up nothing else.
type recorder struct {
	Config
	write   func(file string, data []byte) error
	started time.Time
	changed chan struct{} // signaled when the file is out of date; has capacity one

	mu       sync.Mutex // guards the fields below; never held during I/O or calls of the store
	index    index
	verified bool // whether the index is known to describe the store's history
	failures struct {
		load int
		read int
		save int
	}
}

// Record maintains the index of a member until ctx is done. It reports failures only in the log and
// the metrics.
func Record(ctx context.Context, cfg Config) { newRecorder(cfg).run(ctx) }

func newRecorder(cfg Config) *recorder {
	return &recorder{Config: cfg, write: durable.Write, started: time.Now(), changed: make(chan struct{}, 1)}
}

func (r *recorder) run(ctx context.Context) {
	r.Admin.SetRevisions(r.export)
	defer r.Admin.SetRevisions(nil)

	if err := r.Registerer.Register(r); err != nil {
		r.Logger.Warn("failed to register the metrics of the revision index", zap.Error(err))
	} else {
		defer r.Registerer.Unregister(r)
	}

	loaded := make(chan struct{})
	saved := make(chan struct{})
	go func() {
		defer close(saved)
		writable := r.load()
		close(loaded)
		if writable {
			r.saveChanges(ctx)
		}
	}()

	// Loading replaces the index, so it must precede the first sample.
	chans.Await(ctx, loaded)
	tick := time.Tick(SampleInterval)
	for ctx.Err() == nil {
		r.sample(ctx)
		chans.Await(ctx, tick)
	}

	// The index is not worth delaying a shutdown for a disk that hangs.
	select {
	case <-saved:
	case <-time.After(stopTimeout):
	}
}

// now reads the clocks and adjusts the index if they have stepped. The caller must hold r.mu.
func (r *recorder) now() instant {
	t := time.Now()
	now := instant{wall: t.UnixNano(), mono: int64(t.Sub(r.started))}
	if r.index.observe(now) && r.verified {
		chans.Signal(r.changed)
	}
	return now
}

// sample makes one linearizable read and adds its result to the index.
func (r *recorder) sample(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	r.mu.Lock()
	start := r.now()
	last := r.index.last()
	fingerprint := r.index.fingerprint
	verified := r.verified
	r.mu.Unlock()

	revision, err := r.Store.Revision(ctx)
	if err != nil {
		r.count(&r.failures.read)
		return
	}

	// An index from the file may describe another history, which has reached the same revision with
	// other changes. A compacted revision has no fingerprint. It needs none, because no lookup
	// returns it.
	compacted := r.Store.Compacted()
	needsCheck := !verified && last >= max(compacted, 1)
	foreign := revision < last || (needsCheck && r.Store.Fingerprint(last) != fingerprint)
	if foreign {
		r.reportDiscarded(errors.New("the database has a different history, as after a restore"))
	}

	changed := foreign || revision != last
	if changed {
		fingerprint = r.Store.Fingerprint(revision)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if foreign {
		r.index.entries = nil
	}
	r.index.add(revision, start, r.now())
	r.index.trim(compacted)
	r.index.fingerprint = fingerprint
	r.verified = true

	// An idle period need not be saved, because a later read of the same revision proves it again.
	if changed {
		chans.Signal(r.changed)
	}
}

func (r *recorder) snapshot() Snapshot {
	s := Snapshot{Cluster: r.Cluster, Member: r.Member, Compacted: r.Store.Compacted()}

	r.mu.Lock()
	defer r.mu.Unlock()
	s.Now = r.now().wall
	if r.verified {
		s.Entries = slices.Clone(r.index.entries)
	}
	return s
}

// load reads the index from its file. The index stays empty if the file is unusable. load returns false if
// the file must stay as it is.
func (r *recorder) load() (writable bool) {
	b, err := readFile(r.File)
	if err == nil {
		r.mu.Lock()
		r.index, err = decode(b, r.Cluster, r.Member, r.now())
		r.mu.Unlock()
	}

	if errors.Is(err, format.ErrLater) {
		r.count(&r.failures.load)
		r.Logger.Warn("keeping the revision index only in memory; delete its file and restart to save it again",
			zap.String("path", r.File), zap.Error(err))
		return false
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.reportDiscarded(err)
	}
	return true
}

func readFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxFileSize))
}

func (r *recorder) reportDiscarded(err error) {
	r.count(&r.failures.load)
	r.Logger.Warn("discarded the revision index; only other members can map earlier times to revisions",
		zap.String("path", r.File), zap.Error(err))
}

// saveChanges writes the file when the index has changed, and once more when ctx is done.
func (r *recorder) saveChanges(ctx context.Context) {
	failing := false
	for {
		// A failed write is repeated without waiting for another change.
		if !failing {
			chans.Await(ctx, r.changed)
		}

		// This is read before the write, so that the last write begins after ctx is done.
		last := ctx.Err() != nil
		err := r.save()
		if err != nil {
			r.count(&r.failures.save)
			if !failing {
				r.Logger.Warn("failed to save the revision index; it remains available until the member restarts",
					zap.Error(err))
			}
		}
		if last {
			return
		}

		failing = err != nil
		chans.Await(ctx, time.After(saveInterval))
	}
}

func (r *recorder) save() error {
	r.mu.Lock()
	b := r.index.encode(r.Cluster, r.Member)
	verified := r.verified
	hasHistory := r.index.last() > emptyRevision
	r.mu.Unlock()

	// A store that was never written has nothing to restore. Tests that only start a server often
	// remove its directory before it has exited, which fails if a file is created meanwhile.
	if !verified || !hasHistory {
		return nil
	}
	return r.write(r.File, b)
}
