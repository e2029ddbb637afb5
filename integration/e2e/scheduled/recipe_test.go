//go:build long

package scheduled

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/vm"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	guide = "../../../docs/operators/time-triggered.md"

	// guestEnv is set inside the virtual machine. guestLimit bounds the machine's lifetime.
	guestEnv   = "RAFTDV_SCHEDULED_GUEST"
	guestLimit = 20 * time.Minute

	// startupTime is the period after their start in which members are slow to suspect a leader.
	startupTime = 3 * time.Second
	// fillTime is how long the flood has to fill the queues before the links count as saturated.
	fillTime = 500 * time.Millisecond
	// measureTime is the duration of each measurement.
	measureTime = 3 * time.Second

	// maxSlowdown bounds the factor by which other traffic may raise the write latency with the
	// recipe. All hosts share one CPU, so the flood delays the members even on a perfect network.
	maxSlowdown = 1.5
	// minSlowdown is the factor by which the flood must raise the median without a schedule.
	minSlowdown = 10

	// A saturated link must carry at least minLoad of the line rate for as long as its gate for
	// other traffic is open. No link may carry more than maxLoad of the line rate.
	minLoad = 0.9
	maxLoad = 1.01

	// maxInWindowByChance bounds the fraction of frames that leave in their window without a schedule.
	maxInWindowByChance = 0.5
)

// These are the kinds of traffic that a capture distinguishes.
const (
	datagrams = "raft's datagrams"
	streams   = "raft's control streams"
	other     = "other traffic"
)

// minInWindow is the fraction of each kind of traffic that must leave in its window with the
// recipe. A frame that passes the gate just before it closes may be recorded just after, and the
// control streams send only about a hundred frames.
var minInWindow = map[string]float64{datagrams: 0.99, streams: 0.95, other: 0.99}

// With the guide's recipe, an ordered cluster must keep its leader, its view and its latency while
// other traffic saturates all links. The negative control has the same links, priority and traffic,
// but no schedule.
func TestRecipeProtectsOrderedClusterFromSaturatingTraffic(t *testing.T) {
	if os.Getenv(guestEnv) == "" {
		runInGuest(t)
		return
	}

	r := readRecipe(t, filepath.Base(guide))
	runOnHosts(t, r.script)
	runOnHosts(t, scheduledCardScript)
	runOnHosts(t, r.script) // This restarts the schedule; see scheduledCardScript.
	runOnHosts(t, addressScript)
	runOnHosts(t, switchScript)
	schedules := readSchedules(t)

	t.Run("recipe", func(t *testing.T) {
		e := runExperiment(t, r.priority)

		for i, s := range schedules {
			checkSaturated(t, i, e.load[i], s.other.share())
		}
		if e.after != e.before {
			t.Errorf("the members' state changed from %+v to %+v", e.before, e.after)
		}
		if e.unsettled != nil {
			t.Errorf("with saturated links, %v", e.unsettled)
		}
		if e.ordered < uint64(len(e.saturated)) {
			t.Errorf("only %d frames were delivered in order during %d writes", e.ordered, len(e.saturated))
		}
		checkLatencyKept(t, e.saturated, e.idle, 50, 99)

		for kind, share := range sharesInWindow(t, e.frames, schedules, r.priority) {
			if want := minInWindow[kind]; share < want {
				t.Errorf("%s: a fraction of %.4f left in its window, want at least %v", kind, share, want)
			}
		}
	})

	t.Run("snapshot", func(t *testing.T) {
		checkSnapshot(t, r.priority, schedules)
	})

	t.Run("no schedule", func(t *testing.T) {
		runOnHosts(t, unscheduledCardScript)
		e := runExperiment(t, r.priority)

		for i, load := range e.load {
			checkSaturated(t, i, load, 1)
		}
		if got, limit := e.saturated.percentile(50), minSlowdown*e.idle.percentile(50); got < limit {
			t.Errorf("the median write latency is %v with saturated links, want at least %v", got, limit)
		}

		for kind, share := range sharesInWindow(t, e.frames, schedules, r.priority) {
			if share > maxInWindowByChance {
				t.Errorf("%s: a fraction of %.4f left in its window, want at most %v", kind, share, maxInWindowByChance)
			}
		}
	})
}

// runInGuest reruns the test in a virtual machine whose clock does not depend on the host's load.
func runInGuest(t *testing.T) {
	self, err := os.Executable()
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), guestLimit)
	defer cancel()

	var output strings.Builder
	status, err := vm.Run(ctx, vm.Config{
		Program: self,
		Args:    []string{"-test.v", "-test.run=^" + t.Name() + "$"},
		Env:     []string{guestEnv + "=1"},
		Files:   []string{guide},
		Hosts:   members,
		Counted: true,
		Stdout:  &output,
		Stderr:  t.Output(),
	})
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.Debian()...)
	}

	t.Log("in the virtual machine:\n" + output.String())
	if err != nil || status != 0 {
		t.Fatalf("exit status %d: %v", status, err)
	}
}

