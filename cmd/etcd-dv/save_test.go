//go:build patched

package main

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/wal"

	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/cli"
)

const database = "m0/member/snap/db"

// request makes a random request of any kind that the log can hold. Many fail, which is applied too.
func (m *lone) request(r *rand.Rand) {
	ctx := m.t.Context()
	key := fmt.Sprint("key", r.IntN(5))
	name := fmt.Sprint("name", r.IntN(3))
	lease := int64(1 + r.IntN(3))

	switch r.IntN(14) {
	case 0, 1:
		m.Put(ctx, key, fmt.Sprint(r.Int()))
	case 2:
		m.Put(ctx, key, "leased", clientv3.WithLease(clientv3.LeaseID(lease)))
	case 3:
		m.Delete(ctx, key)
	case 4:
		exists := clientv3.Compare(clientv3.Version(key), ">", 0)
		m.Txn(ctx).If(exists).Then(clientv3.OpDelete(key)).Else(clientv3.OpPut(key, "created")).Commit()
	case 5:
		m.etcd.Server.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: 3600})
	case 6:
		m.Revoke(ctx, clientv3.LeaseID(lease))
	case 7:
		m.UserAdd(ctx, name, "secret")
	case 8:
		m.RoleAdd(ctx, name)
	case 9:
		m.UserGrantRole(ctx, name, name)
	case 10:
		m.RoleDelete(ctx, name)
	case 11:
		m.MemberAddAsLearner(ctx, []string{"unix://" + name + ":1"})
	case 12:
		for _, peer := range m.etcd.Server.Cluster().Members() {
			if peer.IsLearner && r.IntN(2) == 0 {
				m.MemberRemove(ctx, uint64(peer.ID))
			}
		}
	case 13:
		action := []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE}[min(r.IntN(4), 1)]
		m.etcd.Server.Alarm(ctx, &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE})
	}
}

// A member's database is replaced by an earlier one, as if a crash had lost its last commits.
func TestSaveAppliesTheLogAsTheMemberDid(t *testing.T) {
	for seed := range uint64(sweep.Size(3, 50)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			m := newLone(t)
			for _, copy := range []string{"earlier.db", "latest.db"} {
				m.start()
				for range 100 {
					m.request(r)
				}
				m.stop()
				copyFile(t, database, copy)
			}

			want := dump(t, "latest.db")
			if maps.Equal(dump(t, "earlier.db"), want) {
				t.Fatal("the requests have changed nothing")
			}

			// Without a database, the log rebuilds everything.
			for _, source := range []string{"latest.db", "earlier.db", ""} {
				must(t, os.Remove(database))
				if source != "" {
					copyFile(t, source, database)
				}

				before := fingerprint(t, "m0")
				succeed(t, "save --data-dir=m0 backup.db")
				if fingerprint(t, "m0") != before {
					t.Error("the data directory has changed")
				}

				if diff := cmp.Diff(want, dump(t, "backup.db")); diff != "" {
					t.Errorf("from the database %q, the backup differs (-want +got):\n%s", source, diff)
				}
			}
		})
	}
}

func TestSaveKeepsKeyThatWasRecreatedAtCompactedRevision(t *testing.T) {
	m := stoppedLone(t)
	m.start()
	m.put("z")
	m.stop()
	copyFile(t, database, "earlier.db")

	m.start()
	response, err := m.Txn(t.Context()).Then(clientv3.OpDelete("y", clientv3.WithFromKey()), clientv3.OpPut("z", "new")).Commit()
	must(t, err)
	must(t, errorOf(m.Compact(t.Context(), response.Header.Revision, clientv3.WithCompactPhysical())))
	m.stop()
	copyFile(t, "earlier.db", database)

	succeed(t, "save --data-dir=m0 backup.db")
	succeed(t, "restore --name=m0 --data-dir=m0 backup.db")
	m.start()
	if got := m.keys(); got != "saved z" {
		t.Errorf("the keys are %q, want the recreated one too", got)
	}
}

func TestSaveTakesSnapshotThatWasReceivedButNotInstalled(t *testing.T) {
	m := stoppedLone(t)
	copyFile(t, database, "earlier.db")
	m.cfg.SnapshotCount = 1
	m.start()
	for i := range 5 {
		m.put(fmt.Sprint(i))
	}
	m.stop()

	want := dump(t, database)
	must(t, os.Rename(database, "latest.db"))
	copyFile(t, "earlier.db", database)
	refuse(t, "save --data-dir=m0 backup.db", "no database in m0/member/snap has reached it")

	snapshots, err := wal.ValidSnapshotEntries(nil, "m0/member/wal")
	must(t, err)
	copyFile(t, "latest.db", fmt.Sprintf("m0/member/snap/%016x.snap.db", snapshots[len(snapshots)-1].GetIndex()))
	succeed(t, "save --data-dir=m0 backup.db")
	if diff := cmp.Diff(want, dump(t, "backup.db")); diff != "" {
		t.Errorf("the backup differs (-want +got):\n%s", diff)
	}
}

