package revindex

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/raftdv/dv/raftdv/admin"
)

// A fakeStore returns the revisions that are sent to it. Revision 0 makes a read fail.
type fakeStore struct {
	reads   chan int64
	history uint64
}

func (s fakeStore) Revision(ctx context.Context) (int64, error) {
	select {
	case revision := <-s.reads:
		if revision != 0 {
			return revision, nil
		}
	case <-ctx.Done():
	}
	return 0, errors.New("no quorum")
}

func (s fakeStore) Compacted() int64                  { return -1 }
func (s fakeStore) Fingerprint(revision int64) uint64 { return s.history<<32 + uint64(revision) }

func newTestRecorder(file string, history uint64) *recorder {
	return newRecorder(Config{
		Store:      fakeStore{make(chan int64), history},
		File:       file,
		Logger:     zap.NewNop(),
		Registerer: prometheus.NewRegistry(),
		Admin:      admin.NewServer(nil),
	})
}

// record runs r until it has read the revisions, and returns its entries.
func record(t *testing.T, r *recorder, revisions ...int64) (entries []Entry) {
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		for _, revision := range revisions {
			r.Store.(fakeStore).reads <- revision
		}
		synctest.Wait()
		entries = r.snapshot().Entries
	}()
	r.run(ctx)
	return entries
}

func TestIndexSurvivesRestartOnlyWithSameHistory(t *testing.T) {
	for name, c := range map[string]struct {
		history            uint64
		revision           int64
		corrupt            bool
		entries, discarded int
	}{
		"same revision":  {revision: 6, entries: 2},
		"later revision": {revision: 9, entries: 3},
		"no quorum":      {},
		"rolled back":    {revision: 5, entries: 1, discarded: 1},
		"other history":  {history: 1, revision: 9, entries: 1, discarded: 1},
		"corrupt file":   {corrupt: true, revision: 9, entries: 1, discarded: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "index")
			record(t, newTestRecorder(file, 0), 5, 6)
			if c.corrupt {
				if err := os.Truncate(file, headerSize+entrySize); err != nil {
					t.Fatal(err)
				}
			}
			r := newTestRecorder(file, c.history)
			if got := record(t, r, c.revision); len(got) != c.entries || r.failures.load != c.discarded {
				t.Errorf("%s: got entries %v and %d discarded indexes, want %+v", name, got, r.failures.load, c)
			}
		})
	}
}

func TestStoreWithoutWritesGetsNoFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "index")
		record(t, newTestRecorder(file, 0), emptyRevision)

		if _, err := os.Stat(file); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("Stat() = %v, want no file", err)
		}
	})
}

func TestWritesAreLimitedAndDiskFaultsStopNothing(t *testing.T) {
	for disk, c := range map[string]struct{ step, entries, writes, failures int }{
		"idle": {0, 1, 2, 0},
		"busy": {1, 35, 5, 0},
		"full": {1, 35, 5, 5},
		"hung": {1, 35, 1, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var writes atomic.Int32
			r := newTestRecorder(filepath.Join(t.TempDir(), "index"), 0)
			r.write = func(string, []byte) error {
				writes.Add(1)
				switch disk {
				case "full":
					return errors.New("no space left on device")
				case "hung":
					<-t.Context().Done()
				}
				return nil
			}
			var revisions []int64
			for i := range 35 {
				revisions = append(revisions, int64(2+i*c.step))
			}
			if n := len(record(t, r, revisions...)); n != c.entries || int(writes.Load()) != c.writes || r.failures.save != c.failures {
				t.Errorf("%s disk: got %d entries, %d writes and %d failures, want %+v", disk, n, writes.Load(), r.failures.save, c)
			}
		})
	}
}

func TestMetricsHaveValuesAndAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/operators/revisions.md")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		r := newTestRecorder(filepath.Join(t.TempDir(), "index"), 0)
		record(t, r, 5, 0, 6)
		r.Registerer.MustRegister(r) // This panics unless the recorder has unregistered itself.
		families, err := r.Registerer.(prometheus.Gatherer).Gather()
		if err != nil || len(families) != strings.Count(string(page), "| `raftdv_") {
			t.Fatalf("Gather() = %v, %v, want the documented metrics", families, err)
		}
		for _, f := range families {
			var sum float64
			for _, m := range f.GetMetric() {
				sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
			if sum == 0 || !strings.Contains(string(page), f.GetName()) {
				t.Errorf("%s is zero or undocumented", f.GetName())
			}
		}
	})
}
