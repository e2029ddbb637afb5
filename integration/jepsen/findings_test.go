package jepsen

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/jepsen/workload"
)

func TestReportOfFaultyMemberFailsTheTest(t *testing.T) {
	const restored = `{"msg":"the database was restored from a backup, and so on","local-member-id":"a1b2"}` + "\n"
	for log, wantInvalid := range map[string]bool{
		"ready to serve client requests":    false,
		"DAMAGED: member a1b2":              true,
		"DIVERGED: member a1b2":             true,
		"UNFIT: member a1b2":                true,
		restored + "UNFIT: member a1b2":     false,
		restored + "UNFIT: member c3d4":     true,
		"EXPOSED: member a1b2":              true,
		"suspicion (fork), no evidence":     true,
		restored + "DIVERGED: member a1b2":  false,
		restored + "DIVERGED: member c3d4":  true,
		restored + "EXPOSED: member a1b2 …": true,

		"member a1b2 was rolled back from term 3 to term 2":              true,
		"it is still checking whether its disk was rolled back":          false,
		restored + "member a1b2 was rolled back, and withholds its vote": false,
		restored + "member c3d4 was rolled back, and withholds its vote": true,
	} {
		dir := t.TempDir()
		if err := os.Mkdir(filepath.Join(dir, "m1"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "m1", logFile), []byte(log), 0o644); err != nil {
			t.Fatal(err)
		}

		if got := checkFindings(dir, new(Test)); (got.Verdict == workload.Invalid) != wantInvalid {
			t.Errorf("the log %q has the verdict %v", log, got.Verdict)
		}

		// A restored directory explains the rollback of one member, and nothing else.
		wantInvalid = wantInvalid && !strings.Contains(log, "rolled back")
		schedule := []Fault{{Nemesis: "restore", Target: "directory"}}
		if got := checkFindings(dir, &Test{Schedule: schedule}); (got.Verdict == workload.Invalid) != wantInvalid {
			t.Errorf("after a restored directory, the log %q has the verdict %v", log, got.Verdict)
		}
	}
}
