//go:build e2e

package jepsen

import (
	"errors"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
)

func TestFlagsWithFabricThatTheBinaryLacksAreRefused(t *testing.T) {
	binary, err := cluster.Build(t.Context(), cluster.EtcdDV)
	if err != nil {
		t.Fatal(err)
	}

	err = Flags{"dv-fabrics": "verbs,udp"}.Try(t.Context(), binary)
	if !errors.Is(err, cluster.ErrFabricUnused) {
		t.Errorf("Try() = %v, want ErrFabricUnused", err)
	}
}
