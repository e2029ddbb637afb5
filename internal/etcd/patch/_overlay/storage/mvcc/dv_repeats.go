package mvcc

import (
	"hash/maphash"
	"time"
)

const (
	// dvMaxRepeats is how many further watchers of a range are hurried to events that one has got already. They may be
	// those of different clients, such as the observers of an election.
	dvMaxRepeats = 32
	// dvRepeatMemory is how long a range is remembered after its last first batch. It spans several ticks, so a client
	// that waits for them is not forgotten.
	dvRepeatMemory = time.Second
	// dvMaxRanges bounds the ranges that are remembered. Beyond it, all are forgotten.
	dvMaxRanges = 4096
)

// dvRepeats recognizes clients that keep watching from a revision which they have already seen. Each such watch has an
// event at once, so only the tick keeps the client from spinning. It may open a new stream each time, and may or may
// not cancel its watches, so all that identifies it is the range of keys, and the events that it gets again.
//
// The zero value is ready for use. The store's lock guards it.
type dvRepeats struct {
	ranges map[uint64]dvServedRange // by a hash, because keys may be large
	seed   maphash.Seed
}

// A dvServedRange describes the first batches that the watchers of a range have got recently.
type dvServedRange struct {
	last    int64 // the revision of their newest event
	repeats int   // how many have followed the last one that had only new events
	at      time.Time
}

// note records a watcher's first batch, and reports whether that is one repetition too many to be hurried.
func (r *dvRepeats) note(w *watcher, batch *eventBatch) (excessive bool) {
	// Only an event makes a client watch again. Most waiters for a lock have none yet.
	if len(batch.evs) == 0 {
		return false
	}
	first := batch.evs[0].Kv.ModRevision
	last := batch.evs[len(batch.evs)-1].Kv.ModRevision

	if r.ranges == nil {
		r.ranges = make(map[uint64]dvServedRange)
		r.seed = maphash.MakeSeed()
	}
	id := maphash.Comparable(r.seed, [2]string{string(w.key), string(w.end)})
	served, known := r.ranges[id]
	if !known && len(r.ranges) >= dvMaxRanges {
		clear(r.ranges)
	}

	now := time.Now()
	if first <= served.last && now.Sub(served.at) < dvRepeatMemory {
		served.repeats++
	} else {
		served = dvServedRange{}
	}
	served.last = max(served.last, last)
	served.at = now
	r.ranges[id] = served

	return served.repeats > dvMaxRepeats
}