// An experiment holds the results of writing to one cluster, first on idle links and then on
// saturated ones.
type experiment struct {
	idle      latencies
	saturated latencies

	// before and after are taken before the writes on idle links and after those on saturated links.
	before [members]standing
	after  [members]standing
	// unsettled is the result of checkSettled at the end.
	unsettled error

	// The remaining fields describe the time in which the links were saturated.
	load    [members]float64 // the traffic to each host, as a fraction of lineRate
	frames  [members][]frame // the traffic from each host
	ordered uint64           // the frames that the first member delivered in order
}

func runExperiment(t *testing.T, priority int) *experiment {
	e := new(experiment)
	c := startCluster(t, priority)
	c.writeFor(startupTime, everyMember...)

	e.before = c.standings()
	e.idle = c.writeFor(measureTime, everyMember...)
	t.Logf("idle links: %v", e.idle)

	f := startFlood(t)
	c.writeFor(fillTime, everyMember...)

	capture := startCapture(t)
	f.underruns.Store(0)
	delivered := c.members[0].node.State().Order.Delivered
	bits := bitsToHosts(t)
	idle := idleTime(t)
	begin := time.Now()

	e.saturated = c.writeFor(measureTime, everyMember...)

	elapsed := time.Since(begin).Seconds()
	cpu := 1 - (idleTime(t)-idle).Seconds()/elapsed
	capacity := lineRate * elapsed
	for i, total := range bitsToHosts(t) {
		e.load[i] = float64(total-bits[i]) / capacity
	}
	if n := f.underruns.Load(); n > 0 {
		t.Errorf("the links were not saturated: the flood found a host's queue empty %d times", n)
	}

	e.ordered = c.members[0].node.State().Order.Delivered - delivered
	e.after = c.standings()
	e.unsettled = c.checkSettled()
	e.frames = capture.stop(t)

	t.Logf("saturated links: %v", e.saturated)
	t.Logf("the links carried %.3f of the line rate, and the CPU was busy for %.2f of the time", e.load, cpu)
	t.Logf("before: %+v", e.before)
	t.Logf("after:  %+v", e.after)
	return e
}

// checkSaturated checks the load of the link to host i, which is open to other traffic for the
// given share of the time.
func checkSaturated(t *testing.T, i int, load, share float64) {
	t.Helper()
	if load < minLoad*share || load > maxLoad {
		t.Errorf("the link to host %d carried %.3f of the line rate, want %.3f to %v", i+1, load, minLoad*share, maxLoad)
	}
}

// checkLatencyKept checks that the given percentiles of got are close to those of idle.
func checkLatencyKept(t *testing.T, got, idle latencies, percentiles ...int) {
	t.Helper()
	for _, p := range percentiles {
		limit := time.Duration(maxSlowdown * float64(idle.percentile(p)))
		if got.percentile(p) > limit {
			t.Errorf("percentile %d of the write latency is %v, want at most %v", p, got.percentile(p), limit)
		}
	}
}

// sharesInWindow returns, for each kind of traffic, the fraction of its frames that left in the
// sender's window for that kind with the right priority in their VLAN tag.
func sharesInWindow(t *testing.T, frames [members][]frame, schedules [members]schedule, priority int) map[string]float64 {
	t.Helper()
	total := map[string]int{}
	inside := map[string]int{}
	for i, s := range schedules {
		for _, f := range frames[i] {
			kind := datagrams
			ok := f.pcp == priority && s.raft.contains(f.at)
			switch {
			case f.isFlood(), f.isUnmarkedTCP():
				// The unmarked TCP connections are those for snapshots.
				kind = other
				ok = f.pcp == 0 && s.other.contains(f.at)
			case f.protocol == unix.IPPROTO_TCP:
				kind = streams
			}

			total[kind]++
			if ok {
				inside[kind]++
			}
		}
	}

	shares := map[string]float64{}
	for _, kind := range []string{datagrams, streams, other} {
		if total[kind] == 0 {
			t.Fatalf("%s: the capture contains no frames", kind)
		}
		shares[kind] = float64(inside[kind]) / float64(total[kind])
		t.Logf("%s: %d of %d frames left in their window (%.2f%%)", kind, inside[kind], total[kind], 100*shares[kind])
	}
	return shares
}
