//go:build long

package plant_test

import (
	"cmp"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
)

func TestFastTestsCatchDriverBugs(t *testing.T) {
	for _, bug := range driverBugs {
		t.Run(bug.name, func(t *testing.T) {
			dir := filepath.Join(root, cmp.Or(bug.testDir, filepath.Dir(bug.file)))
			out := plant.GoTest(t, []plant.Edit{bug.edit()}, "-timeout=1m", "-run=^"+bug.test+"$", dir)
			if !strings.Contains(out, "--- FAIL: "+bug.test) {
				t.Errorf("%s did not fail with the planted bug:\n%s", bug.test, out)
			}
		})
	}
}
