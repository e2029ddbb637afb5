//go:build e2e

package clients

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/dbdiff"
)

// The key "state" has one of these values.
const (
	backedUp = "backed up"
	oldState = "old"
)

// A host has a stopped member whose data is newer than a backup, and can return to that state.
type host struct {
	*testCluster
	member *cluster.Member
	// dirs holds the member's data directory, and its separate directory for the WAL if it has one.
	dirs      []string
	originals []string

	backup    string // has the value backedUp
	reference string // is a backup of the member's data
}

func newHost(t *testing.T, walDir string) *host {
	testenv.Require(t, testenv.Kernel(5, 19))
	args := []string{"--heartbeat-interval=10", "--election-timeout=100"}
	if walDir != "" {
		args = append(args, "--wal-dir="+walDir)
	}

	h := &host{testCluster: start(t, cluster.Config{Size: 1, Args: args})}
	h.ctx = t.Context()
	h.member = h.Members()[0]
	h.dirs = slices.DeleteFunc([]string{h.member.DataDir(), walDir}, func(dir string) bool { return dir == "" })

	h.backup = h.saveWith(backedUp)
	h.check(h.member.Restart(h.ctx))
	h.reference = h.saveWith(oldState)

	for _, dir := range h.dirs {
		// The unused part of the WAL would make the copies slow.
		h.check(filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err == nil && (filepath.Ext(path) == ".wal" || filepath.Base(path) == "0.tmp") {
				err = os.Truncate(path, 64<<10)
			}
			return err
		}))
		h.originals = append(h.originals, filepath.Join(t.TempDir(), "original"))
		h.check(os.CopyFS(h.originals[len(h.originals)-1], os.DirFS(dir)))
	}
	return h
}

// saveWith puts the state, kills the member, and saves it.
func (h *host) saveWith(state string) string {
	h.check(errorOf(h.client().Put(h.ctx, "state", state)))
	h.member.Kill()

	path := filepath.Join(h.t.TempDir(), "backup.db")
	h.run(h.command("save", path))
	return path
}

func (h *host) reset(empty bool) {
	for i, dir := range h.dirs {
		h.check(os.RemoveAll(dir))
		if !empty {
			h.check(os.CopyFS(dir, os.DirFS(h.originals[i])))
		}
	}
}

func (h *host) command(args ...string) *exec.Cmd {
	for i, flag := range []string{"--data-dir=", "--wal-dir="}[:len(h.dirs)] {
		args = append(args, flag+h.dirs[i])
	}
	return exec.CommandContext(h.ctx, h.build(cluster.EtcdDV), args...)
}

func (h *host) restore() *exec.Cmd { return h.command("restore", "--name="+h.member.Name, h.backup) }

func (h *host) run(cmd *exec.Cmd) string {
	h.t.Helper()
	output, err := cmd.CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
	return string(output)
}

var revisionInName = regexp.MustCompile(`before-restore-\d+`)

// files lists the member's files with their sizes, except those that a restore is still preparing.
func (h *host) files() string {
	var list strings.Builder
	for _, dir := range h.dirs {
		_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err == nil && !info.IsDir() && !strings.Contains(path, "/restore.tmp/") && info.Name() != "tmp-fence" {
				fmt.Fprintln(&list, revisionInName.ReplaceAllString(path, "kept"), info.Size())
			}
			return nil
		})
	}
	return list.String()
}

// checkStart starts the member as a supervisor would, and returns an error if it serves neither its old data nor the
// restored one. It returns the state, or "" if the member has not started.
func (h *host) checkStart(p cluster.Program) (state string, err error) {
	h.member.SetBinary(h.build(p))
	defer h.member.Kill()
	if err := h.member.Restart(h.ctx); err != nil {
		want := map[string]string{cluster.Etcd.Name: "failed to open database", cluster.EtcdDV.Name: "repeat 'etcd-dv restore'"}
		if log, _ := os.ReadFile(h.member.LogPath()); !strings.Contains(string(log[max(0, len(log)-8<<10):]), want[p.Name]) {
			return "", fmt.Errorf("%s has not failed because of the restore: %w", p.Name, err)
		}
		return "", nil
	}

	cli, err := h.Client()
	h.check(err)
	defer cli.Close()
	response, err := cli.Get(h.ctx, "state", clientv3.WithSerializable())
	h.check(err)

	// The revision and the log change together.
	state = "missing"
	if len(response.Kvs) > 0 {
		state = string(response.Kvs[0].Value)
	}
	if restored := response.Header.Revision > 1e12; state != map[bool]string{true: backedUp, false: oldState}[restored] {
		return state, fmt.Errorf("%s has started at revision %d, and the state is %s", p.Name, response.Header.Revision, state)
	}
	return state, nil
}

// saved saves the directory that args name, and compares the result with a backup.
func (h *host) saved(backup string, args ...string) (*dbdiff.Result, error) {
	path := filepath.Join(h.Dir(), "saved.db")
	defer os.Remove(path)
	h.run(exec.CommandContext(h.ctx, h.build(cluster.EtcdDV), append([]string{"save", path}, args...)...))

	return dbdiff.Compare([]string{path, backup})
}