// etcd applies committed entries while it saves them.
func TestSavePrintsPositionOfDatabaseThatIsAheadOfItsWAL(t *testing.T) {
	m := stoppedLone(t)
	must(t, os.CopyFS("earlier-wal", os.DirFS("m0/member/wal")))
	m.start()
	m.put("later")
	want := fmt.Sprintf("term %d, index %d\n", m.etcd.Server.Term(), m.etcd.Server.AppliedIndex())
	m.stop()

	if output := succeed(t, "save --data-dir=m0 --wal-dir=earlier-wal backup.db"); !strings.Contains(output, want) {
		t.Errorf("the command has printed %q, want %q", output, want)
	}
}

func TestSaveOfUnfitOrDamagedMemberIsDoubtfulAndReplacesNoSoundBackup(t *testing.T) {
	m := stoppedLone(t)
	expect := func(doubt string) {
		t.Helper()
		before := fingerprint(t, "backup.db")
		_, err := run(t, "save --data-dir=m0 backup.db")

		exit, _ := errors.AsType[cli.ExitError](err)
		if exit.Code != backupfile.ExitDoubtful || !strings.Contains(err.Error(), doubt) {
			t.Errorf("the command returned %v with status %d, want a doubt with %q", err, exit.Code, doubt)
		}
		if fingerprint(t, "backup.db") != before {
			t.Error("the sound backup has been replaced")
		}
		must(t, os.Remove("backup.doubtful.db"))
	}

	for _, test := range []struct{ file, content, doubt string }{
		{"dv-unfit", `{"version":1,"outvoted_at":7}`, "unfit"},
		{"dv-unfit", `{"version":1,"damaged":[{"revision":2}],"damage_overruled":true}`, "damaged"},
		{"dv-unfit", `{"version":1,"divergence_overruled":true}`, "overruled"},
		{"dv-unfit", `{"version":99}`, "cannot be read"},
		{"dv-unverified", "other data", "a majority had other data"},
		// These are the damage of a peer, and a restored member that is still to be compared.
		{"dv-unfit", `{"version":1,"listed":[{"revision":2}]}`, ""},
		{"dv-unverified", "", ""},
	} {
		path := filepath.Join("m0/member", test.file)
		must(t, os.WriteFile(path, []byte(test.content), 0o600))
		if test.doubt == "" {
			succeed(t, "save --data-dir=m0 backup.db")
		} else {
			expect(test.doubt)
		}
		must(t, os.Remove(path))
	}

	m.start()
	must(t, errorOf(m.etcd.Server.Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT})))
	m.stop()
	expect("CORRUPT")
}

func TestSaveRefusesWhatItCannotSaveCompletely(t *testing.T) {
	m := stoppedLone(t)
	refuse(t, "save backup.db", "--data-dir")
	refuse(t, "save --data-dir=m0/member backup.db", "has no member's data")
	refuse(t, "save --data-dir=m0 missing/backup.db", "does not exist")
	refuse(t, "save --data-dir=m0 "+database, "among the member's own files")
	must(t, os.CopyFS("earlier", os.DirFS("m0")))

	// A role adds no revision.
	m.start()
	must(t, errorOf(m.RoleAdd(t.Context(), "later")))
	if _, err := run(t, "save --data-dir=m0 backup.db"); !strings.Contains(fmt.Sprint(err), "is running") {
		t.Errorf("while the member runs, the command returned %v", err)
	}
	m.stop()

	must(t, os.Rename("m0/member/wal", "wal"))
	refuse(t, "save --data-dir=m0 backup.db", "--wal-dir")
	succeed(t, "save --data-dir=m0 --wal-dir=wal backup.db")
	refuse(t, "save --data-dir=earlier backup.db", "name another file")

	overwrite(t, "wal/0000000000000000-0000000000000000.wal", 100, 20)
	refuse(t, "save --data-dir=m0 --wal-dir=wal other.db", "save another survivor")
}

func TestSaveNamesDamageToAnyPageOrIsUnaffected(t *testing.T) {
	m := stoppedLone(t)
	m.start()
	for i := range 200 {
		m.put(fmt.Sprint(i))
	}
	m.stop()
	want := dump(t, database)
	copyFile(t, database, "intact.db")

	page := int64(os.Getpagesize())
	refusals := 0
	for offset := 2 * page; offset < 16*page; offset += page {
		copyFile(t, "intact.db", database)
		overwrite(t, database, offset, 16)

		_, err := run(t, "save --data-dir=m0 other.db")
		switch {
		case strings.Contains(fmt.Sprint(err), "save another survivor"):
			refusals++
		case err != nil || !maps.Equal(dump(t, "other.db"), want):
			t.Errorf("with damage at offset %d, the command returned %v, or has saved other data", offset, err)
		}
	}
	if refusals == 0 {
		t.Error("no damage has hit a page that is in use")
	}
}

func overwrite(t *testing.T, path string, offset int64, size int) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	defer file.Close()
	must(t, errorOf(file.WriteAt([]byte(strings.Repeat("x", size)), offset)))
}
