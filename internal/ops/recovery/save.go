package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"

	"github.com/raftdv/dv/internal/etcd/fence"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/raftdv/etcdhook"
	"github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// lastResort ends the errors for a directory that cannot be saved.
const lastResort = "save another survivor, or see docs/operators/recovery.md#if-no-survivor-can-be-saved"

// Saved describes a backup of a stopped member.
type Saved struct {
	Path     string
	Size     int64
	Revision int64
	// Name is that of the member, or its ID if the backup has no name for it.
	Name string
	// Term and Index are those of the last entry in the backup.
	Term, Index uint64
	// Doubt, unless it is empty, says why the backup is doubtful.
	Doubt string
}

// Save saves the data of a stopped member as a backup at path, which may name a directory. The backup has the writes
// that the member would keep in a forced cluster, and all members. Save changes nothing in dir. progress may be nil.
func Save(ctx context.Context, dir Directory, path string, progress Progress) (*Saved, error) {
	server := hooks.OfflineServer()
	if server == nil {
		return nil, etcdhook.ErrNotPatched
	}

	dirLock, err := dir.lock(syscall.LOCK_SH)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, cmp.Or(checkComplete(dir), err)
	}
	if err != nil {
		return nil, err
	}
	defer dirLock.Close()

	// A member that starts now waits for this lock before it touches its database or its WAL. A restore would not
	// notice that member, so the first lock keeps it out.
	lock, err := lockDatabase(dir.database())
	if err != nil {
		return nil, err
	}
	defer lock.Close()

	s, err := readSurvivor(server, dir)
	if err != nil {
		return nil, err
	}

	if isWithin(path, dir.member()) || isWithin(path, dir.wal()) {
		return nil, fmt.Errorf("%w: %s is among the member's own files: name a file elsewhere", backupfile.ErrInvalidPath, path)
	}
	file, err := backupfile.Create(path)
	if err != nil {
		return nil, err
	}
	defer file.Discard()

	saved, err := s.writeTo(ctx, file, progress)
	if err != nil {
		return nil, err
	}

	label := backupfile.Label{Cluster: s.log.cluster.String(), Time: time.Now()}
	if saved.Doubt != "" {
		label.Trust = backupfile.Doubtful
	}
	if err := checkReplaceable(file.Path(label), saved); err != nil {
		return nil, err
	}
	saved.Path, err = file.Publish(label)
	return saved, err
}

// A survivor is the state with which a member would start.
type survivor struct {
	server hooks.Offline
	dir    Directory
	log    *raftLog

	// database is the path of the database that the log continues. It is empty if the log begins with the first
	// entry, and the database is lost.
	database string
	summary  *summary
}