// hasKeptOldData reports whether the first directory of old data has all of it.
func (h *host) hasKeptOldData() bool {
	kept, _ := filepath.Glob(filepath.Join(h.dirs[0], "member/before-restore-*"))
	if len(kept) == 0 {
		return false
	}

	args := []string{"--data-dir=" + kept[0]}
	if separate, _ := filepath.Glob(filepath.Join(h.dirs[len(h.dirs)-1], filepath.Base(kept[0]))); len(separate) > 0 {
		args = append(args, "--wal-dir="+separate[0])
	}
	result, err := h.saved(h.reference, args...)
	return err == nil && result.Equal() && result.Files[0].Revision == result.Files[1].Revision
}

func TestRestoreThatIsKilledAtAnyFileOperationLosesNothing(t *testing.T) {
	for _, test := range []struct {
		name            string
		separate, empty bool
	}{
		{name: "old data"},
		{name: "WAL on another file system", separate: true},
		{name: "new host", separate: true, empty: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			var walDir string
			if test.separate {
				parent, err := os.MkdirTemp("/dev/shm", "wal")
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { os.RemoveAll(parent) })
				walDir = filepath.Join(parent, "wal")
			}
			newHost(t, walDir).killRestores(test.empty)
		})
	}
}

// killRestores kills a restore at each of its file operations, starts the member, and repeats the restore.
func (h *host) killRestores(empty bool) {
	seen := map[string]bool{}
	refusals := 0
	n := 1
	for ; ; n += sweep.Size(9, 1) {
		h.reset(empty)
		killed, err := fault.RunUntilFileOperation(h.restore(), n)
		h.check(err)
		if !killed {
			break
		}

		// A new host without any file is as it was before the command.
		files := h.files()
		if seen[files] && sweep.Size(true, false) {
			continue
		}
		if files != "" && !seen[files] {
			for _, p := range []cluster.Program{cluster.Etcd, cluster.EtcdDV} {
				state, err := h.checkStart(p)
				if err != nil {
					h.t.Fatalf("after a kill at operation %d: %v\n%s", n, err, files)
				}
				if state == "" {
					refusals++
				}
			}
		}
		seen[files] = true

		// The repetition is killed too, at about the same point.
		h.check(errorOf(fault.RunUntilFileOperation(h.restore(), n-n%7+1)))
		h.run(h.restore())
		if !empty && !h.hasKeptOldData() {
			h.t.Fatalf("after a kill at operation %d and a repetition, old data is missing:\n%s\nhas become\n%s", n, files, h.files())
		}
		if state, err := h.checkStart(cluster.EtcdDV); state != backedUp || err != nil {
			h.t.Fatalf("after a kill at operation %d and a repetition, the state is %q: %v", n, state, err)
		}
	}

	h.t.Logf("%d operations, %d states, %d refused starts", n, len(seen), refusals)
	if refusals == 0 {
		h.t.Error("no kill has interrupted the exchange of the files")
	}
}

func TestChecksOfInterruptedRestoreCatchEmptyMemberAndLostWrite(t *testing.T) {
	t.Parallel()
	h := newHost(t, "")

	h.reset(true)
	if _, err := h.checkStart(cluster.EtcdDV); err == nil {
		t.Error("the check has accepted an empty member")
	}

	// The old data is now that of the backup, which lacks the last write.
	h.reset(true)
	h.run(h.command("restore", "--name="+h.member.Name, "--revision=100", h.backup))
	h.run(h.restore())
	if h.hasKeptOldData() {
		t.Error("the check has accepted old data without its last write")
	}
}

func TestSaveThatIsKilledAtAnyFileOperationLosesNothing(t *testing.T) {
	t.Parallel()
	h := newHost(t, "")
	files := h.files()
	earlier, err := os.ReadFile(h.backup)
	h.check(err)

	dir := t.TempDir()
	path := filepath.Join(dir, "backup.db")
	for n, killed := 1, true; killed; n += sweep.Size(4, 1) {
		h.check(os.WriteFile(path, earlier, 0o600))
		killed, err = fault.RunUntilFileOperation(h.command("save", path), n)
		h.check(err)

		content, err := os.ReadFile(path)
		h.check(err)
		if string(content) != string(earlier) {
			h.run(exec.CommandContext(h.ctx, h.build(cluster.EtcdDV), "restore", "--name="+h.member.Name, "--data-dir="+t.TempDir(), path))
			if result, err := dbdiff.Compare([]string{path, h.reference}); err != nil || !result.Equal() {
				t.Fatalf("after a kill at operation %d, the file is neither the earlier backup nor the new one: %v", n, err)
			}
		} else if !killed {
			t.Fatal("the command has not replaced the file")
		}
		if h.files() != files {
			t.Fatalf("after a kill at operation %d, the member's files have changed", n)
		}
	}

	// Only an empty file can be too young to count as abandoned.
	partial, _ := filepath.Glob(filepath.Join(dir, "*.part"))
	for _, path := range partial {
		if info, err := os.Stat(path); err != nil || info.Size() > 0 {
			t.Errorf("%s remains", path)
		}
	}
}
