//go:build long

package plant_test

import (
	"cmp"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
)

func TestFastTestsCatchDriverBugs(t *testing.T) { checkCaught(t, driverBugs) }

func TestFastTestsCatchFormatChanges(t *testing.T) { checkCaught(t, formatChanges) }

func checkCaught(t *testing.T, bugs []driverBug) {
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			// The test may belong to the integration module, so the go command must run in its directory.
			edit := bug.edit()
			file, err := filepath.Abs(edit.File)
			if err != nil {
				t.Fatal(err)
			}
			edit.File = file
			t.Chdir(filepath.Join(root, cmp.Or(bug.testDir, filepath.Dir(bug.file))))

			out := plant.GoTest(t, []plant.Edit{edit}, "-timeout=1m", "-run=^"+bug.test+"$")
			if !strings.Contains(out, "--- FAIL: "+bug.test) {
				t.Errorf("%s did not fail with the planted bug:\n%s", bug.test, out)
			}
		})
	}
}
