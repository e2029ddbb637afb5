//go:build e2e

package clusterbench

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
)

// If a cluster does not start, the run must fail and leave no files behind.
func TestMemberReplacementBenchmarkCleansUpAfterFailedStart(t *testing.T) {
	cfg := DefaultJoin()
	cfg.Programs = Programs{Stock: "/bin/false", DV: "/bin/false", Dir: t.TempDir()}
	if err := RunJoins(t.Context(), cfg, func(measure.Result) { t.Error("unexpected result") }); err == nil || !strings.Contains(err.Error(), Stock) {
		t.Errorf("RunJoins() = %v, want an error that names the system that failed to start", err)
	}
	checkCleanedUp(t, cfg.Dir)
}

// A joinWatch must detect a new member's data directory, and the creation and completion of its
// snapshot file.
func TestJoinBenchmarkRecordsStartAndEndOfSnapshotTransfer(t *testing.T) {
	dir := t.TempDir()
	snaps := func(member string) string { return filepath.Join(dir, member, "data", "member", "snap") }
	do := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	do(os.MkdirAll(snaps("m1"), 0o755))
	w, begin := newJoinWatch(dir), time.Now()
	looks := 0
	look := func() {
		looks++
		w.poll(begin.Add(time.Duration(looks)))
	}
	do(os.WriteFile(filepath.Join(snaps("m1"), "tmp9"), nil, 0o644)) // an existing member's file must be ignored
	look()
	do(os.MkdirAll(filepath.Dir(filepath.Dir(snaps("m2"))), 0o755))
	look()
	look()
	do(os.MkdirAll(snaps("m2"), 0o755))
	look()
	partial := filepath.Join(snaps("m2"), "tmp123")
	do(os.WriteFile(partial, nil, 0o644))
	look()
	look()
	do(os.Rename(partial, filepath.Join(snaps("m2"), "1.snap.db")))
	look()
	look()
	if w.begun != begin.Add(2) || w.opened != begin.Add(5) || w.saved != begin.Add(7) {
		t.Errorf("begun, opened, saved = %v, %v, %v, want 2ns, 5ns, 7ns", w.begun.Sub(begin), w.opened.Sub(begin), w.saved.Sub(begin))
	}
}

func TestJoinConfigReportsAllErrors(t *testing.T) {
	err := JoinConfig{Members: 2, Size: -1, Writers: maxWriters + 1, Trials: -1}.Validate()
	for _, want := range []string{"2 members", "-1 MiB", "writers", "-1 trials"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
