//go:build long && linux

package shm

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/fabrictest"
)

// This test includes the checks that fail if the process stalls.
func TestConformanceWithRealDeadlines(t *testing.T) {
	f := factory(0)
	f.TolerateStalls = false
	fabrictest.Run(t, f)
}

func TestManyKilledPeersCorruptAndLeakNothing(t *testing.T) { killPeers(t, 1000, time.Minute) }
