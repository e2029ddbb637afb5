//go:build long

package scheduled

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/scheduled"
	"github.com/raftdv/dv/integration/rig/vm"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// guestEnv is set inside the virtual machine. guestLimit bounds the machine's lifetime, and
	// guestMemory is its memory in megabytes.
	guestEnv    = "RAFTDV_SCHEDULED_GUEST"
	guestLimit  = 30 * time.Minute
	guestMemory = 2500
)

func inGuest() bool { return os.Getenv(guestEnv) != "" }

// runInGuest reruns the test in a virtual machine whose clock does not depend on the host's load. The
// test finds the given files in its working directory.
func runInGuest(t *testing.T, files ...string) {
	self, err := os.Executable()
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), guestLimit)
	defer cancel()

	status, err := vm.Run(ctx, vm.Config{
		Program: self,
		Args:    []string{"-test.v", "-test.run=^" + strings.ReplaceAll(t.Name(), "/", "$/^") + "$"},
		Env:     []string{guestEnv + "=1"},
		Files:   files,
		Hosts:   1,
		Memory:  guestMemory,
		Counted: true,
		Stdout:  t.Output(),
		Stderr:  t.Output(),
	})
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.Debian()...)
	}
	if err != nil || status != 0 {
		t.Fatalf("exit status %d: %v", status, err)
	}
}

// newNetwork returns an emulated network that lasts until the end of the test.
func newNetwork(t *testing.T, size int, queue scheduled.Queue) *scheduled.Network {
	t.Helper()
	n, err := scheduled.New(t.Context(), size, queue)
	check(t, err)
	t.Cleanup(func() { check(t, n.Close()) })
	return n
}

// startFlood starts a flood that lasts until the end of the test.
func startFlood(t *testing.T, n *scheduled.Network) *scheduled.Flood {
	t.Helper()
	f, err := n.StartFlood(t.Context())
	check(t, err)
	t.Cleanup(func() { check(t, f.Stop()) })
	return f
}

func bitsToMembers(t *testing.T, n *scheduled.Network) []int64 {
	t.Helper()
	bits, err := n.BitsToMembers()
	check(t, err)
	return bits
}

// A window is the part of each cycle in which a gate is open.
type window struct {
	start  time.Duration
	length time.Duration
	cycle  time.Duration
}

// raftWindow returns the window of member i for raft's traffic.
func raftWindow(n *scheduled.Network, i int) window {
	return window{start: n.Schedule.WindowStart(i), length: n.Schedule.Window(), cycle: n.Schedule.Cycle}
}

// otherWindow returns the window for other traffic.
func otherWindow(n *scheduled.Network) window {
	return window{start: n.Schedule.OtherStart(), length: n.Schedule.Other, cycle: n.Schedule.Cycle}
}

// contains reports whether the gate is open at a time on taprio's clock.
func (w window) contains(at time.Duration) bool {
	offset := at%w.cycle - w.start
	return offset >= 0 && offset < w.length
}

// share returns the fraction of the time in which the gate is open.
func (w window) share() float64 { return float64(w.length) / float64(w.cycle) }

// idleTime returns how long the virtual machine's only CPU has been idle.
func idleTime(t *testing.T) time.Duration {
	t.Helper()
	text, err := os.ReadFile("/proc/uptime")
	check(t, err)
	idle, err := time.ParseDuration(strings.Fields(string(text))[1] + "s")
	check(t, err)
	return idle
}
