package mvcc

import (
	"bytes"
	"cmp"
	"slices"

	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

// dvHistoryStep is how many revisions a scan requests from the database at a time.
const dvHistoryStep = 256

// A dvHistoryScan reads the next batch of events for each of some watchers. It skips the revisions that none of them
// needs, and copies only the records that it keeps. It uses no field of a watcher that can change, so it needs no lock.
type dvHistoryScan struct {
	lg      *zap.Logger
	from    map[*watcher]int64 // the first revision that each watcher lacks
	batches watcherBatch
	next    int64 // each batch is full, or complete before this revision

	waiting []*watcher   // those whose first revision has not been reached, in its order
	active  watcherGroup // those among the others whose batches have room
}

// dvNewHistoryScan must be called with the lock that guards the watchers.
func dvNewHistoryScan(lg *zap.Logger, watchers []*watcher) *dvHistoryScan {
	s := &dvHistoryScan{
		lg:      lg,
		from:    map[*watcher]int64{},
		batches: watcherBatch{},
		waiting: watchers,
		active:  newWatcherGroup(),
	}
	for _, w := range watchers {
		s.from[w] = w.minRev
	}
	slices.SortFunc(s.waiting, func(a, b *watcher) int { return cmp.Compare(a.minRev, b.minRev) })
	return s
}

// read continues the scan up to and including the revision last, or until stop is closed. It returns the events that
// it has kept.
func (s *dvHistoryScan) read(tx backend.UnsafeReader, last int64, stop <-chan struct{}) (events []*mvccpb.Event) {
	for s.next <= last {
		select {
		case <-stop:
			return events
		default:
		}

		if s.active.size() == 0 {
			if len(s.waiting) == 0 {
				s.next = last + 1
				break
			}
			s.next = max(s.next, s.from[s.waiting[0]])
		}

		end := min(s.next+dvHistoryStep, last+1)
		for len(s.waiting) > 0 && s.from[s.waiting[0]] < end {
			s.active.add(s.waiting[0])
			s.waiting = s.waiting[1:]
		}

		revisions, records := tx.UnsafeRange(schema.Key, dvRevisionKey(s.next), dvRevisionKey(end), 0)
		for i := range dvCountUnique(revisions) {
			if event := s.watched(revisions[i:i+1], records[i:i+1]); event != nil {
				s.distribute(event)
				events = append(events, event)
			}
		}
		s.next = end
	}
	return events
}

// dvCountUnique returns how many revisions precede those that a range repeats. A snapshot reuses etcd's copy of the
// buffer even after a commit, and then lists the last records again. Damage can also upset the order.
func dvCountUnique(revisions [][]byte) int {
	for i := len(revisions) - 1; i > 0; i-- {
		if bytes.Compare(revisions[i], revisions[i-1]) <= 0 {
			repeated := revisions[i:]
			if len(repeated) <= i && slices.EqualFunc(repeated, revisions[i-len(repeated):i], bytes.Equal) {
				return i
			}
			break
		}
	}
	return len(revisions)
}

func dvRevisionKey(main int64) []byte { return RevToBytes(Revision{Main: main}, NewRevBytes()) }

// watched returns the event of one record, or nil if no active watcher wants it. etcd's own code decodes the event,
// and decides what a malformed record means.
func (s *dvHistoryScan) watched(revision, record [][]byte) *mvccpb.Event {
	var kv mvccpb.KeyValue
	if dvDecodeRecord(record[0], &kv) == nil && !s.active.contains(string(kv.Key)) {
		return nil
	}
	if events := kvsToEvents(s.lg, &s.active, revision, record); len(events) > 0 {
		return events[0]
	}
	return nil
}

// distribute adds an event to the batches of its watchers.
func (s *dvHistoryScan) distribute(event *mvccpb.Event) {
	for w := range s.active.watcherSetByKey(string(event.Kv.Key)) {
		if event.Kv.ModRevision < s.from[w] {
			continue
		}

		// Each watcher needs its own copy, to which its stream may add the previous value.
		s.batches.add(w, &mvccpb.Event{Type: event.Type, Kv: event.Kv})
		if s.batches[w].moreRev != 0 {
			s.active.delete(w)
		}
	}
}
