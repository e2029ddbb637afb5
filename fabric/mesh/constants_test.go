package mesh

import (
	"testing"

	"github.com/raftdv/dv/fabric/mesh/internal/bootstrap"
)

// The public constants are spelled out, so that the documentation shows their values.
func TestConstantsMatchHandshake(t *testing.T) {
	if WireMin != bootstrap.WireMin {
		t.Errorf("WireMin = %d, want %d", WireMin, bootstrap.WireMin)
	}
	if WireMax != bootstrap.WireMax {
		t.Errorf("WireMax = %d, want %d", WireMax, bootstrap.WireMax)
	}
	if Path != bootstrap.Path {
		t.Errorf("Path = %q, want %q", Path, bootstrap.Path)
	}
}
