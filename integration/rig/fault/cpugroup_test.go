package fault

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/guard"
)

func TestCPULimitIsWrittenToCgroupFiles(t *testing.T) {
	for marker, want := range map[string]map[string]string{
		"cgroup.controllers":   {"cgroup.procs": "4711", "cpu.max": "20000 100000"},
		"cpu/cpu.cfs_quota_us": {"cgroup.procs": "4711", "cpu.cfs_quota_us": "20000", "cpu.cfs_period_us": "100000"},
	} {
		root := t.TempDir()
		os.Mkdir(filepath.Join(root, "cpu"), 0o755)
		os.WriteFile(filepath.Join(root, marker), nil, 0o644)

		g, err := newCPUGroup(root)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(g.Limit(20, 100*time.Millisecond), g.Add(4711)); err != nil {
			t.Fatal(err)
		}
		for file, want := range want {
			if got, err := os.ReadFile(filepath.Join(g.dir, file)); string(got) != want {
				t.Errorf("%s contains %q (error %v), want %q", file, got, err, want)
			}
		}
	}
}

func TestCPUGroupIsUnavailableWithoutController(t *testing.T) {
	if _, err := newCPUGroup(t.TempDir()); !errors.Is(err, guard.ErrUnavailable) {
		t.Errorf("newCPUGroup() = %v, want ErrUnavailable", err)
	}
}

func TestCPUGroupIsThrottledOnlyIfTheKernelSaysSo(t *testing.T) {
	g := &CPUGroup{dir: t.TempDir()}
	for stat, want := range map[string]bool{"nr_periods 9\nnr_throttled 0\n": false, "nr_throttled 10\n": true} {
		g.write("cpu.stat", stat)
		if err := g.Throttled(); (err == nil) != want {
			t.Errorf("with %q, Throttled() = %v", stat, err)
		}
	}
}
