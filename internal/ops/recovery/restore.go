package recovery

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/raftdv/dv/internal/base/version"
	"github.com/raftdv/dv/internal/etcd/fence"
)

// pollInterval is how often the progress of etcdutl's code is measured.
const pollInterval = 100 * time.Millisecond

// RestoreOptions says what to restore, and for which member.
type RestoreOptions struct {
	Backup string
	Name   string
	Dir    Directory

	// Members are those of the new cluster. The default is the backup's started voters.
	Members types.URLsMap
	// Revision is that of the new cluster. If it is zero, Restore chooses one.
	Revision int64
	// Cluster, unless it is zero, is the ID that the new cluster has got on another host.
	Cluster types.ID

	// Progress may be nil.
	Progress Progress
}

// Restored describes the result of a restore.
type Restored struct {
	Cluster  types.ID
	Revision int64
	Members  types.URLsMap
	// Omitted describes the members of the backup that are not among Members.
	Omitted []string
	// Alarms names the alarms of etcd that the new cluster inherits from the backup.
	Alarms []string

	// Unchanged is true if the directory has had this very restore already. Owner and Kept are then empty.
	Unchanged bool
	// Fresh, unless it is zero, is a revision with which the caller could restore anew instead.
	Fresh int64
	// Owner names the user that has got the files.
	Owner string
	// Kept is where the old data is. It is zero if there was none.
	Kept Directory
}

// Restore replaces the data of a stopped member with that of a member of a new cluster, and keeps the old data. If it
// is interrupted, the member has its old data, has the new data, or does not start, and another call completes it.
func Restore(ctx context.Context, opts RestoreOptions) (*Restored, error) {
	r := &restore{RestoreOptions: opts}
	if err := r.Dir.makeAbsolute(); err != nil {
		return nil, err
	}

	var err error
	if r.backup, err = openSource(ctx, r.Backup); err != nil {
		return nil, err
	}
	defer r.backup.file.Close()

	if r.old, err = inspect(r.Dir); err != nil {
		return nil, err
	}
	result, err := r.plan()
	if err != nil || result.Unchanged {
		return result, err
	}

	x := &exchange{
		dir:   r.Dir,
		owner: ownerOf(r.Dir),
		fence: fence.Fence{Revision: r.Revision, WALDir: r.Dir.WAL},
	}
	if err := r.write(ctx, x); err != nil {
		if x.fenced {
			err = fmt.Errorf("%w\nThe member cannot start until a restore has succeeded.", err)
		}
		return nil, explainAccess(err)
	}

	result.Owner = x.owner.String()
	if x.hasKept() {
		result.Kept = x.kept()
	}
	return result, nil
}

// A restore is one call of Restore. Its method plan completes the options.
type restore struct {
	RestoreOptions
	backup *source
	old    *oldData
}

// plan chooses the members and the revision, and checks that the directory is this member's.
func (r *restore) plan() (result *Restored, err error) {
	result = &Restored{Alarms: alarmNames(r.backup.alarms)}
	if r.Members, result.Omitted, err = chooseMembers(r.Members, r.backup.members); err != nil {
		return nil, err
	}
	if err := r.checkName(); err != nil {
		return nil, err
	}

	switch {
	case r.Revision != 0:
	case r.old.unused && r.old.identity == r.identity(r.old.revision):
		// This repeats a call that has succeeded, whose revision other hosts may have used already.
		r.Revision = r.old.revision
		result.Fresh, _ = chooseRevision(r.Revision, r.clock())
	default:
		if r.Revision, err = chooseRevision(max(r.backup.revision, r.old.revision), r.clock()); err != nil {
			return nil, err
		}
	}

	id := r.identity(r.Revision)
	if r.Cluster != 0 && r.Cluster != id.cluster {
		return nil, fmt.Errorf("this member would belong to cluster %s, and could not join cluster %s: "+
			"use the same backup, --revision and --initial-cluster as on the first host", id.cluster, r.Cluster)
	}
	result.Cluster = id.cluster
	result.Revision = r.Revision
	result.Members = r.Members

	switch {
	case r.old.identity != id:
		return result, checkRevision(r.Revision, r.backup.revision, r.old.revision)
	case r.old.unused:
		result.Unchanged = true
		return result, nil
	}
	return nil, fmt.Errorf("%s has been restored by this command already, and has run in cluster %s since, whose votes and "+
		"writes it must not forget: to restore the whole cluster again, %s", r.Name, id.cluster, startOver)
}

