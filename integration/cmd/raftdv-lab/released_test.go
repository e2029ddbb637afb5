package main

import (
	"testing"

	"github.com/raftdv/dv/internal/dev/released"
)

func TestReleasedCommandsAndFlagsRemain(t *testing.T) {
	released.Check(t, "../../..", "raftdv-lab", released.Commands(newRootCmd()))
}
