//go:build patched

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/recovery"
)

const (
	restoreLone  = "restore --name=m0 --data-dir=m0 "
	threeMembers = "--initial-cluster=m0=unix://peer:0,m1=unix://peer:1,m2=unix://peer:2 "
)

// printed returns the text that follows the given words in a command's output, up to a space or a comma.
func printed(t *testing.T, output, words string) string {
	t.Helper()
	match := regexp.MustCompile(words + ` +([^ ,\n]+)`).FindStringSubmatch(output)
	if match == nil {
		t.Fatalf("the output lacks %q:\n%s", words, output)
	}
	return match[1]
}

func printedRevision(t *testing.T, output string) int64 {
	t.Helper()
	revision, err := strconv.ParseInt(printed(t, output, "at revision"), 10, 64)
	must(t, err)
	return revision
}

// printedCommands returns the commands for the other hosts, without the program's name.
func printedCommands(output string) (commands []string) {
	for line := range strings.Lines(output) {
		if command, ok := strings.CutPrefix(line, "  etcd-dv "); ok {
			commands = append(commands, strings.TrimSpace(command))
		}
	}
	return commands
}

func TestEachRestoreCompactsAllEarlierRevisionsAndKeepsTheOldData(t *testing.T) {
	for name, flag := range map[string]string{"default": "", "separate WAL": "--wal-dir=wal "} {
		t.Run(name, func(t *testing.T) {
			m := stoppedLone(t)
			if flag != "" {
				must(t, os.Rename("m0/member/wal", "wal"))
				m.cfg.WalDir = "wal"
			}
			m.start()

			for i := range 3 {
				seen := m.put(fmt.Sprint("discarded", i))
				m.stop()
				want := dump(t, database)

				output := succeed(t, restoreLone+flag+"backup.db")
				m.start()
				if got := m.keys(); got != "saved" {
					t.Errorf("the keys are %q, want those of the backup", got)
				}
				if got, want := m.etcd.Server.KV().Rev(), printedRevision(t, output); got != want || got <= seen {
					t.Errorf("the revision is %d, want %d, which must exceed %d", got, want, seen)
				}
				if _, err := m.Get(t.Context(), "saved", clientv3.WithRev(seen)); !errors.Is(err, rpctypes.ErrCompacted) {
					t.Errorf("a read at the last old revision returned %v, want %v", err, rpctypes.ErrCompacted)
				}
				if got, want := m.etcd.Server.Cluster().ID().String(), printed(t, output, "of cluster"); got != want {
					t.Errorf("the cluster's ID is %s, want %s", got, want)
				}

				saveOld := fmt.Sprint("save old", i, ".db ", printed(t, output, "old data:"))
				succeed(t, saveOld)
				if fmt.Sprint(dump(t, fmt.Sprint("old", i, ".db"))) != fmt.Sprint(want) {
					t.Error("the old data has changed")
				}
				if _, err := run(t, saveOld+" "+flag); flag != "" && !strings.Contains(fmt.Sprint(err), "check --wal-dir") {
					t.Errorf("with the new cluster's WAL, saving the old data returned %v", err)
				}
			}
		})
	}
}

// A compaction can remove the records of the last revisions, from which etcdutl's code counts.
func TestRestoreSetsGivenRevisionWhateverRecordsRemain(t *testing.T) {
	m := newLone(t)
	m.start()
	m.stop()
	succeed(t, "save --data-dir=m0 empty.db")

	m.start()
	m.put("deleted")
	must(t, errorOf(m.Delete(t.Context(), "deleted")))
	must(t, errorOf(m.Compact(t.Context(), 3, clientv3.WithCompactPhysical())))
	m.stop()
	succeed(t, "save --data-dir=m0 compacted.db")

	for i, file := range []string{"empty.db", "compacted.db"} {
		want := int64(1000 * (i + 1))
		succeed(t, fmt.Sprint(restoreLone, "--revision=", want, " ", file))
		m.start()
		if got := m.etcd.Server.KV().Rev(); got != want {
			t.Errorf("from %s, the revision is %d, want %d", file, got, want)
		}
		m.stop()
	}
}

