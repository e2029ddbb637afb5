//go:build e2e

package testenv

import (
	"slices"
	"testing"
)

// This test also logs the result of every probe, which helps to explain why other tests are
// skipped.
func TestKernelProbeChecksRunningKernel(t *testing.T) {
	all := slices.Concat(Bridges(), TUN(), Disks(), SlowDisks(), CPULimits(), Debian(), []Requirement{Kernel(4, 18), IPv6()})
	for _, n := range all {
		t.Logf("%s: %v", n.Name, n.Probe())
	}
	if Kernel(1000, 0).Probe() == nil {
		t.Error("Kernel(1000, 0) is met, want an error")
	}
	if Kernel(2, 0).Probe() != nil {
		t.Error("Kernel(2, 0) is not met")
	}
}
