package mvcc

import (
	"math"
	"time"

	"go.etcd.io/etcd/server/v3/storage/backend"
)

// dvMaxFirstBytes is the size of the keys and values beyond which a watcher's first batch waits for the tick. Nothing
// shows yet that its client reads, and a tick shares the records among more watchers. A shorter batch would not do,
// because some clients expect the whole history in one response.
const dvMaxFirstBytes = 256 << 10

// A dvPass sends some lagging watchers their next batch of events, as syncWatchers does. Writes do not wait for its
// scan of the history, but only for that of the last revisions.
type dvPass struct {
	*dvCatchUp
	// distant selects the watchers that lack more than one batch of revisions, instead of the others.
	distant bool
	// hurried is set if the pass is ahead of etcd's pace.
	hurried bool
	// onlyReplays selects only the watchers whose last batch was full.
	onlyReplays bool

	lagging  int           // the unsynced watchers after the pass, selected or not
	leftOut  bool          // more were selected than one pass takes
	replays  bool          // the pass has seen a watcher whose last batch was full
	served   bool          // some watcher was dealt with
	finished bool          // some watcher is no longer unsynced
	worked   time.Duration // the time of the pass, without its waits for the store's locks

	scan     *dvHistoryScan
	database backend.Backend // the one that is scanned, which Restore may replace
	snapshot backend.ReadTx  // what the scan must read next, or nil
	last     int64           // the revision of the snapshot
}

func (p *dvPass) run() {
	p.locked(p.begin)
	for p.snapshot != nil {
		first := p.scan.next
		p.readSnapshot()
		p.locked(func() { p.continueAfter(p.last - first + 1) })
	}
}

// locked calls f with the locks of syncWatchers.
func (p *dvPass) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.revMu.RLock()
	defer p.revMu.RUnlock()

	began := time.Now()
	f()
	p.lagging = p.unsynced.size()
	p.worked += time.Since(began)
}

// begin selects the watchers, and opens a snapshot if any of them needs events.
func (p *dvPass) begin() {
	// Looking through a backlog again and again would hold up the writes.
	if p.hurried && p.unsynced.size() > maxWatchersPerSync {
		p.replays = p.onlyReplays
		return
	}

	if needs := p.choose(); len(needs) > 0 {
		p.scan = dvNewHistoryScan(p.lg, needs)
		p.database = p.b
		p.openSnapshot()
	}
}

// choose returns what the selected watchers need. It deals with those that need no events.
func (p *dvPass) choose() (needs []*dvNeed) {
	taken := 0
	for w := range p.unsynced.watchers {
		if distant := w.minRev <= p.currentRev-int64(watchBatchMaxRevs); distant != p.distant {
			continue
		}

		p.replays = p.replays || w.dv.replaying
		if p.onlyReplays && !w.dv.replaying {
			continue
		}

		// Hurrying would fill the memory for a slow client, and speed up one that repeats a refused watch in a loop.
		compacted := w.minRev < p.compactMainRev
		if p.hurried && (len(w.ch) > 0 || compacted || !w.dv.announced.Load() || w.dv.awaitsTick) {
			continue
		}

		if taken++; taken > maxWatchersPerSync {
			p.leftOut = true
			break
		}

		switch {
		case compacted:
			if w.send(WatchResponse{WatchID: w.id, CompactRevision: p.compactMainRev}) {
				w.compacted = true
				p.finish(w)
				slowWatcherGauge.Dec()
			}
		case w.minRev > p.currentRev: // Restore makes every watcher lag.
			p.markSynced(w)
		case p.hurried && w.minRev == w.startRev:
			needs = append(needs, &dvNeed{watcher: w, from: w.minRev, room: dvMaxFirstBytes})
		default:
			needs = append(needs, &dvNeed{watcher: w, from: w.minRev, room: math.MaxInt})
		}
	}
	return needs
}

func (p *dvPass) openSnapshot() {
	p.snapshot = p.b.ConcurrentReadTx()
	p.last = p.currentRev
}

// readSnapshot extends the scan to the end of the snapshot, closes that, and checks the events.
func (p *dvPass) readSnapshot() {
	// No lock may be taken while the snapshot is open, because a defragmentation waits for it with writes blocked.
	began := time.Now()
	events := p.scan.read(p.snapshot, p.last, p.stopc)
	p.snapshot.RUnlock()
	p.snapshot = nil
	p.worked += time.Since(began)

	// This lock keeps compactions and Restore from beginning, and lets writes pass.
	p.store.mu.RLock()
	defer p.store.mu.RUnlock()
	if p.b == p.database {
		p.checked.checkEvents(events, p.last)
	}
}

// continueAfter deals with the revisions that were written while a snapshot with the given number was read. It opens
// another snapshot as long as that halves their number. It reads the rest with writes blocked, or the watchers might
// never catch up.
func (p *dvPass) continueAfter(read int64) {
	if p.b != p.database {
		return
	}

	switch recent := p.currentRev - p.last; {
	case recent == 0 || p.scan.next <= p.last: // The latter means that the store is being closed.
	case p.scan.next < p.compactMainRev: // The next pass cancels the watchers.
	case recent > int64(watchBatchMaxRevs) && recent <= read/2:
		p.openSnapshot()
		return
	default:
		tx := p.b.ReadTx()
		tx.RLock()
		events := p.scan.read(tx, p.currentRev, nil)
		tx.RUnlock()
		p.checked.checkEvents(events, p.currentRev)
	}
	p.deliver()
}

// deliver sends the watchers of the scan their events.
func (p *dvPass) deliver() {
	victims := make(watcherBatch)
	for w, need := range p.scan.needs {
		// The watcher may have been canceled, or served by the other loop.
		if _, lags := p.unsynced.watchers[w]; !lags || w.minRev != need.from {
			continue
		}
		p.served = true
		w.dv.awaitsTick = p.postpones(need)
		if w.dv.awaitsTick {
			continue
		}
		w.minRev = max(need.from, p.scan.next)

		batch := &need.batch
		w.dv.replaying = batch.moreRev != 0
		if w.dv.replaying {
			w.minRev = batch.moreRev
			p.replays = true
		}

		if len(batch.evs) > 0 {
			if !w.send(WatchResponse{WatchID: w.id, Events: batch.evs, Revision: p.scan.next - 1}) {
				w.victim = true
				victims[w] = batch
				p.finish(w)
				continue
			}
			pendingEventsGauge.Add(float64(len(batch.evs)))
		}

		if w.minRev > p.currentRev {
			p.markSynced(w)
		}
	}
	p.addVictim(victims)
}

// postpones reports whether a batch must wait for the tick.
func (p *dvPass) postpones(need *dvNeed) bool {
	if need.room < 0 {
		return true
	}

	isFirst := need.from == need.watcher.startRev
	return isFirst && p.repeats.note(need.watcher, &need.batch) && p.hurried
}

func (p *dvPass) markSynced(w *watcher) {
	p.finish(w)
	p.synced.add(w)
	slowWatcherGauge.Dec()
}

// finish removes w from the unsynced watchers.
func (p *dvPass) finish(w *watcher) {
	p.unsynced.delete(w)
	p.served = true
	p.finished = true
}
