//go:build long

package simulate

import (
	"strings"
	"testing"

	source "github.com/raftdv/dv/internal/dev/plant"
)

func TestPausesShowTheHarmOfForgettingThem(t *testing.T) {
	edit := source.Edit{
		File: "../../internal/core/election/probe.go",
		Old:  "pr.within(pauseMemory, pr.pausedAt)",
		New:  "false",
	}

	out := source.GoTest(t, []source.Edit{edit}, "-run=^TestPausesCauseFewElectionsAndShortWaits$/^first/(writes|renewals)/140ms")
	for _, want := range []string{"a request has waited", "1 elections"} {
		if !strings.Contains(out, want) {
			t.Errorf("the test did not report %q:\n%s", want, out)
		}
	}
}
