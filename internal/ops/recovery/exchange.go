package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/etcd/fence"
)

const (
	// stagingName names the directories for the new files, in the member directory and in the WAL's. etcd ignores
	// names with this ending.
	stagingName = "restore.tmp"
	// keptPrefix, followed by a revision, names the directory with the old data, in the member directory.
	keptPrefix = "before-restore-"
	// partSuffix follows that name until the old data is complete.
	partSuffix = ".part"
)

// An exchange replaces a member's files with new ones, in these steps:
//
//  1. The caller writes the new files to the staging directories.
//  2. A fence takes the place of the database, so that the member cannot start. If there is no database, this comes
//     first, because the member would found an empty cluster.
//  3. The other old files move to the directory that keeps them, and the fence records that.
//  4. The new files move into place, and the new database replaces the fence.
//
// Each step is durable before the next begins. After an interruption, another exchange repeats step 1, and continues
// with step 3, or removes what step 4 has left. No directory of the member moves, because the data directory, the
// member directory and that of the WAL may be mount points.
type exchange struct {
	dir   Directory
	owner owner

	fence   fence.Fence
	fenced  bool // the fence is in place
	resumed bool // the fence is that of an interrupted exchange, which has moved files
}

// staging returns where the new files are to be written.
func (x *exchange) staging() Directory {
	return Directory{
		Data: filepath.Join(x.dir.member(), stagingName),
		WAL:  filepath.Join(x.dir.wal(), stagingName, "wal"),
	}
}

func (x *exchange) keptName() string { return keptPrefix + strconv.FormatInt(x.fence.Revision, 10) }

// kept returns the data directory with the old data. Its WAL is separate if it cannot move to that file system.
func (x *exchange) kept() Directory {
	kept := Directory{Data: filepath.Join(x.dir.member(), x.keptName())}
	if exists(x.dir.wal(), x.keptName()) {
		kept.WAL = filepath.Join(x.dir.wal(), x.keptName())
	}
	return kept
}

// part returns the data directory that collects the old data.
func (x *exchange) part() Directory { return Directory{Data: x.kept().Data + partSuffix} }

func (x *exchange) hasKept() bool { return exists(x.kept().Data) || x.kept().WAL != "" }

// hasMovedFiles reports whether more has happened than the fencing of a directory without a database.
func (x *exchange) hasMovedFiles() bool {
	return x.fence.Cleared || x.hasKept() || exists(x.part().Data)
}

// begin prepares the directories for step 1. The caller must call removeStaging afterwards.
func (x *exchange) begin() error {
	if !x.resumed && x.hasKept() {
		return fmt.Errorf("%s is left from an earlier restore: move it away, also from any --wal-dir", x.kept().Data)
	}

	err := x.owner.mkdirAll(x.dir.snap())
	switch {
	case err != nil:
	case x.fenced:
		err = x.writeFence(os.Rename) // It may have been set with other options.
	case !exists(x.dir.database()):
		err = x.writeFence(os.Link) // Unlike a rename, this fails if a starting member has just created its database.
	}
	if err != nil {
		return err
	}

	if err := x.owner.mkdirAll(x.dir.wal()); err != nil {
		return err
	}
	return x.removeStaging()
}

func (x *exchange) removeStaging() error {
	return errors.Join(os.RemoveAll(x.staging().Data), os.RemoveAll(filepath.Dir(x.staging().WAL)))
}

// finish takes steps 2 to 4.
func (x *exchange) finish() error {
	staging := x.staging()
	if err := errors.Join(x.owner.takeAll(staging.snap()), x.owner.takeAll(staging.wal())); err != nil {
		return err
	}

	if !x.fenced {
		if err := x.fenceDatabase(); err != nil {
			return err
		}
	}

	clear := x.keepOld
	if x.fence.Cleared {
		clear = x.removeNew
	}
	if err := clear(); err != nil {
		return err
	}

	if err := x.move(staging.wal(), x.dir.wal(), isSegment); err != nil {
		return err
	}
	if err := x.move(staging.snap(), x.dir.snap(), isSnapshot); err != nil {
		return err
	}
	return x.release(staging.database())
}

// writeFence writes the fence to a temporary file, and gives that the name of the database with publish.
func (x *exchange) writeFence(publish func(from, to string) error) error {
	// etcd removes files with this prefix. One that is left may be a link to the fence, so it must not be written.
	temporary := filepath.Join(x.dir.snap(), "tmp-fence")
	if err := os.RemoveAll(temporary); err != nil {
		return err
	}
	defer os.Remove(temporary)

	if err := os.WriteFile(temporary, x.fence.Encode(), 0o600); err != nil {
		return err
	}
	if err := x.owner.take(temporary); err != nil {
		return err
	}
	if err := publish(temporary, x.dir.database()); err != nil {
		return err
	}

	x.fenced = true
	return durable.SyncDir(x.dir.snap())
}

