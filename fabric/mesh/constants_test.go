package mesh

import (
	"slices"
	"testing"

	"github.com/raftdv/dv/internal/peernet"
)

// The public constants are spelled out, so that the documentation shows their values.
func TestConstantsMatchImplementation(t *testing.T) {
	got := []string{FabricShm, FabricVerbs, FabricUDP, FabricStream, FabricRelay, FabricBulk}
	want := append(peernet.KnownFabrics(), peernet.FabricRelay, peernet.FabricBulk)
	if !slices.Equal(got, want) {
		t.Errorf("the fabrics are named %q, want %q", got, want)
	}

	if MaxTicket != peernet.MaxTicket {
		t.Errorf("MaxTicket = %d, want %d", uint64(MaxTicket), uint64(peernet.MaxTicket))
	}
}
