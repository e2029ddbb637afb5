package ordered

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Kinds of callback.
const (
	callRestore          = iota // restore snapshot.file, and then release the file
	callSnapshotForDonor        // take a snapshot, and write archive with it
	callSnapshotForLog          // take a snapshot of snapshot.version, and pass it to logSnapshotWritten
)

// A callback is a call of the application's Snapshot or Restore function. It is queued like an
// event, so that it happens at the right point between events. The caller of the service must call
// callbackDone when the function has returned.
type callback struct {
	kind     int
	snapshot snapshot
	archive  *archive
}

// delaysEvents reports whether the events that follow the callback wait in the backlog. Those of a
// durable group wait in the log instead while it takes a snapshot, so that commits continue.
func (c *callback) delaysEvents() bool { return c.kind != callSnapshotForLog }

func restoreEvent(s snapshot) Event {
	return Event{callback: &callback{kind: callRestore, snapshot: s}}
}

// callbackDone records that the application has returned from a callback.
func (s *service) callbackDone(c *callback) {
	if c.delaysEvents() {
		s.backlog.callbacks--
	}
}

// donate starts to send the state to joiners that have just been assigned to the local member. Joiners
// that need the same archive share it.
func (s *service) donate(joiners []fabric.MemberID) {
	// base returns the version from which a joiner can catch up, or zero if it needs a snapshot.
	base := func(id fabric.MemberID) version {
		v := s.state.announcements[id].base
		if !s.history.has(v) {
			return version{}
		}
		return v
	}

	for len(joiners) > 0 {
		from := base(joiners[0])
		differs := func(id fabric.MemberID) bool { return base(id) != from }
		receivers := slices.DeleteFunc(slices.Clone(joiners), differs)
		joiners = slices.DeleteFunc(joiners, func(id fabric.MemberID) bool { return slices.Contains(receivers, id) })

		id := s.addUpload(&upload{at: s.state.position, joiners: receivers})
		s.backlog.do(func() { s.prepareArchive(id, from) })
	}
}

// prepareArchive asks for the archive of an upload, which ends at the last entry of the history.
func (s *service) prepareArchive(upload uint64, from version) {
	if s.upload(upload) == nil {
		return // The upload ended while the backlog delayed it.
	}

	// The zero version proves nothing about the state with which a process has started.
	a := &archive{upload: upload, start: from}
	if from.isZero() || !s.history.has(from) {
		s.state.snapshots++
		if s.log == nil {
			a.start = s.history.last().version
			s.emit(&Event{callback: &callback{kind: callSnapshotForDonor, archive: a}})
			return
		}

		// A new snapshot would have to wait for a commit, which may need these joiners.
		a.start = s.log.snapshot.version
		a.snapshot = s.log.snapshot.file
	}

	a.entries = slices.Clone(s.history.after(a.start.at))
	s.files.share(a.files()...)
	s.out.archives = append(s.out.archives, a)
}

var errArchiveUnneeded = errors.New("ordered: the snapshot is no longer needed")

// archiveProgress records that an archive is being written. It returns an error if that should stop.
func (s *service) archiveProgress(now endpoint.Instant, a *archive) error {
	s.now = now
	t := s.upload(a.upload)
	if t == nil || t.err != nil {
		return errArchiveUnneeded
	}
	t.progressAt = now.Mono
	return nil
}

// archiveWritten takes ownership of the file of an archive, or records why there is none.
func (s *service) archiveWritten(now endpoint.Instant, a *archive, file spoolFile, indexSize int64, err error) {
	s.files.release(a.files()...)

	unneeded := s.archiveProgress(now, a)
	switch {
	case errors.Is(err, ErrDamaged):
		s.fail(err)
	case unneeded != nil:
		s.files.release(file.name)
	case err != nil:
		s.abort(a.upload, fmt.Errorf("write snapshot: %w", err))
	default:
		t := s.upload(a.upload)
		t.file = file
		t.indexSize = indexSize
	}
}
