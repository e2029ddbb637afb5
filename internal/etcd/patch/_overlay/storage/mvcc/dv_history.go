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

// A dvNeed is what one watcher needs of a scan.
type dvNeed struct {
	watcher *watcher
	from    int64 // the first revision that it lacks
	room    int   // for further keys and values, in bytes; if it is negative, the batch must not be sent
	batch   eventBatch
}

// add adds an event to the batch, and reports whether the watcher needs more.
func (n *dvNeed) add(event *mvccpb.Event) bool {
	// Each watcher needs its own copy, to which its stream may add the previous value.
	n.batch.add(&mvccpb.Event{Type: event.Type, Kv: event.Kv})
	if n.batch.moreRev != 0 {
		return false
	}
	n.room -= len(event.Kv.Key) + len(event.Kv.Value)
	return n.room >= 0
}

// A dvHistoryScan reads the next batch of events for each of some watchers. It skips the revisions that none of them
// needs, and copies only the records that it keeps. It uses no field of a watcher that can change, so it needs no lock.
type dvHistoryScan struct {
	lg    *zap.Logger
	needs map[*watcher]*dvNeed
	next  int64 // each batch is full, or complete before this revision

	waiting []*dvNeed    // those whose first revision has not been reached, in its order
	active  watcherGroup // the other watchers, as long as their batches have room
}

func dvNewHistoryScan(lg *zap.Logger, needs []*dvNeed) *dvHistoryScan {
	slices.SortFunc(needs, func(a, b *dvNeed) int { return cmp.Compare(a.from, b.from) })
	s := &dvHistoryScan{
		lg:      lg,
		needs:   map[*watcher]*dvNeed{},
		next:    max(needs[0].from, 0),
		waiting: needs,
		active:  newWatcherGroup(),
	}
	for _, n := range needs {
		s.needs[n.watcher] = n
	}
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
			s.next = max(s.next, s.waiting[0].from)
		}

		end := min(s.next+dvHistoryStep, last+1)
		for len(s.waiting) > 0 && s.waiting[0].from < end {
			s.active.add(s.waiting[0].watcher)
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
		if need := s.needs[w]; event.Kv.ModRevision >= need.from && !need.add(event) {
			s.active.delete(w)
		}
	}
}