func TestRevisionExceedsWritesThatOnlyTheOldLogHas(t *testing.T) {
	m := stoppedLone(t)
	succeed(t, restoreLone+"--revision=50000000000000 backup.db")
	copyFile(t, database, "earlier.db")

	m.start()
	var seen int64
	for i := range 20 {
		seen = m.put(fmt.Sprint(i))
	}
	m.stop()
	copyFile(t, "earlier.db", database)

	refuse(t, fmt.Sprint(restoreLone, "--revision=", seen, " backup.db"), "without --revision")
	if got := printedRevision(t, succeed(t, restoreLone+"backup.db")); got <= seen {
		t.Errorf("the revision is %d, but the old data had %d", got, seen)
	}
}

func TestOnlyMembersThatWereRestoredAlikeShareCluster(t *testing.T) {
	m := stoppedLone(t)
	m.start()
	m.put("later")
	m.stop()
	succeed(t, "save --data-dir=m0 other.db")

	first := succeed(t, restoreLone+threeMembers+"backup.db")
	cluster := printed(t, first, "of cluster")
	commands := printedCommands(first)
	if len(commands) != 2 {
		t.Fatalf("the output lacks a command for each other member:\n%s", first)
	}

	for _, change := range [][2]string{{"backup.db", "other.db"}, {"--revision=", "--revision=1"}, {"peer:2", "peer:3"}, {",m2=", ",m3="}} {
		refuse(t, strings.Replace(commands[0], change[0], change[1], 1), "could not join cluster "+cluster)
	}
	refuse(t, strings.Replace(commands[0], "--data-dir=m1", "--data-dir=m0", 1), "has the data of m0, not of m1")

	for _, command := range commands {
		if output := succeed(t, command); printed(t, output, "of cluster") != cluster || printedCommands(output) != nil {
			t.Errorf("%s has printed:\n%s", command, output)
		}
	}
}

func TestRepeatedRestoreChangesNothing(t *testing.T) {
	m := stoppedLone(t)
	first := succeed(t, restoreLone+threeMembers+"backup.db")
	before := fingerprint(t, "m0")
	again := succeed(t, restoreLone+threeMembers+"backup.db")
	if !slices.Equal(printedCommands(again), printedCommands(first)) || fingerprint(t, "m0") != before {
		t.Errorf("after the output\n%s\nthe files or the commands have changed:\n%s", first, again)
	}

	// Other members may have run without this one.
	fresh := regexp.MustCompile(`add (--revision=\d+)`).FindStringSubmatch(again)[1]
	if output := succeed(t, restoreLone+threeMembers+fresh+" backup.db"); printedRevision(t, output) <= printedRevision(t, first) {
		t.Errorf("with %s, the command has printed:\n%s", fresh, output)
	}

	explicit := restoreLone + "--revision=50000000000000 backup.db"
	succeed(t, explicit)
	succeed(t, explicit)
	m.start()
	m.stop()
	refuse(t, explicit, "must not forget")

	// The WAL still shows that, after the database is lost and another restore has failed.
	must(t, os.Remove(database))
	refuse(t, explicit, "must not forget")
	info, err := os.Stat("backup.db")
	must(t, err)
	copyFile(t, "backup.db", "flipped.db")
	overwrite(t, "flipped.db", info.Size()-8, 8)
	if _, err := run(t, restoreLone+"flipped.db"); !strings.Contains(fmt.Sprint(err), "cannot start until") {
		t.Errorf("the command returned %v", err)
	}
	refuse(t, explicit, "must not forget")
}

func TestRestoreIsRefusedDuringSave(t *testing.T) {
	stoppedLone(t)
	var tried bool
	_, err := recovery.Save(t.Context(), recovery.Directory{Data: "m0"}, "other.db", func(uint64, uint64, string) {
		if !tried {
			refuse(t, restoreLone+"backup.db", "another save or restore")
		}
		tried = true
	})
	if err != nil || !tried {
		t.Errorf("Save returned %v, and has reported progress: %v", err, tried)
	}
	succeed(t, restoreLone+"backup.db")
}

