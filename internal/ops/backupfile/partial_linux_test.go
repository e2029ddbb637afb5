package backupfile

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOnlyAbandonedPartialFilesAreRemoved(t *testing.T) {
	const old = abandonedAfter + time.Minute
	for name, tt := range map[string]struct {
		locked, killed bool // describe the writer
		content        string
		age            time.Duration
		remote         bool // describes the later run
		removed        bool
	}{
		"killed":                      {locked: true, killed: true, content: "x", removed: true},
		"running":                     {locked: true, content: "x"},
		"paused for long":             {locked: true, content: "x", age: old},
		"about to lock":               {locked: true, killed: true},
		"killed long ago while empty": {locked: true, killed: true, age: old, removed: true},
		"lock may be invisible":       {locked: true, killed: true, content: "x", remote: true},
		"recent without a lock":       {content: "x", age: abandonedAfter - time.Minute},
		"old without a lock":          {content: "x", age: old, remote: true, removed: true},
	} {
		dir := t.TempDir()
		p, err := openPartial(dir, tt.locked)
		must(t, err)
		_, err = p.file.WriteString(tt.content)
		must(t, err)

		// A running writer has closed its file too while it verifies it.
		must(t, p.file.Close())
		if tt.killed {
			p.unlock()
		}

		removeAbandoned(dir, !tt.remote, time.Now().Add(tt.age))
		if _, err := os.Stat(p.file.Name()); (err != nil) != tt.removed {
			t.Errorf("%s: the error for the file is %v, want it removed: %v", name, err, tt.removed)
		}
		p.unlock()
	}
}

func TestCreateRemovesOnlyOurPartialFiles(t *testing.T) {
	dir := t.TempDir()
	running := begin(t, dir, "data")
	for _, name := range []string{"raftdv-backup-1.part", "raftdv-backup-1.db", "backup.db.part"} {
		path := filepath.Join(dir, name)
		must(t, os.WriteFile(path, []byte("data"), 0o600))
		must(t, os.Chtimes(path, time.Time{}, time.Now().Add(-2*abandonedAfter)))
	}

	begin(t, dir, "").Discard()
	wantFiles(t, dir, "raftdv-backup-1.db", "backup.db.part", filepath.Base(running.PartialPath()))
}
