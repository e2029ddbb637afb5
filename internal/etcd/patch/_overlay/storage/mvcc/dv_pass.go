package mvcc

import (
	"time"

	"go.etcd.io/etcd/server/v3/storage/backend"
)

// A dvPass sends some lagging watchers their next batch of events, as syncWatchers does. Writes do not wait for its
// scan of the history, but only for that of the revisions that were added meanwhile.
type dvPass struct {
	*dvCatchUp
	// distant selects the watchers that lack more than one batch of revisions, instead of the others.
	distant bool
	// everyone includes the watchers that are served only at etcd's pace.
	everyone bool

	laggingBefore int           // the unsynced watchers, selected or not
	laggingAfter  int           // the same after the pass
	found         bool          // some were selected
	leftOut       bool          // more were selected than one pass takes
	served        bool          // some have advanced
	worked        time.Duration // the time of the pass, without its waits for the store's locks
}

func (p *dvPass) run() {
	var (
		scan     *dvHistoryScan
		database backend.Backend
		snapshot backend.ReadTx
		current  int64
	)
	p.locked(func() {
		if chosen := p.choose(); len(chosen) > 0 {
			scan = dvNewHistoryScan(p.lg, chosen)
			database = p.b
			snapshot = database.ConcurrentReadTx()
			current = p.currentRev
		}
	})
	if scan == nil {
		return
	}

	// No lock may be taken while the snapshot is open, because a defragmentation waits for it with writes blocked.
	began := time.Now()
	events := scan.read(snapshot, current, p.stopc)
	snapshot.RUnlock()
	p.worked += time.Since(began)

	// This lock keeps compactions and Restore from beginning, and lets writes pass.
	p.store.mu.RLock()
	if p.b == database {
		p.checked.checkEvents(events, current)
	}
	p.store.mu.RUnlock()

	p.locked(func() {
		if p.b == database {
			p.readRecent(scan)
			p.deliver(scan)
		}
	})
}

// locked calls f with the locks of syncWatchers.
func (p *dvPass) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.revMu.RLock()
	defer p.revMu.RUnlock()

	began := time.Now()
	f()
	p.laggingAfter = p.unsynced.size()
	p.worked += time.Since(began)
}

// choose returns the watchers whose events the pass must read. It deals with those that need no events.
func (p *dvPass) choose() (chosen []*watcher) {
	p.laggingBefore = p.unsynced.size()

	taken := 0
	for w := range p.unsynced.watchers {
		if distant := w.minRev <= p.currentRev-int64(watchBatchMaxRevs); distant != p.distant {
			continue
		}

		// Hurrying would fill the memory for a slow client, and speed up one that repeats a refused watch in a loop.
		compacted := w.minRev < p.compactMainRev
		if !p.everyone && (len(w.ch) > 0 || compacted) {
			continue
		}

		p.found = true
		if taken++; taken > maxWatchersPerSync {
			p.leftOut = true
			break
		}

		switch {
		case compacted:
			if w.send(WatchResponse{WatchID: w.id, CompactRevision: p.compactMainRev}) {
				w.compacted = true
				p.unsynced.delete(w)
				slowWatcherGauge.Dec()
				p.served = true
			}
		case w.minRev > p.currentRev: // Restore makes every watcher lag.
			p.markSynced(w)
			p.served = true
		default:
			chosen = append(chosen, w)
		}
	}
	return chosen
}

// readRecent extends the scan to the current revision, so that watchers can catch up while writes continue. It
// leaves more than one batch, and revisions that are compacted already, to the next pass.
func (p *dvPass) readRecent(scan *dvHistoryScan) {
	if scan.next > p.currentRev || scan.next <= p.currentRev-int64(watchBatchMaxRevs) || scan.next < p.compactMainRev {
		return
	}

	tx := p.b.ReadTx()
	tx.RLock()
	events := scan.read(tx, p.currentRev, nil)
	tx.RUnlock()
	p.checked.checkEvents(events, p.currentRev)
}

// deliver sends the watchers of the scan their events.
func (p *dvPass) deliver(scan *dvHistoryScan) {
	victims := make(watcherBatch)
	for w, from := range scan.from {
		// The watcher may have been canceled, or served by the other loop.
		if _, lags := p.unsynced.watchers[w]; !lags || w.minRev != from {
			continue
		}
		p.served = true
		w.minRev = max(from, scan.next)

		if batch := scan.batches[w]; batch != nil {
			if batch.moreRev != 0 {
				w.minRev = batch.moreRev
			}

			if !w.send(WatchResponse{WatchID: w.id, Events: batch.evs, Revision: scan.next - 1}) {
				w.victim = true
				victims[w] = batch
				p.unsynced.delete(w)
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

func (p *dvPass) markSynced(w *watcher) {
	p.unsynced.delete(w)
	p.synced.add(w)
	slowWatcherGauge.Dec()
}
