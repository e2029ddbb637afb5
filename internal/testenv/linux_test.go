//go:build linux

package testenv

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestAtLeastComparesKernelVersions(t *testing.T) {
	for release, want := range map[string]bool{"4.18.0": true, "4.17.9": false, "6.1.0-28-amd64": true, "3.19": false, "5.0-rc1": true, "new": false} {
		if got := atLeast(release, 4, 18) == nil; got != want {
			t.Errorf("%s: %v", release, got)
		}
	}
}

func TestCgroupProbeRequiresCPUController(t *testing.T) {
	root := t.TempDir()
	if probeCgroup(root) == nil {
		t.Error("probeCgroup accepted an empty directory")
	}
	if err := os.WriteFile(filepath.Join(root, "cgroup.controllers"), []byte("cpuset memory\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if probeCgroup(root) == nil {
		t.Error("probeCgroup mistook the cpuset controller for cpu")
	}
	if err := os.WriteFile(filepath.Join(root, "cgroup.controllers"), []byte("cpuset cpu\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if probeCgroup(root) == nil {
		t.Error("probeCgroup accepted a cgroup without cpu.max")
	}
	if left, _ := filepath.Glob(filepath.Join(root, "raftdv-*")); len(left) > 0 {
		t.Errorf("probeCgroup left directories behind: %v", left)
	}
}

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

func TestBusyTimeParsesProcStat(t *testing.T) {
	const stat = "cpu  10 20 30 1000 500 1 2 3 9 9\ncpu0 5 10 15 500 250 1 1 2 0 0\ncpu1 5 10 15 500 250 0 1 1 0 0\nintr 1\n"
	if busy, n, err := busyTime(stat); err != nil || busy != 66*userHz || n != 2 {
		t.Errorf("busyTime() = %v, %d, %v; want %v, 2, nil", busy, n, err, 66*userHz)
	}
	for _, bad := range []string{"", "cpu 1 2\ncpu0 1\n", "cpu 1 2 3 4 5 6 7 8\n"} {
		if _, _, err := busyTime(bad); err == nil {
			t.Errorf("busyTime(%q) succeeded, want an error", bad)
		}
	}
	// The interval is so short that, without clamping, a single kernel tick would push the result
	// above 1.
	if share := watchOtherLoad()(); share < 0 || share > 1 {
		t.Errorf("load of other processes = %v, want between 0 and 1", share)
	}
}
