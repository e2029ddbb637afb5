package hooks

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/raft/v3/raftpb"
)

const damagedRecords = `"damaged":[{"revision":4,"sub_revision":0,"key":"aw==","written_hash":1,"found_hash":2}]`

// oldFiles is the content of a member directory before a restore, and keptFiles is what must remain of it.
var (
	oldFiles = map[string]string{
		peersFile:                   "positions",
		viewFile:                    "view",
		windowFile:                  "window",
		findingsFile:                `{"version":1,"outvoted_at":90,` + damagedRecords + "}\n",
		revisionsFile:               "index",
		unverifiedFile:              "diverged",
		incarnationFile:             "7",
		forcedFile:                  "members",
		evidenceDir + "/a.evidence": "proof",
	}
	keptFiles = func() map[string]string {
		kept := maps.Clone(oldFiles)
		delete(kept, peersFile)
		delete(kept, viewFile)
		delete(kept, windowFile)
		kept[findingsFile] = `{"version":1,` + damagedRecords + "}\n"
		return kept
	}()
)

// A memberDisk is a member directory, and a WAL that holds only raft's state.
type memberDisk struct {
	t    *testing.T
	cfg  config.ServerConfig
	logs *observer.ObservedLogs

	state   *raftpb.HardState
	saveErr error
	atSave  map[string]string // the files at the last call of Save
}

func newMemberDisk(t *testing.T, term, vote uint64) *memberDisk {
	d := &memberDisk{t: t, state: &raftpb.HardState{Term: &term, Vote: &vote, Commit: new(uint64(3))}}
	d.cfg, _, d.logs = memberConfig(t)
	d.write(oldFiles)
	return d
}

func newRestoredDisk(t *testing.T) *memberDisk { return newMemberDisk(t, 1, 42) }

func (d *memberDisk) Save(state *raftpb.HardState, _ []*raftpb.Entry) error {
	d.atSave = d.files()
	if d.saveErr == nil {
		d.state = state
	}
	return d.saveErr
}

func (d *memberDisk) start() { FinishRestore(d.cfg, proto.CloneOf(d.state), d) }

func (d *memberDisk) path(name string) string { return filepath.Join(d.cfg.MemberDir(), name) }

func (d *memberDisk) write(files map[string]string) {
	for name, content := range files {
		path := d.path(name)
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600))
		if err != nil {
			d.t.Fatal(err)
		}
	}
}

func (d *memberDisk) files() map[string]string {
	files := map[string]string{}
	dir := os.DirFS(d.cfg.MemberDir())
	err := fs.WalkDir(dir, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || strings.HasSuffix(name, ".tmp") {
			return err
		}
		content, err := fs.ReadFile(dir, name)
		files[name] = string(content)
		return err
	})
	if err != nil {
		d.t.Fatal(err)
	}
	return files
}

func (d *memberDisk) expect(when string, want map[string]string) {
	d.t.Helper()
	if got := d.files(); !maps.Equal(got, want) {
		d.t.Errorf("%s, the files are %q, want %q", when, got, want)
	}
}

func TestOnlyFirstStartAfterRestoreDiscardsPositions(t *testing.T) {
	d := newRestoredDisk(t)
	d.start()
	d.expect("after the first start", keptFiles)
	if !maps.Equal(d.atSave, keptFiles) {
		t.Errorf("the start was recorded while the files were %q", d.atSave)
	}
	if d.state.GetTerm() != 1 || d.state.GetCommit() != 3 || d.logs.Len() > 0 {
		t.Errorf("the state has become %v, with the warnings %v", d.state, d.logs.All())
	}

	// The member learns that it alone was restored, and crashes before it stores a later term.
	d.write(oldFiles)
	d.start()
	d.expect("after the second start", oldFiles)

	d.state = newRestoredDisk(t).state
	d.start()
	d.expect("after another restore", keptFiles)
}

func TestOtherStartsAreNoRestore(t *testing.T) {
	for name, c := range map[string]struct{ term, vote uint64 }{
		"a new member that has stored nothing":    {},
		"a new cluster before its first election": {term: 1},
		"a rollback to the first election":        {term: 2, vote: 42},
		"a snapshot from a leader":                {term: 7},
		"a restart":                               {term: 7, vote: 42},
	} {
		for _, forced := range []bool{false, true} {
			d := newMemberDisk(t, c.term, c.vote)
			d.cfg.ForceNewCluster = forced
			d.start()
			d.expect("after "+name, oldFiles)
			if d.atSave != nil {
				t.Errorf("after %s, the WAL was written", name)
			}
		}
	}
}

// A crash can leave each file in its old or its new state.
func TestInterruptedDiscardingIsCompleted(t *testing.T) {
	changed := []string{peersFile, viewFile, findingsFile}
	for undone := range 1 << len(changed) {
		d := newRestoredDisk(t)
		d.saveErr = errors.New("crash")
		d.start()
		for i, name := range changed {
			if undone&(1<<i) != 0 {
				d.write(map[string]string{name: oldFiles[name], name + ".tmp": "torn"})
			}
		}

		d.saveErr = nil
		d.start()
		d.expect("after the next start", keptFiles)
	}
}

func TestFailureToDiscardIsReportedAndRetried(t *testing.T) {
	d := newRestoredDisk(t)
	if err := os.Remove(d.path(peersFile)); err != nil {
		t.Fatal(err)
	}
	d.write(map[string]string{peersFile + "/obstacle": ""})

	d.start()
	if d.logs.Len() != 1 || d.atSave != nil {
		t.Errorf("logged %v, want one warning; the start was recorded: %v", d.logs.All(), d.atSave != nil)
	}

	if err := os.Remove(d.path(peersFile + "/obstacle")); err != nil {
		t.Fatal(err)
	}
	d.start()
	d.expect("after the next start", keptFiles)
}

func TestRestoreKeepsFindingsOfLaterVersion(t *testing.T) {
	const later = `{"version":2,"outvoted_at":90}`
	d := newRestoredDisk(t)
	d.write(map[string]string{findingsFile: later})
	d.start()
	if got := d.files()[findingsFile]; got != later {
		t.Errorf("the file has become %q", got)
	}
}
