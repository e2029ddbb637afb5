package simulate

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// A Fault is one entry in a schedule. Config.Only refers to it by Number. Its targets are chosen
// when it starts, from its own random stream, so omitting other faults does not change its random
// choices.
type Fault struct {
	Number int
	Kind   string
	At     time.Duration
	For    time.Duration
}

// String formats the fault as one line of a schedule.
func (f Fault) String() string {
	return fmt.Sprintf("%3d  %-16s at %-10v for %v",
		f.Number, f.Kind, f.At.Round(time.Millisecond), f.For.Round(time.Millisecond))
}

// A kind is a type of fault that requires a cluster of at least the given number of members. start
// injects the fault and returns a function that ends it, or nil if there is no suitable target.
type kind struct {
	name    string
	members int
	start   func(s *injection) (end func())
}

// An injection is a fault that is being injected into a cluster.
type injection struct {
	Fault
	c   *cluster
	rng *rand.Rand
}

// kinds lists the faults of the regular schedule, which are equally likely.
// docs/research/simulator.md cites their sources.
var kinds = []kind{
	{name: "crash", members: 1, start: crash},
	{name: "crash-leader", members: 1, start: crashLeader},
	{name: "power-loss", members: 1, start: powerLoss},
	{name: "pause", members: 1, start: pause},
	{name: "pause-leader", members: 1, start: pauseLeader},
	{name: "stuck-handler", members: 1, start: stuckHandler},
	{name: "one-way-cut", members: 2, start: oneWayCut},
	{name: "deaf-leader", members: 2, start: deafLeader},
	{name: "chained", members: 3, start: chained},
	{name: "quorum-loss", members: 3, start: quorumLoss},
	{name: "constrained", members: 3, start: constrained},
	{name: "rotating-hub", members: 3, start: rotatingHub},
	{name: "bridge", members: 3, start: bridge},
	{name: "flapping", members: 2, start: flapping},
	{name: "split", members: 2, start: split},
	{name: "loss", members: 1, start: loss},
	{name: "delay", members: 1, start: delay},
	{name: "reorder", members: 1, start: reorder},
	{name: "duplicate", members: 1, start: duplicate},
	{name: "corrupt", members: 1, start: corrupt},
	{name: "clock-skew", members: 1, start: clockSkew},
	{name: "storage-stall", members: 1, start: storageStall},
	{name: "storage-slow", members: 1, start: storageSlow},
	{name: "membership", members: 1, start: membership},
	{name: "transfer", members: 1, start: transfer},
}

// failovers is the fault that crashes the leader and then candidates. Config.Failovers schedules it
// separately from the other faults.
var failovers = kind{name: "failover", members: 2, start: failoverFault}

// Kinds returns the names of the faults in the regular schedule.
func Kinds() (names []string) {
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return names
}

const (
	minScheduledFaults = 8
	maxScheduledFaults = 14
	// faultFree is the initial period in which the cluster elects its first leader.
	faultFree = 3 * time.Second
)

// schedule returns the random faults of a seed. The regular faults end by the given time.
func (c *cluster) schedule(end time.Duration) []Fault {
	rng := stream(c.cfg.Seed, streamSchedule)
	var faults []Fault
	if span := end - faultFree; span > 0 {
		for i := range minScheduledFaults + rng.IntN(maxScheduledFaults-minScheduledFaults+1) {
			f := Fault{Number: i, Kind: kinds[rng.IntN(len(kinds))].name, At: faultFree + rand64(rng, span)}
			f.For = min(300*time.Millisecond+rand64(rng, 6*time.Second), end-f.At)
			faults = append(faults, f)
		}
	}

	faults = append(faults, c.failovers(end)...)
	faults = append(faults, c.rollbacks(end)...)
	faults = append(faults, c.overloads(end)...)

	if h := c.cfg.hooks.schedule; h != nil {
		faults = h(faults)
	}
	if c.cfg.Only != nil {
		faults = only(faults, c.cfg.Only)
	}

	c.report.Schedule = faults
	c.report.Scheduled = len(faults)
	return faults
}

func rand64(rng *rand.Rand, below time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(below)))
}

func only(faults []Fault, numbers []int) (kept []Fault) {
	for _, f := range faults {
		if slices.Contains(numbers, f.Number) {
			kept = append(kept, f)
		}
	}
	return kept
}

// inject schedules the start and end of each fault.
func (c *cluster) inject(faults []Fault) {
	healed := time.Duration(0)
	for _, f := range faults {
		healed = max(healed, f.At+f.For)
		s := &injection{Fault: f, c: c, rng: stream(c.cfg.Seed, streamFault+uint64(f.Number))}
		c.net.At(f.At, s.run)
	}
	c.net.At(healed, func() { c.clients.healed = len(c.clients.calls) })
}

// run starts the fault and schedules its end, unless the fault has to be skipped.
func (s *injection) run() {
	c := s.c
	if c.net.Now() < c.faultsPausedUntil {
		c.trace("fault %s is skipped because a rolled-back member is starting", s.Kind)
		return
	}

	end := s.begin()
	if end == nil {
		c.trace("fault %s is skipped because no member is a suitable target", s.Kind)
		return
	}
	c.report.Faults[s.Kind]++
	c.ongoing[s.Kind]++
	c.checks.elections.faultBegins(s.Kind)
	c.checks.bestLeader.faultActive(s.Kind)

	c.net.At(s.At+s.For, func() {
		c.trace("%s ends", s.Kind)
		c.ongoing[s.Kind]--
		end()
		c.checks.elections.faultEnds(s.Kind)
	})
}

// begin starts the fault if the cluster is large enough.
func (s *injection) begin() (end func()) {
	k := kindOf(s.Kind)
	if s.c.size() < k.members {
		return nil
	}
	return k.start(s)
}

func kindOf(name string) *kind {
	for _, of := range [][]kind{kinds, rollbackKinds, {failovers, overloads}} {
		for i := range of {
			if of[i].name == name {
				return &of[i]
			}
		}
	}
	panic("simulate: unknown fault " + name)
}

// alive returns the members that are neither dead nor paused, in order.
func (s *injection) alive() (ms []*member) {
	for _, m := range s.c.members {
		if m.running() {
			ms = append(ms, m)
		}
	}
	return ms
}

// anyone returns a random running member, or nil.
func (s *injection) anyone() *member { return s.pick(s.alive()) }

func (s *injection) pick(ms []*member) *member {
	if len(ms) == 0 {
		return nil
	}
	return ms[s.rng.IntN(len(ms))]
}

// leaderOr returns the leader if one is running, and otherwise a random running member.
func (s *injection) leaderOr() *member {
	if m := s.c.leader(); m != nil && m.paused == 0 {
		return m
	}
	return s.anyone()
}

// leaderOrAnyone returns the leader half of the time, and otherwise a random running member.
func (s *injection) leaderOrAnyone() *member {
	if s.rng.IntN(2) == 0 {
		return s.leaderOr()
	}
	return s.anyone()
}

// shuffled returns the members, including dead ones, in random order with the leader first.
func (s *injection) shuffled() []*member {
	var ms []*member
	for _, m := range s.c.members {
		if !m.removed {
			ms = append(ms, m)
		}
	}
	s.rng.Shuffle(len(ms), func(i, j int) { ms[i], ms[j] = ms[j], ms[i] })

	leader := s.c.leader()
	for i, m := range ms {
		if m == leader {
			ms[0], ms[i] = ms[i], ms[0]
		}
	}
	return ms
}
