package jepsen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// NemesesWith returns the nemeses that can run on an existing cluster with the given commands.
func NemesesWith(commands *existing.Commands) []string {
	return slices.DeleteFunc(Nemeses(), func(name string) bool { return commands.Require(name, commandOf(name)) != nil })
}

// commandOf returns the fault whose commands a known nemesis runs, which is the same for all its targets.
func commandOf(name string) timeline.Fault {
	i := slices.IndexFunc(faultKinds, func(k faultKind) bool { return k.nemesis == name })
	return faultKinds[i].Command
}

// FaultPlan describes the faults of a valid test of an existing cluster. Its error names those that the
// commands cannot inject.
func (t *Test) FaultPlan(commands *existing.Commands) (plan existing.FaultPlan, err error) {
	plan.Commands = commands
	if t.Scenario != nil {
		for _, step := range t.Scenario.Timeline {
			plan.Longest = max(plan.Longest, cmp.Or(step.For, t.TimeLimit-step.At))
			plan.Targets = append(plan.Targets, step.Name())
		}
		plan.Faults, err = nemesis.CommandsFor(t.Scenario.Timeline, commands)
		return plan, err
	}

	for _, f := range t.Schedule {
		plan.Longest = max(plan.Longest, f.For)
		plan.Targets = append(plan.Targets, f.Name())
	}
	for _, name := range t.Nemeses {
		plan.Faults = append(plan.Faults, commandOf(name))
		err = errors.Join(err, commands.Require("the nemesis "+name, commandOf(name)))
	}
	return plan, err
}

// countUnchecked returns the number of faults whose effect was not checked.
func countUnchecked(faults []Outcome) int {
	isUnchecked := func(observed string) bool { return strings.HasSuffix(observed, nemesis.Unchecked) }

	count := 0
	for _, f := range faults {
		if slices.ContainsFunc(f.Observed, isUnchecked) {
			count++
		}
	}
	return count
}

// disturb injects the test's faults, and returns when the time limit is over. It stops at the first fault that
// fails, because the next one could then cost the cluster its quorum for long.
func (r *existingRun) disturb(ctx context.Context) error {
	if r.test.Scenario != nil {
		return r.play(ctx)
	}

	for i, f := range r.test.Schedule {
		if !load.Sleep(ctx, f.At-r.history.Now()) {
			return nil
		}
		if !r.inject(ctx, &f, i+1) {
			return fmt.Errorf("%s has failed", f.Name())
		}
	}
	load.Sleep(ctx, r.test.TimeLimit-r.history.Now())
	return nil
}

// inject injects the fault with the given number, and heals it. It reports whether both have succeeded and the
// cluster has recovered.
func (r *existingRun) inject(ctx context.Context, f *Fault, number int) bool {
	injection := new(nemesis.Injection)
	started := r.record(opStart, f.Name(), func(v *history.Value) error {
		now, err := r.cluster.AwaitStable(ctx, 0)
		if err != nil {
			return err
		}

		scene := nemesis.ExistingScene(r.cluster, r.control, f.order(now.Leader))
		scene.Seed = r.test.faultSeed(number)
		injection, err = f.kind().Inject(ctx, scene)
		v.Term = now.Term
		v.Observed = injection.Observed
		return err
	})
	if started {
		load.Sleep(ctx, f.For)
	}

	healed := r.record(opHeal, f.Name(), func(v *history.Value) (err error) {
		v.Observed, err = injection.Heal(ctx)
		return err
	})
	return started && healed && r.awaitRecovery(ctx, f.Name())
}

func (r *existingRun) play(ctx context.Context) error {
	var hosts []int
	for i := range r.cluster.Members {
		hosts = append(hosts, i)
	}

	numbers := map[*timeline.Injection]int{}
	play := nemesis.Play{
		Scene:       nemesis.ExistingScene(r.cluster, r.control, hosts),
		Timeline:    r.test.Scenario.Timeline,
		FirstLeader: r.test.Scenario.FirstLeader,
		Duration:    r.test.TimeLimit,
		Seed:        r.test.Seed,
		Report:      func(e nemesis.Event) { r.recordStage(e, numbers) },
	}
	if _, err := play.Run(ctx); err != nil {
		return err
	}

	r.awaitRecovery(ctx, "")
	return nil
}

// awaitRecovery reports whether every member serves reads again after a fault has been healed.
func (r *existingRun) awaitRecovery(ctx context.Context, fault string) bool {
	return r.record(opRead, fault, func(v *history.Value) error {
		now, err := r.cluster.AwaitStable(ctx, 0)
		v.Observed = "every member serves reads"
		v.Term = now.Term
		return err
	})
}
