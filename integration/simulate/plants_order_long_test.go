//go:build long

package simulate

import (
	"flag"
	"strings"
	"testing"

	source "github.com/raftdv/dv/internal/dev/plant"
)

var editedCheck = flag.String("edited-check", "", "the check that must fail in a build with a planted edit")

const editCaught = "the planted edit was caught"

func TestPlantedEditsToOrderedDeliveryAreCaught(t *testing.T) {
	if *editedCheck != "" {
		searchForEdit(t)
		return
	}

	for _, bug := range orderEdits {
		t.Run(bug.name, func(t *testing.T) {
			out := source.GoTest(t, []source.Edit{bug.edit}, "-tags=e2e,long", "-v",
				"-run=^TestPlantedEditsToOrderedDeliveryAreCaught$", "-edited-check="+bug.check)
			if !strings.Contains(out, editCaught) {
				t.Errorf("check %q did not catch the planted bug:\n%s", bug.check, out)
			}
		})
	}
}

// searchForEdit runs in the build that contains the bug.
func searchForEdit(t *testing.T) {
	p := plant{check: *editedCheck, members: 3, put: onViews(func(*Config) {})}
	if r := p.run(t); r != nil {
		t.Logf("%s: %v", editCaught, r.Failures)
	}
}

func TestBurstThatPassesThroughOrderRepeatedlyIsCaught(t *testing.T) {
	skipSmall := source.Edit{
		File: "../../internal/core/engine/order_share.go",
		Old:  "inBurst := m.GetCommit() < s.burstEnd",
		New:  "inBurst := isLarge(m)",
	}

	out := source.GoTest(t, []source.Edit{skipSmall}, "-tags=e2e", "-run=^TestBurstPassesThroughOrderOnce$")
	if !strings.Contains(out, "the order has carried") {
		t.Errorf("the test did not catch the planted bug:\n%s", out)
	}
}