func TestRestoreNamesOmittedMembersAndAlarms(t *testing.T) {
	m := stoppedLone(t)
	m.start()
	must(t, errorOf(m.MemberAddAsLearner(t.Context(), []string{"unix://absent:1"})))
	must(t, errorOf(m.etcd.Server.Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT})))
	m.stop()
	run(t, "save --data-dir=m0 backup.db")

	output := succeed(t, restoreLone+"backup.doubtful.db")
	for _, want := range []string{"omits the member at unix://absent:1", "alarm CORRUPT", "data may be wrong"} {
		if !strings.Contains(output, want) {
			t.Errorf("the output lacks %q:\n%s", want, output)
		}
	}

	// This is the page's advice.
	m.start()
	must(t, errorOf(m.AlarmDisarm(t.Context(), new(clientv3.AlarmMember))))
	m.put("works")
	if members := m.etcd.Server.Cluster().Members(); len(members) != 1 {
		t.Errorf("the members are %v, want only the voter", members)
	}
}

func TestRestoreRefusesBeforeItChangesAnything(t *testing.T) {
	m := stoppedLone(t)
	for _, name := range []string{"flipped.db", "truncated.db", "future.db"} {
		copyFile(t, "backup.db", name)
	}
	overwrite(t, "flipped.db", int64(2*os.Getpagesize()), 16)
	must(t, os.Truncate("truncated.db", int64(3*os.Getpagesize()+32)))
	must(t, os.Chtimes("future.db", time.Time{}, time.Now().AddDate(1, 0, 0)))
	must(t, os.WriteFile("empty.db", nil, 0o600))

	for arguments, want := range map[string]string{
		"missing.db":                             "copy the backup to this host",
		"m0":                                     "not a regular file",
		"empty.db":                               "does not end with a checksum",
		database:                                 "etcd-dv save",
		"flipped.db":                             "does not match its checksum",
		"truncated.db":                           "does not match its checksum",
		"future.db":                              "set the clock",
		"--name=other backup.db":                 "has the members m0, but not \"other\"",
		"--name= backup.db":                      "--name",
		"--revision=2 backup.db":                 "the revision of the backup",
		"--revision=0 backup.db":                 "must be positive",
		"--revision=100000000000000 backup.db":   "must be below",
		"--cluster-id=1 backup.db":               "needs --revision",
		"--initial-cluster= backup.db":           "a name is missing",
		"--initial-cluster=m0=peer backup.db":    "write it as",
		"--initial-cluster=http://a:1 backup.db": "write it as",
		"--data-dir=m0/member backup.db":         "pass its parent",
		"--wal-dir=elsewhere backup.db":          "there is no WAL",
	} {
		refuse(t, restoreLone+arguments, want)
	}

	m.start()
	if _, err := run(t, restoreLone+"backup.db"); !strings.Contains(fmt.Sprint(err), "is running") {
		t.Errorf("while the member runs, the command returned %v", err)
	}
	must(t, os.Remove(database))
	if _, err := run(t, restoreLone+"backup.db"); !strings.Contains(fmt.Sprint(err), "is running") {
		t.Errorf("while the member runs without its database, the command returned %v", err)
	}
	m.stop()

	succeed(t, restoreLone+"--revision=1000 future.db")
}

