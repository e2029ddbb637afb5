package simulate

import (
	"maps"
	"os"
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

// singleFaultSeed is a seed in which faults with a random target hit the leader, where their effect
// is visible.
const singleFaultSeed = 3

// runSingleFault runs a schedule that contains only one fault.
func runSingleFault(t *testing.T, kind string, members int) *Report {
	t.Helper()
	cfg := Config{Seed: singleFaultSeed, Members: members, Duration: 25 * time.Second, Proposals: 1, MinFaults: 1}
	cfg.hooks.schedule = func([]Fault) []Fault {
		return []Fault{{Number: 0, Kind: kind, At: 5 * time.Second, For: 4 * time.Second}}
	}
	return run(t, cfg)
}

// Every kind of fault must have a measurable effect, and the cluster must recover from it.
func TestEveryFaultKindHasAnEffect(t *testing.T) {
	members := 5
	calm := Config{Seed: singleFaultSeed, Members: members, Duration: 25 * time.Second, Proposals: 1, Only: []int{}}
	quiet := run(t, calm)
	if quiet.Failed() || quiet.Elections != 1 || quiet.Lost+quiet.Refused+quiet.Restarts > 20 {
		t.Fatalf("without faults: %+v", quiet)
	}

	// Negative control: an event that does nothing must leave the message and write counts
	// unchanged.
	cfg := calm
	cfg.hooks.port = func(c *cluster, _ fabric.MemberID, p fabric.Port) fabric.Port {
		c.net.At(5*time.Second, func() {})
		return p
	}
	if r := run(t, cfg); r.Messages != quiet.Messages || r.Acked != quiet.Acked || r.Hash == quiet.Hash {
		t.Errorf("a no-op event changed the message count from %d to %d", quiet.Messages, r.Messages)
	}

	shows := map[string]func(r *Report) bool{
		"crash":         func(r *Report) bool { return r.Restarts == 1 },
		"crash-leader":  func(r *Report) bool { return r.Restarts == 1 && r.Elections > 1 },
		"power-loss":    func(r *Report) bool { return r.Restarts == members && r.Elections > 1 },
		"pause-leader":  func(r *Report) bool { return r.Elections > 1 },
		"deaf-leader":   func(r *Report) bool { return r.Elections > 1 },
		"quorum-loss":   func(r *Report) bool { return r.Unknown > 0 },
		"constrained":   func(r *Report) bool { return r.Unknown > 0 },
		"membership":    func(r *Report) bool { return r.Reconfigs >= members && r.Snapshots > 0 },
		"transfer":      func(r *Report) bool { return r.Elections > 1 },
		"duplicate":     func(r *Report) bool { return r.Events > quiet.Events+quiet.Events/50 },
		"clock-skew":    func(r *Report) bool { return r.Messages != quiet.Messages },
		"storage-slow":  func(r *Report) bool { return r.Messages != quiet.Messages },
		"storage-stall": func(r *Report) bool { return r.Messages != quiet.Messages },
	}

	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			r := runSingleFault(t, k.name, members)
			if r.Failed() || r.Faults[k.name] != 1 {
				r.Write(os.Stdout)
				t.Fatal(r.Failures)
			}

			mishaps := func(r *Report) int { return r.Retransmissions + r.Lost + r.Refused + r.Gaps + r.Unknown }
			troubled := func(r *Report) bool { return mishaps(r) > mishaps(quiet) || r.Acked < quiet.Acked }
			if show := shows[k.name]; show != nil {
				troubled = show
			}
			if !troubled(r) {
				r.Write(os.Stdout)
				t.Error("the fault had no measurable effect")
			}
		})
	}
}

// A fault that needs more members than the cluster has must be skipped. Clusters of one or two
// members must recover from all other faults.
func TestSmallClustersSurviveEveryFault(t *testing.T) {
	for _, members := range []int{1, 2} {
		for _, k := range kinds {
			cfg := Config{Seed: 2, Members: members, Duration: 25 * time.Second, Proposals: 1, MinFaults: -1}
			cfg.hooks.schedule = func([]Fault) []Fault {
				return []Fault{{Number: 0, Kind: k.name, At: 5 * time.Second, For: 2 * time.Second}}
			}
			r := run(t, cfg)
			wronglyInjected := k.members > members && r.Faults[k.name] > 0
			if r.Failed() || wronglyInjected {
				t.Errorf("%s, %d members: injected %d times, failures: %v",
					k.name, members, r.Faults[k.name], r.Failures)
			}
		}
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
