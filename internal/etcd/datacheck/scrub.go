package datacheck

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

const (
	// scrubPeriod is the time over which a routine pass is spread, and the least time between the
	// beginnings of two.
	scrubPeriod = 24 * time.Hour
	// maxStepsPerSecond bounds the rate of a pass's transactions, and maxStepRecords bounds their size.
	maxStepsPerSecond = 10
	maxStepRecords    = 100
	// These rates, in bytes per second, bound a routine and a requested pass. The former reads etcd's
	// largest recommended database, of 8 GiB, within scrubPeriod.
	routineRate   = 128 << 10
	requestedRate = 4 << 20

	// recheckInterval is how often the records that are known to be damaged are examined again.
	recheckInterval = 500 * time.Millisecond
)

// A pace limits the speed of a pass.
type pace struct {
	stepRecords    int
	perRecord      time.Duration
	bytesPerSecond int
}

// routinePace returns the pace that spreads the given number of keys over scrubPeriod.
func routinePace(keys int) pace {
	const maxSteps = int(scrubPeriod/time.Second) * maxStepsPerSecond
	return pace{
		stepRecords:    min(keys/maxSteps+1, maxStepRecords),
		perRecord:      scrubPeriod / time.Duration(max(keys, 1)),
		bytesPerSecond: routineRate,
	}
}

// pause returns the time to wait after a step.
func (p pace) pause(records, bytes int) time.Duration {
	forRecords := time.Duration(records) * p.perRecord
	forBytes := time.Duration(bytes) * time.Second / time.Duration(p.bytesPerSecond)
	return max(forRecords, forBytes, time.Second/maxStepsPerSecond)
}

// A scrubber rereads the records of a store, to find the damage that no client reads. It does not save its
// position, because a member that starts hashes all records anyway, and compares them with its peers'.
type scrubber struct {
	server Server
	store  Store
	passes atomic.Uint64
	urged  chan struct{} // signaled to make a fast pass

	// A requested pass runs in the goroutine of its call, which can outlive the store.
	reading sync.RWMutex // guards stopped, and is held for reading during a step
	stopped bool
}

// run makes the routine passes, and rechecks the damaged records whenever damaged is signaled, until ctx is
// done. The store is not read after run has returned.
func (s *scrubber) run(ctx context.Context, damaged <-chan struct{}) {
	var wg sync.WaitGroup
	wg.Go(func() { s.scrubRoutinely(ctx) })
	wg.Go(func() {
		for chans.Await(ctx, s.urged) {
			_ = s.scrubNow(ctx, func(*adminpb.ScrubResponse) error { return nil }) // It fails only if ctx is done.
		}
	})
	for round := 0; chans.Await(ctx, damaged) && chans.Await(ctx, time.After(recheckInterval)); round++ {
		if !s.server.DVDatabaseLocked() {
			s.store.Recheck(round)
		}
	}
	wg.Wait()

	s.reading.Lock()
	defer s.reading.Unlock()
	s.stopped = true
}

func (s *scrubber) scrubRoutinely(ctx context.Context) {
	for {
		next := time.Now().Add(scrubPeriod)
		revision := s.server.DVRevision()
		slow := routinePace(s.store.Keys(revision))

		err := s.pass(ctx, revision, slow, func(int) error { return nil })
		if err != nil || !chans.Await(ctx, time.After(time.Until(next))) {
			return
		}
	}
}

// scrubNow implements Monitor.Scrub.
func (s *scrubber) scrubNow(ctx context.Context, report func(*adminpb.ScrubResponse) error) error {
	fast := pace{stepRecords: maxStepRecords, bytesPerSecond: requestedRate}
	return s.pass(ctx, s.server.DVRevision(), fast, func(checked int) error {
		damaged := len(s.store.Damage())
		return report(&adminpb.ScrubResponse{Checked: uint64(checked), Damaged: uint64(damaged)})
	})
}

// pass checks the records up to the revision. It leaves later ones to the next pass, because it would never get
// past keys that are appended faster than it reads. It reports the number so far before each pause.
func (s *scrubber) pass(ctx context.Context, revision int64, p pace, report func(checked int) error) error {
	c := cursor{revision: revision}
	for !c.finished {
		pause, err := s.step(&c, p)
		if err != nil {
			return err
		}
		if err := report(c.checked); err != nil {
			return err
		}
		if !chans.Await(ctx, time.After(pause)) {
			return ctx.Err()
		}
	}

	s.passes.Add(1)
	return nil
}

// A cursor is the position of a pass.
type cursor struct {
	revision int64
	key      []byte
	checked  int
	finished bool
}

// step checks the next records, unless the database is being defragmented or replaced.
func (s *scrubber) step(c *cursor, p pace) (pause time.Duration, err error) {
	s.reading.RLock()
	defer s.reading.RUnlock()
	if s.stopped {
		return 0, rpctypes.ErrGRPCStopped
	}
	if s.server.DVDatabaseLocked() {
		return p.pause(0, 0), nil
	}

	next, records, bytes := s.store.Scrub(c.key, c.revision, p.stepRecords, p.bytesPerSecond/maxStepsPerSecond)
	c.key = next
	c.checked += records
	c.finished = next == nil
	return p.pause(records, bytes), nil
}
