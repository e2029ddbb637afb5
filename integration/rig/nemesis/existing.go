package nemesis

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// maxCommandLag bounds how long a change of the links may wait for the commands of earlier ones.
const maxCommandLag = 10 * time.Second

// Unchecked ends the description of a fault of an existing cluster whose effect cannot be observed.
const Unchecked = "its effect was not checked, because it isolates no member"

// ExistingScene describes a cluster that the laboratory did not start. Its hosts are the members with the given
// indexes, in that order. Only the faults that control has planned may be injected into it.
func ExistingScene(c *existing.Cluster, control *existing.Control, order []int) *Scene {
	s := &Scene{Links: control, equipment: site.Links, control: control}
	for _, i := range order {
		s.Hosts = append(s.Hosts, Host{Host: &site.Host{Index: i}, existing: c.Members[i]})
	}
	return s
}

// CommandsFor returns the faults for which a [Play] of the timeline on an existing cluster runs commands. Its
// error names each step that cannot be played there.
func CommandsFor(t timeline.Timeline, commands *existing.Commands) ([]timeline.Fault, error) {
	var faults []timeline.Fault
	var errs []error
	for _, s := range t {
		fault := s.Fault
		if fault == timeline.Partition || fault == timeline.Hub {
			fault = timeline.Cut
		}
		faults = append(faults, fault)
		errs = append(errs, commands.Require("the fault "+string(s.Fault), fault))

		if s.Target.HasNominee() {
			errs = append(errs, fmt.Errorf("%s is not possible on an existing cluster, "+
				"because a command takes longer than an election: use another target", s.Name()))
		}
	}
	return faults, errors.Join(errs...)
}

// byCommand returns an injector that runs the user's commands for a fault of the victims' processes.
func byCommand(fault timeline.Fault) injector {
	return func(ctx context.Context, s *Scene, in *Injection) error {
		injectErr := eachAtOnce(in.victims, func(h Host) error { return s.control.Inject(ctx, h.Index, fault) })

		in.Observed = fmt.Sprintf("the command for %s succeeded on %s", fault, names(in.victims))
		in.heal = func(context.Context) (string, error) {
			repairErr := eachAtOnce(in.victims, func(h Host) error { return s.control.Repair(h.Index) })
			if injectErr != nil || repairErr != nil {
				return "", repairErr
			}
			return names(in.victims) + " served no read meanwhile", nil
		}
		return injectErr
	}
}

// eachAtOnce is like each, but calls do concurrently.
func eachAtOnce(hosts []Host, do func(Host) error) error {
	errs := make([]error, len(hosts))
	var wg sync.WaitGroup
	for i, h := range hosts {
		wg.Go(func() { errs[i] = do(h) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
