//go:build long

package mesh

import (
	"testing"

	"github.com/raftdv/dv/fabric/fabrictest"
)

// This test includes the checks that fail if the process stalls.
func TestConformanceWithRealDeadlines(t *testing.T) {
	f := factory(true)
	f.TolerateStalls = false
	fabrictest.Run(t, f)
}
