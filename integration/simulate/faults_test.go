package simulate

import (
	"maps"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// probeStream is the lowest sequence number of the probe frames that these tests send.
const probeStream = 1 << 60

// probed is a handler that reports probe frames to heard, and hides them from the node.
type probed struct {
	fabric.Handler
	heard func(from fabric.MemberID)
}

func (p probed) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for _, f := range frames {
		if f.Stream >= probeStream {
			p.heard(from)
			continue
		}
		p.Handler.Deliver(from, []fabric.Frame{f})
	}
}

// reachability uses probe frames to find out which links of a cluster work.
type reachability struct {
	c     *cluster
	heard map[[2]fabric.MemberID]bool
}

func newReachability(t *testing.T, members int, seed uint64) *reachability {
	r := &reachability{heard: map[[2]fabric.MemberID]bool{}}
	cfg := Config{Seed: seed, Members: members, Only: []int{}}
	cfg.hooks.mute = map[string]bool{"F1": true} // Probes consume link sequence numbers.
	cfg.hooks.handler = func(_ *cluster, id fabric.MemberID, h fabric.Handler) fabric.Handler {
		return probed{Handler: h, heard: func(from fabric.MemberID) { r.heard[[2]fabric.MemberID{from, id}] = true }}
	}

	t.Cleanup(seedEntropy(stream(seed, streamRaft)))
	var err error
	r.c, err = newCluster(cfg)
	if err != nil {
		t.Fatal(err)
	}

	r.c.clients.start()
	r.c.net.Advance(4 * time.Second)
	if r.c.leader() == nil {
		t.Fatal("no leader after 4s")
	}
	return r
}

// probe returns the directed links that currently deliver frames.
func (r *reachability) probe() map[[2]fabric.MemberID]bool {
	clear(r.heard)
	r.c.streams += 10 // The probes need an unused sequence number.
	for _, a := range r.c.members {
		for _, b := range r.c.members {
			if a != b && !a.dead && !b.dead {
				_ = a.node.sim.Send([]fabric.Outgoing{{
					To:     []fabric.MemberID{b.id},
					Stream: probeStream + r.c.streams,
					Lane:   fabric.LaneControl,
				}})
			}
		}
	}

	r.c.net.Advance(20 * time.Millisecond)
	return r.heard
}

// degrees returns a histogram: element n is the number of members that reach exactly n others in
// both directions.
func degrees(ms []*member, heard map[[2]fabric.MemberID]bool) map[int]int {
	d := map[int]int{}
	for _, a := range ms {
		n := 0
		for _, b := range ms {
			if heard[[2]fabric.MemberID{a.id, b.id}] && heard[[2]fabric.MemberID{b.id, a.id}] {
				n++
			}
		}
		d[n]++
	}
	return d
}

// Each kind of partition of five members must have the topology described in the literature, and
// all links must recover afterwards.
func TestPartitionsHaveExpectedTopology(t *testing.T) {
	for _, c := range []struct {
		kind  string
		after time.Duration // time since the fault began
		want  map[int]int   // expected result of degrees
	}{
		{kind: "chained", after: 0, want: map[int]int{3: 2, 4: 3}},
		{kind: "quorum-loss", after: 0, want: map[int]int{4: 1, 1: 4}},
		// The follower that will connect the others is isolated first.
		{kind: "constrained", after: 100 * time.Millisecond, want: map[int]int{3: 4, 0: 1}},
		{kind: "constrained", after: 500 * time.Millisecond, want: map[int]int{3: 1, 1: 3, 0: 1}},
		{kind: "rotating-hub", after: 100 * time.Millisecond, want: map[int]int{4: 1, 1: 4}},
		{kind: "bridge", after: 0, want: map[int]int{4: 1, 2: 4}},
	} {
		t.Run(c.kind, func(t *testing.T) {
			r := newReachability(t, 5, 3)
			end := r.inject(t, c.kind, 900*time.Millisecond)
			r.c.net.Advance(c.after)
			if got := degrees(r.c.members, r.probe()); !maps.Equal(got, c.want) {
				t.Errorf("degrees() = %v, want %v", got, c.want)
			}

			end()
			r.c.net.Advance(time.Second)
			if got := degrees(r.c.members, r.probe()); !maps.Equal(got, map[int]int{4: 5}) {
				t.Errorf("degrees() = %v after the fault, want a full mesh", got)
			}
		})
	}
}