func TestRestoreReplacesDataInAnyState(t *testing.T) {
	const segment = "m0/member/wal/0000000000000000-0000000000000000.wal"
	for name, change := range map[string]func(t *testing.T){
		"no directory":       func(t *testing.T) { must(t, os.RemoveAll("m0")) },
		"damaged database":   func(t *testing.T) { overwrite(t, database, 0, 1<<16) },
		"truncated database": func(t *testing.T) { must(t, os.Truncate(database, int64(2*os.Getpagesize()))) },
		"damaged WAL":        func(t *testing.T) { overwrite(t, segment, 0, 1000) },
		"linked WAL": func(t *testing.T) {
			must(t, os.Rename("m0/member/wal", "wal"))
			must(t, os.Symlink("../../wal", "m0/member/wal"))
		},
		"linked member": func(t *testing.T) {
			must(t, os.Rename("m0/member", "elsewhere"))
			must(t, os.Symlink("../elsewhere", "m0/member"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := stoppedLone(t)
			change(t)
			succeed(t, restoreLone+"backup.db")
			m.start()
			if got := m.keys(); got != "saved" {
				t.Errorf("the keys are %q, want those of the backup", got)
			}
		})
	}
}

func TestRestoreAcceptsHostWhoseFirstStartHasFailed(t *testing.T) {
	m := stoppedLone(t)
	must(t, os.RemoveAll("m0"))
	joining := *m.cfg
	joining.ClusterState = embed.ClusterStateFlagExisting
	if _, err := embed.StartEtcd(&joining); err == nil {
		t.Fatal("the member has joined a cluster that does not exist")
	}

	must(t, errorOf(os.Stat(database)))
	succeed(t, restoreLone+"backup.db")
}

func TestNewHostDoesNotStartAfterFailedRestoreAndTakesOtherOptions(t *testing.T) {
	m := stoppedLone(t)
	must(t, os.RemoveAll("m0"))
	copyFile(t, "backup.db", "flipped.db")
	info, err := os.Stat("backup.db")
	must(t, err)
	overwrite(t, "flipped.db", info.Size()-8, 8)

	if _, err := run(t, restoreLone+"flipped.db"); !strings.Contains(fmt.Sprint(err), "cannot start until") {
		t.Errorf("the command returned %v", err)
	}
	refuse(t, "save --data-dir=m0 other.db", "has not finished")

	succeed(t, restoreLone+"--wal-dir=wal --revision=1000 backup.db")
	m.cfg.WalDir = "wal"
	m.start()
	if got := m.keys(); got != "saved" {
		t.Errorf("the keys are %q, want those of the backup", got)
	}
}

func TestRestoreGivesFilesToTheMembersUser(t *testing.T) {
	testenv.Require(t, testenv.Root())
	stoppedLone(t)
	const user = 4711

	must(t, os.Mkdir("own", 0o700))
	must(t, os.Mkdir("parent", 0o700))
	for _, path := range []string{"own", "parent", database} {
		must(t, os.Chown(path, user, user))
	}
	must(t, os.CopyFS("volume", os.DirFS("m0")))
	must(t, os.Chown("volume/member/snap/db", user, user))

	for flags, roots := range map[string][]string{
		"--data-dir=own --wal-dir=new/wal": {"own", "new"},
		"--data-dir=parent/missing/data":   {"parent"},
		"--data-dir=volume":                {"volume/member/snap/db", "volume/member/wal/0000000000000000-0000000000000000.wal"},
	} {
		succeed(t, "restore --name=m0 backup.db "+flags)
		for _, root := range roots {
			must(t, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
				isOpen := info.IsDir() && info.Mode().Perm() != 0o700
				if stat := info.Sys().(*syscall.Stat_t); stat.Uid != user || stat.Gid != user || isOpen {
					t.Errorf("with %s, %s belongs to %d:%d, and has mode %v", flags, path, stat.Uid, stat.Gid, info.Mode())
				}
				return err
			}))
		}
	}
}

func TestPrintedWordsStayTextInShell(t *testing.T) {
	for _, word := range []string{"m1", "a b", "it's", "$(exit 1)", "*", "~", "a;b", "a\\", "http://[::1]:2380", "名字", ""} {
		if got, err := exec.Command("sh", "-c", "printf %s "+quote(word)).Output(); err != nil || string(got) != word {
			t.Errorf("the shell reads %s as %q (error: %v)", quote(word), got, err)
		}
	}
}

func TestPrintedPathsFollowTheMembersName(t *testing.T) {
	for _, test := range [][4]string{
		{"/var/lib/etcd-dv", "m1", "m2", "/var/lib/etcd-dv"},
		{"/data/m1/wal", "m1", "m2", "/data/m2/wal"},
		{"m1.etcd", "m1", "m2", "m2.etcd"},
		{"/data/m10", "m1", "m2", "/data/m10"},
		{"/data/a.example.com", "a.example.com", "b.example.com", "/data/b.example.com"},
	} {
		if got := renamed(test[0], test[1], test[2]); got != test[3] {
			t.Errorf("renamed(%q, %q, %q) = %q, want %q", test[0], test[1], test[2], got, test[3])
		}
	}
}
