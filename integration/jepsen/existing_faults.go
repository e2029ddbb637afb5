package jepsen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// NemesesWith returns the nemeses that can run on an existing cluster with the given commands.
func NemesesWith(commands *existing.Commands) []string {
	return slices.DeleteFunc(Nemeses(), func(name string) bool {
		_, err := commandsOf(name, commands)
		return err != nil
	})
}

// commandsOf returns the faults whose commands a nemesis runs, which are the same for all its targets.
func commandsOf(name string, commands *existing.Commands) ([]timeline.Fault, error) {
	k := kindsOf(name)[0]
	if k.traits&timed != 0 {
		return nil, fmt.Errorf("the nemesis %s is not allowed on an existing cluster, "+
			"because commands could not keep its timing", name)
	}
	return nemesis.CommandsFor("the nemesis "+name, k.Timeline(k.Members), commands)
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
		plan.Faults, err = nemesis.CommandsFor("", t.Scenario.Timeline, commands)
		return plan, err
	}

	for _, f := range t.Schedule {
		for _, step := range f.kind().Timeline(t.Members) {
			plan.Longest = max(plan.Longest, f.For+step.At+time.Duration(step.Count)*step.Every)
		}
		plan.Targets = append(plan.Targets, f.Name())
	}
	for _, name := range t.Nemeses {
		faults, missing := commandsOf(name, commands)
		plan.Faults = append(plan.Faults, faults...)
		err = errors.Join(err, missing)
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
		err := r.play(ctx)
		if err == nil {
			r.awaitRecovery(ctx, "")
		}
		return err
	}

	for i, f := range r.test.Schedule {
		if !task.Sleep(ctx, f.At-r.history.Now()) {
			return nil
		}
		if !r.inject(ctx, &f, i+1) || !r.awaitRecovery(ctx, f.Name()) {
			return fmt.Errorf("%s has failed", f.Name())
		}
	}
	task.Sleep(ctx, r.test.TimeLimit-r.history.Now())
	return nil
}

func (r *existingRun) awaitLeader(ctx context.Context) (host int, term uint64, err error) {
	now, err := r.cluster.AwaitStable(ctx, 0)
	return now.Leader, now.Term, err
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