// inject starts one fault immediately.
func (r *reachability) inject(t *testing.T, kind string, length time.Duration) (end func()) {
	t.Helper()
	f := Fault{Kind: kind, At: r.c.net.Now(), For: length}
	s := &injection{Fault: f, c: r.c, rng: stream(9, 9)}
	end = s.begin()
	if end == nil {
		t.Fatalf("fault %s found no member to affect", kind)
	}
	return end
}

// A link that is cut in one direction must still work in the other.
func TestOneWayCutKeepsReverseDirection(t *testing.T) {
	for kind, want := range map[string]int{"one-way-cut": 1, "deaf-leader": 2} {
		t.Run(kind, func(t *testing.T) {
			r := newReachability(t, 3, 4)
			leader := r.c.leader()
			end := r.inject(t, kind, time.Second)
			heard := r.probe()

			missing := 0
			for _, a := range r.c.members {
				for _, b := range r.c.members {
					there := heard[[2]fabric.MemberID{a.id, b.id}]
					back := heard[[2]fabric.MemberID{b.id, a.id}]
					if a == b || there {
						continue
					}
					missing++
					if !back {
						t.Errorf("link between %s and %s is cut in both directions", a.id, b.id)
					}
					if kind == "deaf-leader" && b != leader {
						t.Errorf("%s cannot receive from %s, but the leader is %s", b.id, a.id, leader.id)
					}
				}
			}
			if missing != want {
				t.Errorf("%d directions are cut, want %d", missing, want)
			}
			end()
		})
	}
}

// The link between the leader and one follower must go down and come up repeatedly.
func TestFlappingTogglesLink(t *testing.T) {
	r := newReachability(t, 3, 5)
	end := r.inject(t, "flapping", 2*time.Second)

	up := 0
	changes := 0
	was := -1
	for range 90 {
		n := len(r.probe())
		if n != was {
			changes++
		}
		was = n
		if n == 6 {
			up++
		}
	}
	end()
	if changes < 4 || up == 0 || up == 90 {
		t.Errorf("in 90 probes the link changed %d times and was up %d times", changes, up)
	}
}

// Overlapping faults of the same kind on one member must accumulate, and each must undo only its
// own effect.
func TestOverlappingFaultsAccumulate(t *testing.T) {
	r := newReachability(t, 1, 1)
	m := r.c.members[0]
	var ends []func()
	for range 3 {
		ends = append(ends, r.inject(t, "clock-skew", time.Second), r.inject(t, "storage-slow", time.Second))
	}
	if m.pace() == 1 || m.pace() < 0.25 || m.disk.factor < 60 {
		t.Errorf("during the faults: clock rate %v, disk factor %d", m.pace(), m.disk.factor)
	}

	for _, end := range ends {
		end()
	}
	if p := m.pace(); p < 0.999 || p > 1.001 || m.disk.factor != 0 {
		t.Errorf("after the faults: clock rate %v, disk factor %d; want 1, 0", p, m.disk.factor)
	}

	m.skew = -3
	if m.pace() != 0.25 {
		t.Errorf("minimum clock rate = %v, want 0.25", m.pace())
	}
}

// All faults must end before the final fault-free period, and every kind must be drawn for some
// seed.
func TestFaultScheduleEndsInTimeAndCoversAllFaultKinds(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(200) {
		c := &cluster{cfg: Config{Seed: seed}}
		end := 50 * time.Second
		faults := c.schedule(end)
		if len(faults) < minScheduledFaults || len(faults) > maxScheduledFaults {
			t.Fatalf("seed %d: the number of scheduled faults, %d, is out of range", seed, len(faults))
		}
		for i, f := range faults {
			if f.Number != i || f.At < faultFree || f.For <= 0 || f.At+f.For > end {
				t.Errorf("seed %d: fault has the wrong number or lies outside the schedule: %v", seed, f)
			}
			drawn[f.Kind] = true
		}
	}

	for _, k := range Kinds() {
		if !drawn[k] {
			t.Errorf("no seed schedules the fault %s", k)
		}
	}

	c := &cluster{cfg: Config{Seed: 1}}
	if faults := c.schedule(time.Second); len(faults) != 0 {
		t.Errorf("schedule has %d faults in a run that is too short for any", len(faults))
	}
}
