package mesh

import (
	"testing"

	"github.com/raftdv/dv/internal/network"
)

// The public constants are spelled out, so that the documentation shows their values.
func TestConstantsMatchImplementation(t *testing.T) {
	names := map[string]string{
		FabricShm:    network.FabricShm,
		FabricVerbs:  network.FabricVerbs,
		FabricUDP:    network.FabricUDP,
		FabricStream: network.FabricStream,
		FabricRelay:  network.FabricRelay,
		FabricBulk:   network.FabricBulk,
	}
	for public, internal := range names {
		if public != internal {
			t.Errorf("the fabric %q is called %q in package network", public, internal)
		}
	}

	if MaxTicket != network.MaxTicket {
		t.Errorf("MaxTicket = %d, want %d", uint64(MaxTicket), uint64(network.MaxTicket))
	}
}
