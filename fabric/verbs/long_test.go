//go:build long

package verbs

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/fabrictest"
)

// This test includes the checks that fail if the process stalls.
func TestConformanceWithRealDeadlines(t *testing.T) {
	f := reorderingNICs(false)
	f.TolerateStalls = false
	fabrictest.Run(t, f)
}

// The suite must detect a NIC that signals writes before they land. A reader that polled memory
// instead of completions would have the same effect.
func TestConformanceSuiteDetectsPrematureWriteCompletions(t *testing.T) {
	f := reorderingNICs(true)
	f.Timeout = 5 * time.Second // short, because this wait is expected to time out
	found := fabrictest.Violations(t, f, "order/mixed")
	if len(found) == 0 {
		t.Error("the suite did not detect the planted bug")
	}
	for _, v := range found {
		t.Logf("found: %s", v.Message)
	}
}
