package ordered

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A donor prepares the archives that the local member sends to joiners.
type donor struct {
	*local
	replica  *replica
	backlog  *backlog
	uploader *uploader

	snapshots uint64 // see State.Snapshots
}

// donate starts to send the state to joiners that have just been assigned to the local member. Joiners
// that need the same archive share it.
func (d *donor) donate(joiners []fabric.MemberID, at position, announcements map[fabric.MemberID]announcement) {
	// base returns the version from which a joiner can catch up, or zero if it needs a snapshot.
	base := func(id fabric.MemberID) version {
		v := announcements[id].base
		if !d.replica.history.has(v) {
			return version{}
		}
		return v
	}

	for len(joiners) > 0 {
		from := base(joiners[0])
		differs := func(id fabric.MemberID) bool { return base(id) != from }
		receivers := slices.DeleteFunc(slices.Clone(joiners), differs)
		joiners = slices.DeleteFunc(joiners, func(id fabric.MemberID) bool { return slices.Contains(receivers, id) })

		id := d.uploader.add(&upload{at: at, joiners: receivers})
		request := &archiveRequest{upload: id, from: from}
		if d.backlog.active() {
			d.backlog.addRequest(request)
		} else {
			d.prepareArchive(request)
		}
	}
}

// prepareArchive asks for the archive of an upload, which ends at the last entry of the history.
func (d *donor) prepareArchive(r *archiveRequest) {
	if d.uploader.find(r.upload) == nil {
		return // The upload ended while the backlog delayed it.
	}

	// The zero version proves nothing about the state with which a process has started.
	a := &archive{upload: r.upload, start: r.from}
	if r.from.isZero() || !d.replica.history.has(r.from) {
		d.snapshots++
		if d.replica.log == nil {
			a.start = d.replica.history.last().version
			a.startIndex = d.replica.history.last().event.Index
			d.replica.emit(&event{callback: &callback{kind: callSnapshotForDonor, archive: a}})
			return
		}

		// A new snapshot would have to wait for a commit, which may need these joiners.
		a.start = d.replica.log.snapshot.version
		a.snapshot = d.replica.log.snapshot.file
		a.lineage = d.replica.log.lineage.upTo(a.start.at)
	}

	a.startIndex = d.replica.history.at(a.start.at).event.Index
	a.entries = slices.Clone(d.replica.history.after(a.start.at))
	d.files.share(a.files()...)
	d.out.archives = append(d.out.archives, a)
}

var errArchiveUnneeded = errors.New("ordered: the snapshot is no longer needed")

// archiveProgress records that an archive is being written. It returns an error if that should stop.
func (d *donor) archiveProgress(now endpoint.Instant, a *archive) error {
	t := d.uploader.find(a.upload)
	if t == nil || t.err != nil {
		return errArchiveUnneeded
	}
	t.progressAt = now.Mono
	return nil
}

// archiveWritten takes ownership of the file of an archive, or records why there is none.
func (d *donor) archiveWritten(now endpoint.Instant, a *archive, file spoolFile, indexSize int64, err error) {
	d.files.release(a.files()...)

	unneeded := d.archiveProgress(now, a)
	switch {
	case errors.Is(err, ErrDamaged):
		d.fail(err)
	case unneeded != nil:
		d.files.release(file.name)
	case err != nil:
		d.uploader.abort(a.upload, fmt.Errorf("write snapshot: %w", err))
	default:
		t := d.uploader.find(a.upload)
		t.file = file
		t.indexSize = indexSize
	}
}
