package jepsen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

const (
	// PairTTL is the TTL of a pair's sessions. It outlasts every event, unless a member is slow to restart. A client
	// renews after a third of it, plus up to half a second.
	PairTTL = 5 * time.Second
	// PairFile is the file that holds the nemesis.Results of a pair's faults.
	PairFile = "pair.json"

	pairDeadline = 3 * time.Second
	pairSessions = 5
	// pairStopTimeout lets stock etcd wait its 7 s for open streams when it shuts down.
	pairStopTimeout = 8 * time.Second

	// leadTime is how long the clients are measured under the condition before the event.
	leadTime = time.Second
	// No lease is granted within grantPause of the moment at which a member stops applying entries.
	grantPause = 250 * time.Millisecond
)

// A Pair is two presets that overlap: a standing condition, and an event that strikes during it. Ordinary clients
// run beside the workloads.
type Pair struct {
	Condition string `json:"condition"`
	Event     string `json:"event"`
	// Early begins the condition before the clients connect.
	Early bool `json:"early,omitempty"`
	// LeaderSessions is the number of sessions that another client keeps alive over one stream to the leader.
	LeaderSessions int `json:"leader_sessions,omitempty"`

	// The event begins no earlier than At, and is healed For after it has taken effect. The condition ends
	// Aftermath after the event has begun.
	At        time.Duration `json:"at"`
	For       time.Duration `json:"for"`
	Aftermath time.Duration `json:"aftermath"`
}

// Steps returns the timelines of the condition and of the event.
func (p *Pair) Steps(members int) (condition, event timeline.Timeline) {
	return presets.Named(p.Condition).Timeline(members), presets.Named(p.Event).Timeline(members)
}

func (p *Pair) String() string { return p.Condition + " + " + p.Event }

// validate returns an error unless the event can overlap with the condition.
func (p *Pair) validate(t *Test) error {
	condition, event := p.Steps(t.Members)
	errs := []error{t.steps().Validate(t.Members, t.TimeLimit), nemesis.CheckPlayable(t.steps())}

	// A member can have only one fault of its process or disk, but can be removed whatever it has.
	for _, a := range condition {
		for _, b := range event {
			apart := slices.Contains([]timeline.Target{"leader follower", "follower leader"}, a.Target+" "+b.Target)
			if a.Fault.Excludes(b.Fault) && !apart && b.Fault != timeline.ChangeMembers {
				errs = append(errs, fmt.Errorf("%s and %s may strike the same member", a.Name(), b.Name()))
			}
		}
	}
	return errors.Join(errs...)
}

// A pairRun holds the state of a running pair. The history records the pair as one fault.
type pairRun struct {
	*run
	*Pair
	cohort    *workload.Cohort
	condition *nemesis.Injection
	event     *nemesis.Injection
}

// runPair measures the test's pair, and lets the cluster recover.
func (r *run) runPair(ctx context.Context) error {
	p := &pairRun{run: r, Pair: r.test.Pair}
	condition, event := p.Steps(r.test.Members)
	p.measure(ctx, condition, event)

	// A swapped member stays so, because its restart would be another event.
	if !condition.Has(timeline.Swap) {
		r.faults.heal(p.String(), p.condition)
	}
	if p.cohort != nil {
		p.cohort.Finish(ctx)
	}
	if event.Has(timeline.ChangeMembers) {
		r.faults.heal(p.Event, p.event)
	}
	r.awaitRecovery(ctx, p.String())

	var results nemesis.Results
	if p.event != nil {
		results = nemesis.Results{Load: p.condition.Load, Changes: p.event.Changes}
	}
	return WriteJSON(filepath.Join(r.dir, PairFile), results)
}

