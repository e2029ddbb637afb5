package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/raftdv/dv/internal/etcd/fence"
)

// An oldData describes what a directory holds before a restore. What cannot be read is zero, because damage is a
// reason for restoring.
type oldData struct {
	// fence is set if an earlier restore has not finished, and resume if that has moved files already.
	fence  *fence.Fence
	resume bool
	// revision is at least the highest that the member has had.
	revision int64

	identity
	name    string
	written time.Time
	// unused is true if the data is that of a restore, and the member has never had a leader since.
	unused bool
}

// inspect describes the data in dir. It fails if the member runs, or if dir cannot be all of its data.
func inspect(dir Directory) (*oldData, error) {
	if exists(dir.Data, "snap", "db") {
		return nil, fmt.Errorf("%s is inside a data directory: pass its parent as --data-dir", dir.Data)
	}

	f, err := fence.Read(dir.database())
	hasDatabase := !errors.Is(err, fs.ErrNotExist)
	if err != nil && hasDatabase {
		return nil, explainAccess(err)
	}

	segments, err := dir.segments()
	if err != nil {
		return nil, err
	}
	var lastSegment string
	if len(segments) > 0 {
		lastSegment = filepath.Join(dir.wal(), segments[len(segments)-1])
	}
	if err := cmp.Or(checkDatabaseClosed(dir.database()), checkSegmentClosed(lastSegment)); err != nil {
		return nil, err
	}
	if f != nil {
		return inspectFenced(dir, f, lastSegment)
	}

	db, err := summarize(dir.database())
	isBlank := !hasDatabase || (err == nil && db.index == 0)
	if lastSegment == "" && !isBlank {
		// The member would start with the new database and its old log.
		return nil, fmt.Errorf("%s has a database, but there is no WAL in %s: pass the member's --wal-dir, if it has one; "+
			"if its WAL is lost, move %s away", dir.Data, dir.wal(), dir.member())
	}

	old := describe(cmp.Or(db, new(summary)), lastSegment)
	if info, err := os.Stat(dir.database()); err == nil {
		old.written = info.ModTime()
	}
	return old, nil
}

func describe(db *summary, lastSegment string) *oldData {
	old := new(oldData)
	var lastIndex uint64
	_ = catch(func() (err error) {
		old.identity, lastIndex, err = readLastSegment(lastSegment)
		return err
	})

	// Each entry that the database lacks can have added a revision.
	lacking := lastIndex - min(db.index, lastIndex)
	old.revision = db.revision + int64(lacking)
	old.unused = db.term == 1 && lacking == 0
	if m := db.member(old.member); m != nil {
		old.name = m.Name
	}
	return old
}

func inspectFenced(dir Directory, f *fence.Fence, lastSegment string) (*oldData, error) {
	x := exchange{dir: Directory{Data: dir.Data, WAL: f.WALDir}, fence: *f}
	switch {
	case !x.hasMovedFiles():
		// The member had no database, but may have a WAL.
		old := describe(new(summary), lastSegment)
		old.fence = f
		return old, nil
	case f.WALDir == dir.WAL:
		return &oldData{fence: f, resume: true, revision: f.Revision - 1}, nil
	case f.WALDir == "":
		return nil, errors.New("an interrupted restore had no --wal-dir: repeat it without that flag")
	}
	return nil, fmt.Errorf("an interrupted restore had --wal-dir=%s: repeat it with that flag", f.WALDir)
}

// checkDatabaseClosed returns an error if a member has the database at path open.
func checkDatabaseClosed(path string) error {
	lock, err := lockDatabase(path)
	if lock != nil {
		// A member that waited for this lock would go on with the old database, whatever has replaced that.
		lock.Close()
	}
	return err
}

// checkSegmentClosed returns an error if a member has a file of its WAL open. The path may be empty.
func checkSegmentClosed(path string) error {
	if path == "" {
		return nil
	}

	segment, err := fileutil.TryLockFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fileutil.ErrLocked) {
		return running(path)
	}
	if err != nil {
		return explainAccess(err)
	}
	return segment.Close()
}
