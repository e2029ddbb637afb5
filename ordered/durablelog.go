package ordered

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const (
	// maxWriteBytes bounds the entries of one write to the log, unless it has only one.
	maxWriteBytes = 4 << 20
	// maxUnsyncedBytes bounds what a member that is catching up moves from its backlog to its log ahead
	// of the disk.
	maxUnsyncedBytes = 4 * maxWriteBytes
	// commitWriteDelay is how long the stored position of the last commit waits for a write of further entries.
	// A member notices the loss of committed entries only up to that position.
	commitWriteDelay = 250 * time.Millisecond
	// maxHistoryFactor bounds the entries that wait for a snapshot, as a multiple of MaxHistory.
	maxHistoryFactor = 4
)

// A durableLog stands between the backlog and the application of a durable group. It has the history
// written to disk, passes entries on when they are committed, and has snapshots taken.
//
// Invariant: history.base <= snapshot <= released <= committed <= history.last. The entries up to
// committed never change.
type durableLog struct {
	history *history
	files   *spoolFiles
	out     *serviceOutput
	limit   int64 // see Config.MaxHistory

	lineage   lineage       // of the whole history
	stored    logHeader     // of the latest completed write
	busyAt    time.Duration // when a write was last in progress
	discarded bool          // whether uncommitted entries have been replaced, and that has not been reported

	intact       bool // see logHeader.intact
	wasIntact    bool // whether the latest write has said so
	snapshot     snapshot
	snapshotting bool // whether the application is taking the next snapshot
	wasOverfull  bool // the latest result of isOverfull

	// matched is the last entry that is known to belong to the history of the current view. Later
	// entries remain from an earlier view, and may be replaced.
	matched   version
	committed position
	released  position // the application has been sent everything up to here

	written  position  // the entries up to here are on disk or in writing
	synced   position  // the entries up to here are on disk
	writing  *logWrite // the write in progress, or nil
	writes   uint64    // number of completed writes
	changed  bool      // whether a write is needed even without new entries
	obsolete []string  // see logWrite.obsolete

	restore bool             // whether the application has yet to be sent the snapshot
	waiting []waitingEvent   // in the order of their positions
	member  bool             // what the application was last told about its membership
	passed  fabric.Timestamp // all messages up to this timestamp have been released
}

// A waitingEvent is a notice or a query, which is released after the entry at a position.
type waitingEvent struct {
	after position
	event event
}

// load initializes the log from disk. The application then receives the committed part of it.
func (l *durableLog) load(stored *storedLog) {
	h := &stored.header
	l.stored = *h
	l.lineage = stored.lineage
	l.history.reset(h.base, h.baseIndex)
	for i := range stored.entries {
		l.extend(&stored.entries[i])
	}
	l.files.adopt(stored.files())

	l.intact = h.intact
	l.wasIntact = h.intact
	l.snapshot = h.snapshot
	l.restore = h.snapshot.file.name != ""
	l.released = h.snapshot.version.at
	l.committed = h.committed
	l.matched = l.committedVersion()
	l.written = h.last
	l.synced = h.last
}

func (l *durableLog) committedVersion() version { return l.history.at(l.committed).version }

// found records that the member belongs to the first view, so that it has the whole history.
func (l *durableLog) found() {
	l.member = true
	l.intact = true
}

// setIntact records that the log has every committed entry for which the group counts on it.
func (l *durableLog) setIntact() {
	if !l.intact {
		l.intact = true
		l.changed = true
	}
}

// extend adds an entry to the end of the history.
func (l *durableLog) extend(e *event) {
	if e.View != nil {
		id := e.View.View.ID()
		l.lineage = l.lineage.plus(viewStart{number: id.Number, hash: id.Hash, after: l.history.last().version.at})
	}
	l.history.append(e)
}

// accept takes an event from the backlog.
func (l *durableLog) accept(e *event) error {
	if e.isEntry() {
		return l.append(e)
	}

	// The notice that the member has the state follows the donor's whole history.
	if e.Notice {
		l.setIntact()
	}
	l.waiting = append(l.waiting, waitingEvent{after: l.matched.at, event: *e})
	return nil
}

