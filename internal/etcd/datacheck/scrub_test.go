package datacheck

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// A fakeDatabase is a server and a store whose keys are numbers. One of its records is damaged.
type fakeDatabase struct {
	Server
	Store

	keys        int
	recordBytes int
	locked      bool
	reads       int
	rechecks    int
}

func (f *fakeDatabase) DVDatabaseLocked() bool { return f.locked }
func (f *fakeDatabase) DVRevision() int64      { return 7 }
func (f *fakeDatabase) Keys(int64) int         { return f.keys }
func (f *fakeDatabase) Damaged() bool          { return true }
func (f *fakeDatabase) Recheck(int)            { f.rechecks++ }

func (f *fakeDatabase) Damage() []datacheck.Record { return make([]datacheck.Record, 1) }

func (f *fakeDatabase) Scrub(from []byte, _ int64, maxRecords, maxBytes int) (next []byte, records, bytes int) {
	key, _ := strconv.Atoi(string(from))
	for ; key < f.keys; key++ {
		if records == maxRecords || bytes >= maxBytes {
			return []byte(strconv.Itoa(key)), records, bytes
		}
		f.reads++
		records++
		bytes += f.recordBytes
	}
	return nil, records, bytes
}

func (f *fakeDatabase) scrubber() *scrubber { return &scrubber{server: f, store: f} }

// justUnder returns a context that ends shortly before d has passed.
func justUnder(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d-time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func TestRoutinePassIsSpreadOverADay(t *testing.T) {
	const day = 24 * time.Hour
	for name, tc := range map[string]struct {
		database  fakeDatabase
		duration  time.Duration
		wantReads int
	}{
		"no keys":       {duration: 3 * day},
		"one key":       {database: fakeDatabase{keys: 1}, duration: 3 * day, wantReads: 3},
		"large records": {database: fakeDatabase{keys: 400, recordBytes: 500_000}, duration: day / 4, wantReads: 100},
		"many keys":     {database: fakeDatabase{keys: 4_320_000}, duration: time.Minute, wantReads: 3000},
		"too many bytes for a day": {
			database:  fakeDatabase{keys: 100_000, recordBytes: 1 << 20},
			duration:  time.Hour,
			wantReads: 450,
		},
		"defragmentation": {database: fakeDatabase{keys: 400, locked: true}, duration: time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := tc.database.scrubber()
			s.scrubRoutinely(justUnder(t, tc.duration))

			if tc.database.reads != tc.wantReads {
				t.Errorf("%s: read %d records in %v, want %d", name, tc.database.reads, tc.duration, tc.wantReads)
			}
			if passes := s.passes.Load(); passes > uint64(tc.duration/day) {
				t.Errorf("%s: made %d passes in %v", name, passes, tc.duration)
			}
		})
	}
}

func TestRequestedPassChecksAllRecordsAtABoundedRate(t *testing.T) {
	const want = 10 * time.Second
	for name, database := range map[string]*fakeDatabase{
		"small records": {keys: 10_000, recordBytes: 100},
		"large records": {keys: 40, recordBytes: 1 << 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var last *adminpb.ScrubResponse
			err := database.scrubber().scrubNow(t.Context(), func(r *adminpb.ScrubResponse) error {
				last = r
				return nil
			})

			if took := time.Since(began); err != nil || took != want {
				t.Errorf("%s: the pass returned %v after %v, want nil after %v", name, err, took, want)
			}
			if last.GetChecked() != uint64(database.keys) || last.GetDamaged() != 1 {
				t.Errorf("%s: the result is %v, want %d records and one damaged", name, last, database.keys)
			}
		})
	}
}

func TestRequestedPassEndsWithItsCallAndWithTheMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		database := &fakeDatabase{keys: 10_000}
		s := database.scrubber()
		ignore := func(*adminpb.ScrubResponse) error { return nil }

		if err := s.scrubNow(justUnder(t, time.Second), ignore); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a canceled pass returned %v", err)
		}

		s.run(justUnder(t, time.Second), nil)
		database.reads = 0
		if err := s.scrubNow(t.Context(), ignore); !errors.Is(err, rpctypes.ErrGRPCStopped) || database.reads > 0 {
			t.Errorf("a pass at a stopped member returned %v after %d reads", err, database.reads)
		}
	})
}

func TestRecordsAreRecheckedOnlyWhileSomeAreDamaged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		database := &fakeDatabase{}
		damaged := make(chan struct{}, 1)
		time.AfterFunc(time.Minute, func() { damaged <- struct{}{} })

		database.scrubber().run(justUnder(t, time.Hour), damaged)
		if database.rechecks != 1 {
			t.Errorf("one signal has caused %d rechecks, want 1", database.rechecks)
		}
	})
}

// A growingDatabase gains a key with each read. Key i has the revision i+1.
type growingDatabase struct{ fakeDatabase }

func (g *growingDatabase) DVRevision() int64 { return int64(g.keys) }

func (g *growingDatabase) Scrub(from []byte, revision int64, _, _ int) (next []byte, records, bytes int) {
	key, _ := strconv.Atoi(string(from))
	if int64(key) >= revision {
		return nil, 0, 0
	}

	g.keys++
	return []byte(strconv.Itoa(key + 1)), 1, 0
}

func TestPassEndsWhileKeysAreAppended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		database := &growingDatabase{fakeDatabase: fakeDatabase{keys: 10}}
		s := &scrubber{server: database, store: database}

		ignore := func(*adminpb.ScrubResponse) error { return nil }
		if err := s.scrubNow(justUnder(t, time.Minute), ignore); err != nil {
			t.Errorf("the pass has not ended: %v", err)
		}
	})
}