// measure starts the clients and the condition, injects the event, and waits for its aftermath.
func (p *pairRun) measure(ctx context.Context, condition, event timeline.Timeline) {
	startCondition := func() bool {
		return p.record(opStart, p.String(), func(v *history.Value) error {
			order, term, err := p.orderByID(ctx)
			if err != nil {
				return err
			}
			p.condition, err = p.faults.scene.Inject(ctx, condition, order, p.test.Seed)
			v.Term = term
			v.Observed = p.condition.Observed
			v.Victims = p.condition.Victims
			return err
		})
	}
	if (p.Early && !startCondition()) || !p.startClients(ctx) {
		return
	}
	task.Sleep(ctx, p.At-leadTime-grantPause-p.history.Now())

	// A member whose apply loop blocks in a grant holds the lessor's lock, so its raft loop blocks too at the next
	// election. If chance decided that, the rounds would not test the same thing.
	resume := func() {}
	if condition.Has(timeline.StallApply) || condition.Has(timeline.Defragment) {
		resume = p.load.SuspendGrants()
	}
	task.Sleep(ctx, grantPause)
	started := p.Early || startCondition()
	time.AfterFunc(grantPause, resume)
	if !started || !task.Sleep(ctx, leadTime) {
		return
	}

	p.recordCrashes() // The event may restart a member that has crashed.
	end := time.Now().Add(p.Aftermath)
	p.record(opEffect, p.Event, func(v *history.Value) error { return p.injectEvent(ctx, event, v) })

	// A change of members is undone only when the clients have finished.
	if !event.Has(timeline.ChangeMembers) {
		task.Sleep(ctx, p.For)
		p.faults.heal(p.Event, p.event)
	}
	task.Sleep(ctx, time.Until(end))
}

// startClients gives each running member the ordinary clients, and two pinned ones unless members drain.
func (p *pairRun) startClients(ctx context.Context) bool {
	start := func() error {
		leader, _, err := p.leader(ctx)
		if err != nil {
			return err
		}

		cfg := workload.CohortConfig{Number: 1, SessionTTL: PairTTL, Deadline: pairDeadline, Overlap: true}
		for _, m := range p.Members() {
			home := workload.Endpoint{Member: m.Name, URL: m.ClientURL}
			cfg.Endpoints = append(cfg.Endpoints, home)
			if m.Pid() == 0 {
				continue
			}

			own := workload.OrdinaryClients(home, pairSessions)[:2]
			if m == p.Hosts[leader].Member() && p.LeaderSessions > 0 {
				own = append(own, workload.Application{Home: home, Request: workload.OpWrite, Sessions: p.LeaderSessions})
			}
			for i := range own {
				own[i].Pinned = p.roaming == nil
			}
			cfg.Applications = slices.Concat(cfg.Applications, workload.OrdinaryClients(home, pairSessions), own)
		}

		p.cohort, err = p.load.StartCohort(ctx, cfg)
		return err
	}

	if err := start(); err != nil {
		return p.record(opEffect, p.String(), func(*history.Value) error { return err })
	}
	return true
}

// orderByID returns the leader's host and then the others by the IDs of their members, so that a condition afflicts
// the follower that etcd-dv would nominate first.
func (p *pairRun) orderByID(ctx context.Context) (order []int, term uint64, err error) {
	leader, term, err := p.leader(ctx)
	order = nemesis.Order(leader, len(p.Hosts))
	slices.SortFunc(order[1:], func(a, b int) int { return cmp.Compare(p.Hosts[a].ID(), p.Hosts[b].ID()) })
	return order, term, err
}

func (p *pairRun) injectEvent(ctx context.Context, steps timeline.Timeline, v *history.Value) error {
	begin := time.Now()
	order, _, err := p.orderByID(ctx)
	if err != nil {
		return err
	}
	if time.Since(begin) > p.Aftermath-pairDeadline {
		return errors.New("the leader was found too late to measure the event: use a less busy machine")
	}

	// The event targets the followers that the condition has spared. A change of members removes those that are
	// down first, because etcd refuses a removal that would cost the quorum.
	slices.Reverse(order[1:])
	if steps.Has(timeline.ChangeMembers) {
		runs := func(host int) int { return min(1, p.faults.scene.Pid(host)) }
		slices.SortStableFunc(order[1:], func(a, b int) int { return runs(a) - runs(b) })
	}
	for _, host := range nemesis.Stopped(steps, order) {
		p.cohort.Unpin(p.client(host).Member)
	}

	p.event, err = p.faults.scene.Inject(ctx, steps, order, p.test.Seed)
	v.Observed = p.event.Observed
	v.Victims = p.event.Victims
	return err
}
