//go:build long

package audit

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
)

func TestPlantedBugsLeadToFalseEvidenceAgainstHonestMember(t *testing.T) {
	for name, edit := range plantedBugs {
		out := plant.GoTest(t, []plant.Edit{edit}, "-run=^TestHonestMemberIsNeverProvenFaulty$")
		if !strings.Contains(out, "an honest member is exposed") {
			t.Errorf("%s: the planted bug was not detected:\n%s", name, out)
		}
	}
}