// release replaces the fence with a database.
func (x *exchange) release(database string) error {
	if err := os.Rename(database, x.dir.database()); err != nil {
		return err
	}

	x.fenced = false
	return durable.SyncDir(x.dir.snap())
}

// fenceDatabase gives the old database a second name, and replaces its first with the fence.
func (x *exchange) fenceDatabase() error {
	if err := checkDatabaseClosed(x.dir.database()); err != nil {
		return err
	}
	if err := x.removeUnusedParts(); err != nil {
		return err
	}

	part := x.part()
	if err := x.owner.mkdirAll(part.snap()); err != nil {
		return err
	}
	if err := os.Link(x.dir.database(), part.database()); err != nil {
		obstacle := x.dir.member()
		if errors.Is(err, fs.ErrExist) {
			obstacle = part.Data
		}
		return fmt.Errorf("cannot keep the old database: %w: move %s away", err, obstacle)
	}
	if err := durable.SyncDir(part.snap()); err != nil {
		return err
	}
	if err := x.writeFence(os.Rename); err != nil {
		return err
	}

	// No member can open the old database from now on, but a supervisor may just have started one.
	if err := checkDatabaseClosed(part.database()); err != nil {
		return errors.Join(err, x.release(part.database()))
	}
	return nil
}

// removeUnusedParts removes what earlier calls of fenceDatabase have left without setting the fence.
func (x *exchange) removeUnusedParts() error {
	current, err := os.Stat(x.dir.database())
	if err != nil {
		return err
	}
	names, err := list(x.dir.member(), func(name string) bool {
		return strings.HasPrefix(name, keptPrefix) && strings.Contains(name, partSuffix)
	})

	for _, name := range names {
		part := Directory{Data: filepath.Join(x.dir.member(), name)}
		if kept, err := os.Stat(part.database()); err == nil && os.SameFile(kept, current) {
			_ = os.Remove(part.database())
		}

		removeEmpty(part.Data) // Any other file may be the only copy of some data.
	}
	return err
}

// removeEmpty removes the directories in the tree at dir that contain no file.
func removeEmpty(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			removeEmpty(filepath.Join(dir, e.Name()))
		}
	}
	_ = syscall.Rmdir(dir)
}

// keepOld takes step 3.
func (x *exchange) keepOld() error {
	// An interruption can have kept fenceDatabase from noticing a member.
	part := x.part()
	if err := checkDatabaseClosed(part.database()); err != nil {
		return err
	}

	if !exists(x.kept().Data) {
		if err := x.moveOld(part); err != nil {
			return err
		}
	}

	if exists(part.Data) {
		if err := os.Rename(part.Data, x.kept().Data); err != nil {
			return err
		}
	}
	if err := durable.SyncDir(x.dir.member()); err != nil {
		return err
	}

	x.fence.Cleared = true
	return x.writeFence(os.Rename)
}

func (x *exchange) moveOld(to Directory) error {
	err := x.move(x.dir.wal(), to.wal(), isSegment)
	if errors.Is(err, syscall.EXDEV) {
		_ = os.Remove(to.wal()) // It is empty.
		err = x.move(x.dir.wal(), filepath.Join(x.dir.wal(), x.keptName()), isSegment)
	}
	if err != nil {
		return err
	}

	if err := x.move(x.dir.snap(), to.snap(), isSnapshot); err != nil {
		return err
	}
	return x.move(x.dir.member(), to.member(), isOurs)
}

// removeNew removes what an interrupted step 4 has moved into place.
func (x *exchange) removeNew() error {
	for dir, match := range map[string]func(string) bool{x.dir.wal(): isSegment, x.dir.snap(): isSnapshot} {
		names, err := list(dir, match)
		for _, name := range names {
			err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// move durably moves the matching files to another directory, which it creates if there are any.
func (x *exchange) move(from, to string, match func(name string) bool) error {
	names, err := list(from, match)
	if err != nil {
		return err
	}

	for _, name := range names {
		if err := x.owner.mkdirAll(to); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}

	// An interrupted call may have moved the files without syncing.
	if !exists(to) {
		return nil
	}
	return errors.Join(durable.SyncDir(to), durable.SyncDir(from))
}

func isSegment(name string) bool  { return strings.HasSuffix(name, ".wal") }
func isSnapshot(name string) bool { return strings.Contains(name, ".snap") }
func isOurs(name string) bool     { return strings.HasPrefix(name, "dv-") }
