package jepsen

import (
	"strings"

	"github.com/raftdv/dv/integration/rig/nemesis"
)

// A faultKind is a fault of the catalog that a schedule can contain.
type faultKind struct {
	nemesis.Fault
	nemesis, target string // the two words of the fault's name
	traits          traits
}

func kindOf(name string, traits traits) faultKind {
	action, target, _ := strings.Cut(name, " ")
	return faultKind{Fault: nemesis.Named(name), nemesis: action, target: target, traits: traits}
}

// traits are the properties of a faultKind that the planner and the checkers need to know.
type traits uint8

const (
	// hitsLeader marks a fault that affects the leader but not all members, so that electing
	// another leader can help.
	hitsLeader traits = 1 << iota
	// longLasting marks a fault that must outlast the TTL of a client session to have a visible
	// effect. Its duration is extended by longIntervals times Test.Interval.
	longLasting
	// runsFirst marks a fault that is injected once and before all others, because it needs the
	// initial members and their complete raft log.
	runsFirst
	// hitsMajority marks a fault that leaves no majority of running members with intact links among
	// them. Only the faults that an existing cluster allows are marked.
	hitsMajority
	// brief marks a fault that lasts for at most briefDuration.
	brief
)

// faultKinds selects the faults that a test can inject. They are explained in
// docs/research/jepsen.md.
var faultKinds = []faultKind{
	kindOf("kill leader", hitsLeader),
	kindOf("kill follower", 0),
	kindOf("kill majority", hitsLeader|hitsMajority),
	kindOf("kill all", hitsMajority),
	kindOf("pause leader", hitsLeader),
	kindOf("pause follower", 0),
	kindOf("pause majority", hitsLeader|hitsMajority),
	kindOf("short-pause leader", hitsLeader|brief),
	kindOf("partition leader", hitsLeader),
	kindOf("partition followers", 0),
	kindOf("partition leader-minority", hitsLeader),
	kindOf("partition ring", hitsLeader|hitsMajority),
	kindOf("one-way to-leader", hitsLeader),
	kindOf("one-way from-leader", hitsLeader),
	kindOf("one-way to-follower", 0),
	kindOf("bridge follower", longLasting),
	kindOf("bridge leader", 0),
	kindOf("flap leader", hitsLeader),
	kindOf("flap link", 0),
	kindOf("disk stall-leader", hitsLeader),
	kindOf("disk stall-follower", 0),
	kindOf("disk full-leader", hitsLeader),
	kindOf("disk full-follower", 0),
	kindOf("member leader", hitsLeader),
	kindOf("member follower", 0),
	kindOf("swap leader", hitsLeader),
	kindOf("swap follower", 0),
	kindOf("slow-disk leader", hitsLeader|longLasting),
	kindOf("slow-disk follower", 0),
	kindOf("slow-disk all", longLasting),
	kindOf("freeze all", 0),
	kindOf("defragment follower", 0),
	kindOf("restore snapshot", runsFirst),
	kindOf("restore directory", 0),
	kindOf("restart peer-down", 0),
}

// scene describes the cluster for the fault f, given the host of the current leader.
func (l *lab) scene(leaderHost int, f *Fault) *nemesis.Scene {
	s := nemesis.NewScene(l.Site, f.order(leaderHost)...)
	s.Duration = f.For
	s.Seed = l.test.faultSeed(l.faultCount)
	return s
}
