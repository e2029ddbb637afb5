package fault

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// rmdirTimeout bounds how long a cgroup may stay busy after its processes have exited, and
	// rmdirInterval is the time between two attempts to remove it.
	rmdirTimeout  = 5 * time.Second
	rmdirInterval = 100 * time.Millisecond
)

// A CPUGroup is a cgroup that can limit the CPU time of its processes.
type CPUGroup struct {
	dir string
	v2  bool
}

// NewCPUGroup creates a group without a limit. The error wraps [guard.ErrUnavailable] if this machine
// or user cannot create one.
func NewCPUGroup() (*CPUGroup, error) {
	if err := guard.RequireRoot("limiting CPU time"); err != nil {
		return nil, err
	}
	return newCPUGroup(cgroupRoot)
}

func newCPUGroup(root string) (*CPUGroup, error) {
	parent, v2, err := cpuController(root)
	if err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp(parent, fmt.Sprintf("raftdv-%d-", os.Getpid()))
	if err != nil {
		return nil, fmt.Errorf("limiting CPU time is %w: %w: run as root", guard.ErrUnavailable, err)
	}
	return &CPUGroup{dir: dir, v2: v2}, nil
}

// cpuController returns the directory in which to create groups. It prefers cgroup v2 if that has the
// cpu controller, and falls back to v1.
func cpuController(root string) (dir string, v2 bool, err error) {
	if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err == nil {
		// The controller must be enabled for child cgroups.
		if err := os.WriteFile(filepath.Join(root, "cgroup.subtree_control"), []byte("+cpu"), 0o644); err == nil {
			return root, true, nil
		}
	}

	v1 := filepath.Join(root, "cpu")
	if _, err := os.Stat(filepath.Join(v1, "cpu.cfs_quota_us")); err == nil {
		return v1, false, nil
	}
	return "", false, fmt.Errorf("limiting CPU time is %w: no usable cpu controller under %s",
		guard.ErrUnavailable, root)
}

// Add moves a process into the group.
func (g *CPUGroup) Add(pid int) error { return g.write("cgroup.procs", strconv.Itoa(pid)) }

// Command returns a prefix for a command line, which makes the command run in the group.
func (g *CPUGroup) Command() []string {
	return []string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(g.dir, "cgroup.procs")}
}

// Limit restricts the group to a percentage of one CPU. A busy process uses up its quota at once, and
// then stalls for the rest of each period.
func (g *CPUGroup) Limit(percent int, period time.Duration) error {
	micros := int(period.Microseconds())
	quota := micros * percent / 100
	if g.v2 {
		return g.write("cpu.max", fmt.Sprintf("%d %d", quota, micros))
	}

	if err := g.write("cpu.cfs_period_us", strconv.Itoa(micros)); err != nil {
		return err
	}
	return g.write("cpu.cfs_quota_us", strconv.Itoa(quota))
}

// Lift removes the limit.
func (g *CPUGroup) Lift() error {
	if g.v2 {
		return g.write("cpu.max", "max")
	}
	return g.write("cpu.cfs_quota_us", "-1")
}

// Throttled returns nil if the group has ever run into its limit, and an error otherwise.
func (g *CPUGroup) Throttled() error {
	stat, err := os.ReadFile(filepath.Join(g.dir, "cpu.stat"))
	if err != nil {
		return err
	}

	for line := range strings.Lines(string(stat)) {
		count, found := strings.CutPrefix(strings.TrimSpace(line), "nr_throttled ")
		if found && count != "0" {
			return nil
		}
	}
	return errors.New("the member has not reached its CPU limit: check that it has enough work")
}

// Close removes the group. Its processes must have exited.
func (g *CPUGroup) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), rmdirTimeout)
	defer cancel()
	return task.Retry(ctx, rmdirInterval, func() error { return os.Remove(g.dir) })
}

func (g *CPUGroup) write(name, text string) error {
	return os.WriteFile(filepath.Join(g.dir, name), []byte(text), 0o644)
}
