package jepsen

import (
	"context"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

// A faultKind is a preset that a schedule can contain.
type faultKind struct {
	presets.Preset
	// The preset's name consists of these two. The target is empty unless the nemesis is one of Nemeses.
	nemesis string
	target  string
	traits  traits
}

func kindOf(name string, traits traits) faultKind {
	nemesis, target, _ := strings.Cut(name, " ")
	preset := presets.Named(strings.ReplaceAll(name, " ", "-"))
	return faultKind{Preset: preset, nemesis: nemesis, target: target, traits: traits}
}

// kindsOf returns the faults of a nemesis, which is one of Nemeses or else the name of a single preset.
func kindsOf(name string) []faultKind {
	kinds := slices.DeleteFunc(slices.Clone(faultKinds), func(k faultKind) bool { return k.nemesis != name })
	if len(kinds) > 0 {
		return kinds
	}

	// A preset that belongs to no nemesis gets the traits that assume the least.
	k := kindOf(name, hitsLeader|hitsMajority)
	if i := slices.IndexFunc(faultKinds, func(other faultKind) bool { return other.Name == k.Name }); i >= 0 {
		k.traits = faultKinds[i].traits &^ runsFirst
	}
	return []faultKind{k}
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
	// timed marks a fault whose timing a user's commands could not keep.
	timed
	// rejoins marks a fault under which a restarted member must restore the quorum.
	rejoins
)

// faultKinds holds the faults of the nemeses. They are explained in docs/research/jepsen.md.
var faultKinds = []faultKind{
	kindOf("kill leader", hitsLeader),
	kindOf("kill follower", 0),
	kindOf("kill majority", hitsLeader|hitsMajority),
	kindOf("kill all", hitsMajority),
	kindOf("pause leader", hitsLeader),
	kindOf("pause follower", 0),
	kindOf("pause majority", hitsLeader|hitsMajority),
	kindOf("short-pause leader", hitsLeader|brief|timed),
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
	kindOf("restart peer-down", timed|rejoins),
}

// A disturber injects the faults of a test into a local or an existing cluster, and records them.
type disturber struct {
	*recorder
	test  *Test
	scene *nemesis.Scene
	// leader waits for a leader, and returns its host and its term.
	leader func(context.Context) (host int, term uint64, err error)
	// inspect is called before a fault can hide the crash of a member.
	inspect func()
	// read performs a linearizable read through a host. Only faults with the trait rejoins need it.
	read func(ctx context.Context, host int) error
}

// inject injects the fault with the given number, which starts at 1, and heals it. It reports whether both have
// succeeded.
func (d *disturber) inject(ctx context.Context, f *Fault, number int) bool {
	var injection *nemesis.Injection
	steps := f.kind().Timeline(d.test.Members)
	value := history.Value{Fault: f.Name(), Parameters: steps.Parameters()}
	started := d.recordValue(opStart, value, func(v *history.Value) error {
		leader, term, err := d.leader(ctx)
		if err != nil {
			return err
		}

		seed := d.test.Seed<<32 + uint64(number)
		injection, err = d.scene.Inject(ctx, steps, f.order(leader), seed)
		v.Term = term
		v.Observed = injection.Observed
		v.Victims = injection.Victims
		if err == nil && f.kind().traits&rejoins != 0 {
			err = retry(ctx, recoverTimeout, func(ctx context.Context) error { return d.read(ctx, leader) })
		}
		return err
	})
	if started {
		task.Sleep(ctx, f.For)
	}

	return d.heal(f.Name(), injection) && started
}

// heal heals an injection, which may be nil, and reports whether that has succeeded.
func (d *disturber) heal(name string, injection *nemesis.Injection) bool {
	d.inspect()
	return d.record(opHeal, name, func(v *history.Value) (err error) {
		v.Observed, err = injection.Heal()
		return err
	})
}

// stageOps holds the operations that stand for the stages of an injection.
var stageOps = map[nemesis.Stage]string{nemesis.Beginning: opStart, nemesis.TookEffect: opEffect, nemesis.Ended: opHeal}

// play plays the timeline of the test's scenario. Injections overlap, whereas the operations of a process must not.
// Each stage is therefore an operation without a duration, whose key is the injection's number.
func (d *disturber) play(ctx context.Context) error {
	numbers := map[*timeline.Injection]int{}
	report := func(e nemesis.Event) {
		d.inspect()
		name, ok := stageOps[e.Stage]
		if !ok {
			return
		}

		value := history.Value{Fault: e.Injection.Name(), Victims: e.Victims, Term: e.Term}
		if e.Stage == nemesis.Beginning {
			numbers[e.Injection] = len(numbers) + 1
			value.Parameters = e.Injection.Parameters()
		}
		value.Key = numbers[e.Injection]
		d.recordValue(name, value, func(v *history.Value) error {
			v.Observed = e.Observed
			return e.Err
		})
	}

	_, err := nemesis.Play{
		Scene:       d.scene,
		Timeline:    d.test.Scenario.Timeline,
		FirstLeader: d.test.Scenario.FirstLeader,
		Duration:    d.test.TimeLimit,
		Seed:        d.test.Seed,
		Report:      report,
	}.Run(ctx)
	return err
}