// identity returns the IDs that the new cluster and this member get with the given revision.
func (r *restore) identity(revision int64) identity {
	cluster, err := membership.NewClusterFromURLsMap(silent, r.token(revision), r.Members)
	if err != nil {
		return identity{} // etcdutl's code reports it.
	}
	return identity{cluster: cluster.ID(), member: cluster.MemberByName(r.Name).ID}
}

func alarmNames(alarms []*pb.AlarmMember) (names []string) {
	for _, a := range alarms {
		names = append(names, a.GetAlarm().String())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (r *restore) checkName() error {
	if r.Members[r.Name] == nil {
		return fmt.Errorf("the new cluster has the members %s, but not %q: correct --name, or add this member once "+
			"the others run, or list other members with --initial-cluster", strings.Join(slices.Sorted(maps.Keys(r.Members)), ", "), r.Name)
	}
	if other := r.old.name; other != r.Name && r.Members[other] != nil {
		return fmt.Errorf("%s has the data of %s, not of %s: use the command for %[2]s; if you mean it, move %[4]s away",
			r.Dir.Data, other, r.Name, r.Dir.member())
	}
	return nil
}

func (r *restore) clock() clock {
	written := slices.MaxFunc([]time.Time{r.backup.info.ModTime(), r.old.written}, time.Time.Compare)
	return clock{now: time.Now(), written: written, built: version.Committed()}
}

// token returns what etcd hashes, with the peer URLs, into the IDs of the members and the cluster. Hosts may run
// different releases, so it must never change.
func (r *restore) token(revision int64) string {
	return fmt.Sprintf("restored %x %d %s", r.backup.checksum, revision, r.Members)
}

// write runs the exchange.
func (r *restore) write(ctx context.Context, x *exchange) error {
	x.fenced = r.old.fence != nil
	x.resumed = r.old.resume
	if x.resumed {
		x.fence = *r.old.fence
	}

	lock, err := r.lock(x.owner)
	if err != nil {
		return err
	}
	defer lock.Close()

	if err := x.begin(); err != nil {
		return err
	}
	defer x.removeStaging() //nolint:errcheck // The next restore removes what remains.

	// This takes long, so it follows the fence of an empty directory.
	if err := r.backup.verify(ctx, r.Progress); err != nil {
		return err
	}
	if err := r.stage(x.staging()); err != nil {
		return fmt.Errorf("write the new data: %w: beside the old data, %s needs room for the backup, and %s for 64 MB",
			err, r.Dir.Data, r.Dir.wal())
	}
	if err := cmp.Or(r.backup.checkUnchanged(), ctx.Err()); err != nil {
		return err
	}
	return x.finish()
}

// lock creates the data directory if need be, and keeps other commands out of it until the result is closed.
func (r *restore) lock(o owner) (*os.File, error) {
	if err := o.mkdirAll(r.Dir.Data); err != nil {
		return nil, err
	}
	lock, err := r.Dir.lock(syscall.LOCK_EX)
	if err != nil {
		return nil, err
	}

	// Another restore may have ended since the inspection.
	if current, _ := fence.Read(r.Dir.database()); !sameFence(current, r.old.fence) {
		lock.Close()
		return nil, r.Dir.busy()
	}
	return lock, nil
}

func sameFence(a, b *fence.Fence) bool { return a == b || (a != nil && b != nil && *a == *b) }

// stage writes the new member's files to dir with etcdutl's code.
func (r *restore) stage(dir Directory) error {
	cfg := snapshot.RestoreConfig{
		SnapshotPath:  r.Backup,
		SkipHashCheck: true,
		OutputDataDir: dir.Data,
		OutputWALDir:  dir.WAL,

		Name:                r.Name,
		PeerURLs:            r.Members[r.Name].StringSlice(),
		InitialCluster:      r.Members.String(),
		InitialClusterToken: r.token(r.Revision),

		RevisionBump:  uint64(r.Revision - r.backup.lastRecord),
		MarkCompacted: true,
	}
	done := make(chan error)
	go func() { done <- catch(func() error { return snapshot.NewV3(silent).Restore(cfg) }) }()

	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-ticker.C:
			if info, err := os.Stat(dir.database()); err == nil {
				r.Progress.report(min(info.Size(), r.backup.info.Size()), r.backup.info.Size(), "restored")
			}
		}
	}
}

func (d *Directory) makeAbsolute() (err error) {
	d.Data, err = filepath.Abs(d.Data)
	if err == nil && d.WAL != "" {
		d.WAL, err = filepath.Abs(d.WAL)
	}
	return err
}
