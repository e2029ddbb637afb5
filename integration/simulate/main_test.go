package simulate

import (
	"runtime/debug"
	"testing"
)

// TestMain trades memory for fewer garbage collections, which saves about a quarter of the CPU time.
func TestMain(m *testing.M) {
	debug.SetGCPercent(800)
	debug.SetMemoryLimit(512 << 20)
	m.Run()
}