// append adds the entry that follows matched, unless the log has it.
//
// The log is truncated only at a conflict, as in Raft. Other entries after committed may be committed
// without this member knowing it, and a crash before they were written again would lose them.
func (l *durableLog) append(e *event) error {
	previous := l.matched
	l.matched = previous.next(e)
	if previous == l.history.last().version {
		l.extend(e)
		return nil
	}

	isTrimmed := l.matched.at.before(l.history.base.version.at)
	if isTrimmed || l.history.has(l.matched) {
		l.files.release(e.file().name)
		return nil
	}
	if previous.at.before(l.committed) || !l.history.has(previous) {
		return diverged("the group has other entries in view %d than this member has committed", previous.at.view)
	}

	l.obsolete = append(l.obsolete, l.history.truncate(previous.at)...)
	l.lineage = l.lineage.upTo(previous.at)
	l.discarded = true
	l.rewind(previous.at)
	l.extend(e)
	return nil
}

// rewind records that the disk's entries after p no longer belong to the history.
func (l *durableLog) rewind(p position) {
	l.written = earliest(l.written, p)
	l.synced = earliest(l.synced, p)
}

// needsSnapshot reports whether the log cannot continue from v by itself.
func (l *durableLog) needsSnapshot(v version) bool {
	return l.committed.before(v.at) && !l.history.has(v)
}

// begin prepares for the entries of an archive, which must have a snapshot if the log needs one.
func (l *durableLog) begin(index *archiveIndex) error {
	start := index.start
	l.matched = start
	if !l.needsSnapshot(start) {
		return nil // The log may go beyond the snapshot, and must then not be replaced by it.
	}

	if err := index.lineage.checkIncludes(l.lineage, l.committed); err != nil {
		return err
	}
	l.discarded = index.lineage.checkIncludes(l.lineage, l.history.last().version.at) != nil
	l.lineage = index.lineage

	l.obsolete = append(l.obsolete, l.history.reset(start, index.startIndex)...)
	l.files.share(index.snapshot.name)
	l.setSnapshot(snapshot{version: start, file: index.snapshot})
	l.rewind(l.committed)

	// A snapshot contains only committed entries.
	l.committed = start.at
	l.released = start.at
	l.restore = true
	return nil
}

func (l *durableLog) setSnapshot(s snapshot) {
	if old := l.snapshot.file.name; old != "" {
		l.obsolete = append(l.obsolete, old)
	}
	l.snapshot = s
	l.changed = true
}

// leave records that the member is no longer part of the view. Its uncommitted entries may never be
// committed, so the events that follow them are dropped.
func (l *durableLog) leave() {
	l.matched = l.committedVersion()
	l.waiting = slices.DeleteFunc(l.waiting, func(w waitingEvent) bool { return l.committed.before(w.after) })
}

// notify queues the notice that the member is outside the view.
func (l *durableLog) notify(notice *event) {
	l.waiting = append(l.waiting, waitingEvent{after: l.committed, event: *notice})
}

// stable returns the position up to which the history of the current view is on the local disk.
func (l *durableLog) stable() position { return earliest(l.synced, l.matched.at) }

// commit records that the history of the current view is committed up to p.
func (l *durableLog) commit(p position) {
	l.committed = latest(l.committed, earliest(p, l.stable()))
}

// trim drops the oldest entries that the snapshot includes, until the history has at most limit bytes.
func (l *durableLog) trim(limit int64) {
	l.obsolete = append(l.obsolete, l.history.trim(limit, l.snapshot.version.at)...)
}

