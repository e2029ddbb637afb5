package nemesis

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// observeTimeout bounds the wait for a fault to take effect.
	observeTimeout = 10 * time.Second
	// observeInterval is the time between two checks of whether a fault has taken effect.
	observeInterval = 20 * time.Millisecond
)

// A Fault is an entry of the catalog.
type Fault struct {
	// Name consists of an action and a target, separated by a space.
	Name  string
	Needs site.Equipment
	// MinMembers is the size of the smallest cluster in which the fault is meaningful.
	MinMembers int
	// Steps returns the cuts of a fault that cuts links, and is nil for other faults. The sequence
	// may be endless.
	Steps func(*Scene) iter.Seq[Step]
	// Shape is the impairment of a fault that impairs links.
	Shape netns.Shape
	// Command selects the commands that inject the fault into an existing cluster. It is empty if the fault
	// is not allowed there.
	Command timeline.Fault

	target selector // nil unless the fault acts on members
	inject injector
}

// An injector applies a fault. It fills in the Injection as it proceeds, so that a fault that has
// failed halfway can be healed.
type injector func(ctx context.Context, s *Scene, in *Injection) error

// Victims returns the hosts on which the fault would act. A fault of the network has none.
func (f Fault) Victims(s *Scene) []Host {
	if f.target == nil {
		return nil
	}
	return f.target(s.Hosts)
}

// Inject applies the fault and waits until it has taken effect. A fault that keeps acting, such as a
// flapping link, does so until it is healed or ctx is done. The Injection is never nil.
func (f Fault) Inject(ctx context.Context, s *Scene) (*Injection, error) {
	in := new(Injection)
	if len(s.Hosts) < f.MinMembers {
		return in, fmt.Errorf("cannot inject %q into %d members: use %d or more", f.Name, len(s.Hosts), f.MinMembers)
	}
	if !s.equipment.Has(f.Needs) {
		return in, fmt.Errorf("cannot inject %q: start the cluster with the equipment in Fault.Needs", f.Name)
	}

	in.victims = f.Victims(s)
	inject := f.inject
	if s.control != nil && len(in.victims) > 0 {
		inject = byCommand(f.Command)
	}
	if err := inject(ctx, s, in); err != nil {
		return in, err
	}
	return in, in.awaitEffect(ctx)
}

// An Injection is a fault in progress. It is not safe for concurrent use.
type Injection struct {
	// Observed describes the evidence that the fault has taken effect.
	Observed string
	// Down lists the members that may not be running until the fault is healed.
	Down []*cluster.Member
	// Removed lists the members that may have left the cluster for good.
	Removed []*cluster.Member
	// Changes holds the outcomes of the member changes that the fault has requested once each.
	Changes []Change
	// Load counts the requests of a fault that generates load. It is set by Heal.
	Load Requests

	victims []Host
	heal    func(context.Context) (observed string, err error)
	// checkEffect is set by faults whose effect follows later. It returns nil once a victim shows it.
	checkEffect func(Host) error
}

// awaitEffect waits until a fault that has been applied has taken effect.
func (in *Injection) awaitEffect(ctx context.Context) error {
	if in.checkEffect == nil {
		return nil
	}
	return each(in.victims, func(h Host) error {
		return observe(ctx, func() error { return in.checkEffect(h) })
	})
}

// Heal undoes the fault, and describes any further effect that it has observed. It does not wait for
// the cluster to recover. Later calls do nothing.
func (in *Injection) Heal(ctx context.Context) (observed string, err error) {
	heal := in.heal
	if heal == nil {
		return "", nil
	}
	in.heal = nil
	return heal(ctx)
}

// healEach makes Heal call undo for each victim.
func (in *Injection) healEach(undo func(Host) error) {
	in.heal = func(context.Context) (string, error) { return "", each(in.victims, undo) }
}

// observe waits until check returns nil. After observeTimeout it returns the last error.
func observe(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	for {
		err := check()
		if err == nil || !load.Sleep(ctx, observeInterval) {
			return err
		}
	}
}
