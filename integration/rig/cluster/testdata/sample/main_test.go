package main

import (
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
)

func TestWithBuild(t *testing.T) {
	p := cluster.Program{Name: "sample", Package: "github.com/raftdv/dv/integration/rig/cluster/testdata/sample"}
	if _, err := cluster.Build(t.Context(), p); err != nil {
		t.Fatal(err)
	}
}

// TestWithoutBuild is the control, whose result the go command caches.
func TestWithoutBuild(*testing.T) {}