func readSurvivor(server hooks.Offline, dir Directory) (*survivor, error) {
	if err := checkComplete(dir); err != nil {
		return nil, err
	}

	s := &survivor{server: server, dir: dir}
	err := catch(func() (err error) {
		s.log, err = readLog(server, dir.wal())
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the WAL in %s: %w: %s", dir.wal(), err, lastResort)
	}

	if err := s.findDatabase(); err != nil {
		return nil, fmt.Errorf("%w: %s", err, lastResort)
	}
	return s, nil
}

// checkComplete returns an error unless dir has a WAL, and no restore is changing it.
func checkComplete(dir Directory) error {
	f, err := fence.Read(dir.database())
	hasDatabase := !errors.Is(err, fs.ErrNotExist)
	if err != nil && hasDatabase {
		return err
	}
	if f != nil {
		return fmt.Errorf("a restore into %s has not finished: repeat 'etcd-dv restore', which names the directory "+
			"with the old data", dir.Data)
	}

	segments, err := dir.segments()
	switch {
	case err != nil || len(segments) > 0:
		return err
	case hasDatabase:
		return fmt.Errorf("there is no WAL in %s, and the database alone may lack the last writes: "+
			"pass the member's --wal-dir; if its WAL is lost, %s", dir.wal(), lastResort)
	}
	return fmt.Errorf("%s has no member's data: pass the member's --data-dir, which contains the directory member", dir.Data)
}

// findDatabase chooses the database as a starting member does.
func (s *survivor) findDatabase() (err error) {
	s.summary = new(summary)
	if exists(s.dir.database()) {
		s.database = s.dir.database()
		if s.summary, err = summarize(s.database); err != nil {
			return err
		}
	}

	begin := s.log.snapshot.GetIndex()
	if s.summary.index >= begin {
		return nil
	}

	// The member has received a snapshot, and stopped before it installed that.
	if s.database, err = snap.New(silent, s.dir.snap()).DBFilePath(begin); err != nil {
		return fmt.Errorf("the log continues from index %d, but no database in %s has reached it", begin, s.dir.snap())
	}
	s.summary, err = summarize(s.database)
	return err
}

// writeTo copies the database to the empty file, applies the rest of the log there, and appends the checksum.
func (s *survivor) writeTo(ctx context.Context, file *backupfile.File, progress Progress) (*Saved, error) {
	if err := s.copyDatabase(ctx, file, progress); err != nil {
		return nil, err
	}

	lacking, term, index := s.log.kept(s.summary)
	err := catch(func() error { return s.server.Apply(silent, file.PartialPath(), s.log.member, lacking) })
	if err != nil {
		return nil, fmt.Errorf("apply the log to a copy of the database in %s: %w: "+
			"check that this directory is on a local disk with room; otherwise %s", file.Dir(), err, lastResort)
	}

	result, err := summarize(file.PartialPath())
	if err != nil {
		return nil, err
	}
	if self := s.log.member; result.member(self) == nil && !slices.Contains(result.removed, self.String()) {
		return nil, fmt.Errorf("the WAL in %s is that of member %s, which the database does not know: check --wal-dir, "+
			"which the old data of a restore may not need; if this member was still joining, save another", s.dir.wal(), self)
	}
	if err := appendChecksum(ctx, file.PartialPath(), result.size, progress); err != nil {
		return nil, err
	}

	saved := &Saved{
		Size:     result.size + checksumSize,
		Revision: result.revision,
		Name:     s.log.member.String(),
		Term:     term,
		Index:    index,
		Doubt:    s.doubt(result.alarms),
	}
	if m := result.member(s.log.member); m != nil && m.IsStarted() {
		saved.Name = m.Name
	}
	return saved, nil
}

func (s *survivor) copyDatabase(ctx context.Context, file *backupfile.File, progress Progress) error {
	if s.database == "" {
		return nil
	}
	if err := checkPages(s.database); err != nil {
		return fmt.Errorf("%w: %s", err, lastResort)
	}

	database, err := os.Open(s.database)
	if err != nil {
		return err
	}
	defer database.Close()

	info, err := database.Stat()
	if err != nil {
		return err
	}
	return progress.copy(ctx, file, database, info.Size(), "copied")
}

// doubt returns what is known against the member's data, or "".
func (s *survivor) doubt(alarms []*pb.AlarmMember) string {
	for _, a := range alarms {
		// etcd names member 0 if no majority agrees.
		accused := types.ID(a.GetMemberID())
		if a.GetAlarm() == pb.AlarmType_CORRUPT && (accused == s.log.member || accused == 0) {
			return "etcd has raised its alarm CORRUPT"
		}
	}
	return hooks.Doubt(s.dir.member())
}

// checkReplaceable returns an error if the file at path is a backup that may have more, such as another survivor's.
func checkReplaceable(path string, saved *Saved) error {
	other, err := summarize(path)
	if err != nil {
		return nil
	}

	reachesFurther := cmp.Or(cmp.Compare(other.term, saved.Term), cmp.Compare(other.index, saved.Index)) > 0
	if reachesFurther || other.revision > saved.Revision {
		return fmt.Errorf("%s exists, and may have more than this member (term %d, index %d, revision %d): name another file",
			path, other.term, other.index, other.revision)
	}
	return nil
}

// isWithin reports whether path is dir, or lies below it.
func isWithin(path, dir string) bool {
	target, err := os.Stat(dir)
	if err != nil {
		return false
	}

	path, _ = filepath.Abs(path)
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if info, err := os.Stat(path); err == nil && os.SameFile(info, target) {
			return true
		}
	}
	return false
}