// write starts the next write, if one is needed and none is in progress. Entries that arrive during
// a write thus share the next sync.
func (l *durableLog) write(now time.Duration, group uint64) {
	if l.writing != nil {
		l.busyAt = now
		return
	}
	if l.stored.committed != l.committed && now-l.busyAt >= commitWriteDelay {
		l.changed = true
	}

	// If a snapshot has replaced the log, the entries continue after it.
	after := latest(l.written, l.history.base.version.at)
	entries := l.history.after(after)
	if len(entries) == 0 && len(l.obsolete) == 0 && !l.changed {
		return
	}

	n := 0
	start := l.history.at(after).sum
	for n < len(entries) && (n == 0 || entries[n].sum.minus(start).memory <= maxWriteBytes) {
		n++
	}
	l.written = after
	if n > 0 {
		l.written = entries[n-1].version.at
	}

	// The stored log becomes intact only with the last entry of the donor's history.
	complete := n == len(entries)
	l.wasIntact = l.wasIntact || (l.intact && complete)

	l.writing = &logWrite{
		header: logHeader{
			group:     group,
			intact:    l.wasIntact,
			base:      l.history.base.version,
			baseIndex: l.history.base.event.Index,
			snapshot:  l.snapshot,
			committed: l.committed,
			last:      l.written,
		},
		after:    after,
		entries:  slices.Clone(entries[:n]),
		obsolete: l.obsolete,
	}
	if base := l.history.base.version.at; base.view != l.stored.base.at.view {
		l.writing.lineage = l.lineage.upTo(base)
	}

	l.busyAt = now
	l.obsolete = nil
	l.changed = false
	l.out.logWrite = l.writing
}

// writeDone records that the write in progress has been synced.
func (l *durableLog) writeDone() {
	// rewind has lowered written if the history has changed since the write began.
	l.synced = l.written
	l.stored = l.writing.header
	l.files.release(l.writing.obsolete...)
	l.writing = nil
	l.writes++
}

// canRelease reports whether an event is ready for the application.
func (l *durableLog) canRelease() bool {
	return l.restore || l.released.before(l.committed) || l.waitingIsDue()
}

func (l *durableLog) waitingIsDue() bool {
	return len(l.waiting) > 0 && !l.released.before(l.waiting[0].after)
}

// next returns the next event for the application. canRelease must be true.
func (l *durableLog) next() event {
	switch {
	case l.restore:
		l.restore = false
		l.files.share(l.snapshot.file.name)
		return restoreEvent(l.snapshot)
	case l.waitingIsDue():
		e := l.waiting[0].event
		l.waiting[0] = waitingEvent{}
		l.waiting = l.waiting[1:]
		if e.Notice {
			l.member = e.View.Member
		}
		return e
	}

	next := l.history.after(l.released)[0]
	l.released = next.version.at
	e := next.event
	l.files.share(e.file().name)

	if e.View != nil {
		// The member may have been excluded since the view was installed.
		v := e.View.View
		e.View = &viewchange.Installed{View: v, Member: l.member, Stayed: l.member && v.Number > 1}
	} else {
		l.passed = endpoint.TimestampBefore(e.Timestamp) // The next message may have the same timestamp.
	}
	return e
}

// isDrained reports whether the application has been sent all that the log holds.
func (l *durableLog) isDrained() bool {
	return !l.restore && len(l.waiting) == 0 && l.released == l.history.last().version.at
}

// unsnapshotted returns the size of the released entries that the snapshot lacks.
func (l *durableLog) unsnapshotted() footprint {
	return l.history.between(l.snapshot.version.at, l.released)
}

// snapshotDue returns a request for a snapshot after the released entries, or nil if none is due.
func (l *durableLog) snapshotDue() *callback {
	if l.snapshotting || l.unsnapshotted().total < l.limit {
		return nil
	}

	l.snapshotting = true
	return &callback{kind: callSnapshotForLog, snapshot: snapshot{version: l.history.at(l.released).version}}
}

// snapshotTaken takes ownership of a snapshot that has been synced.
func (l *durableLog) snapshotTaken(s snapshot) {
	l.snapshotting = false
	if s.version.at.before(l.snapshot.version.at) {
		l.files.release(s.file.name) // A donor has sent a newer one.
		return
	}
	l.setSnapshot(s)
}

// isOverfull reports whether the log has outgrown its memory because a snapshot takes too long.
func (l *durableLog) isOverfull() bool {
	waiting := l.history.between(l.snapshot.version.at, l.committed)
	return l.snapshotting && waiting.memory > maxHistoryFactor*l.limit
}

// hasRoom reports whether the log should take more entries from the backlog.
func (l *durableLog) hasRoom() bool {
	unsynced := l.history.between(l.synced, l.history.last().version.at)
	return unsynced.memory < maxUnsyncedBytes && !l.canRelease() && !l.isOverfull()
}
