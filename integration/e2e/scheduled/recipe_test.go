//go:build long

package scheduled

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/scheduled"
)

const (
	// startupTime is the period after their start in which members are slow to suspect a leader.
	startupTime = 3 * time.Second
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

// The recipe consists of the commands of raftdv schedule. With it, an ordered cluster must keep its
// leader, its view and its latency while other traffic saturates all links. The negative control has the
// same links, priority and traffic, but no schedule.
func TestRecipeProtectsOrderedClusterFromSaturatingTraffic(t *testing.T) {
	if !inGuest() {
		runInGuest(t)
		return
	}

	t.Run("recipe", func(t *testing.T) {
		n := newNetwork(t, members, scheduled.Gates)
		e := runExperiment(t, n)

		for i, load := range e.load {
			checkSaturated(t, i, load, otherWindow(n).share())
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

		for kind, share := range sharesInWindow(t, n, e.frames) {
			if want := minInWindow[kind]; share < want {
				t.Errorf("%s: a fraction of %.4f left in its window, want at least %v", kind, share, want)
			}
		}
	})

	t.Run("snapshot", func(t *testing.T) {
		checkSnapshot(t, newNetwork(t, members, scheduled.Gates))
	})

	t.Run("no schedule", func(t *testing.T) {
		n := newNetwork(t, members, scheduled.FIFO)
		e := runExperiment(t, n)

		for i, load := range e.load {
			checkSaturated(t, i, load, 1)
		}
		if got, limit := e.saturated.percentile(50), minSlowdown*e.idle.percentile(50); got < limit {
			t.Errorf("the median write latency is %v with saturated links, want at least %v", got, limit)
		}

		for kind, share := range sharesInWindow(t, n, e.frames) {
			if share > maxInWindowByChance {
				t.Errorf("%s: a fraction of %.4f left in its window, want at most %v", kind, share, maxInWindowByChance)
			}
		}
	})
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
	load    [members]float64 // the traffic to each host, as a fraction of the line rate
	frames  [members][]frame // the traffic from each host
	ordered uint64           // the frames that the first member delivered in order
}

func runExperiment(t *testing.T, n *scheduled.Network) *experiment {
	e := new(experiment)
	c := startCluster(t, n)
	c.writeFor(startupTime, everyMember...)

	e.before = c.standings()
	e.idle = c.writeFor(measureTime, everyMember...)
	t.Logf("idle links: %v", e.idle)

	f := startFlood(t, n)
	c.writeFor(scheduled.FillTime, everyMember...)

	capture := startCapture(t, n)
	underruns := f.Underruns()
	delivered := c.members[0].node.State().Order.Delivered
	bits := bitsToMembers(t, n)
	idle := idleTime(t)
	begin := time.Now()

	e.saturated = c.writeFor(measureTime, everyMember...)

	elapsed := time.Since(begin).Seconds()
	cpu := 1 - (idleTime(t)-idle).Seconds()/elapsed
	capacity := float64(scheduled.Rate) * elapsed
	for i, total := range bitsToMembers(t, n) {
		e.load[i] = float64(total-bits[i]) / capacity
	}
	if empty := f.Underruns() - underruns; empty > 0 {
		t.Errorf("the links were not saturated: the flood found a host's queue empty %d times", empty)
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
func sharesInWindow(t *testing.T, n *scheduled.Network, frames [members][]frame) map[string]float64 {
	t.Helper()
	total := map[string]int{}
	inside := map[string]int{}
	for i := range members {
		for _, f := range frames[i] {
			kind := datagrams
			ok := f.pcp == n.Schedule.Priority && raftWindow(n, i).contains(f.at)
			switch {
			case f.isFlood(), f.isUnmarkedTCP():
				// The unmarked TCP connections are those for snapshots.
				kind = other
				ok = f.pcp == 0 && otherWindow(n).contains(f.at)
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
