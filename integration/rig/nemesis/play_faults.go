package nemesis

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// A method says how a fault of a timeline is injected into real processes.
type method struct {
	needs site.Equipment
	// inject is called once for each victim. It is nil for faults of the network.
	inject injector
	// stops is set if the victims' processes may exit.
	stops bool
	// isolates is set if the victims' links are cut for the duration of the fault.
	isolates bool
}

// methodOf returns the method of a step in the driver's cluster.
func (d *driver) methodOf(s timeline.Step) method {
	if d.Scene.control != nil {
		return method{inject: byCommand(s.Fault)}
	}
	m, _ := methodOf(s)
	return m
}

// methodOf returns false if only the simulator can inject the step's fault.
func methodOf(s timeline.Step) (method, bool) {
	switch s.Fault {
	case timeline.Kill:
		return method{inject: kill, stops: true}, true
	case timeline.Crash:
		// The links must be cut before the kernel closes the connections, and only emulated ones are cut at once.
		return method{needs: site.Links | site.EmulatedLinks, inject: kill, stops: true, isolates: true}, true
	case timeline.Terminate:
		return method{inject: terminate, stops: true}, true
	case timeline.Pause:
		return method{inject: pause}, true
	case timeline.Swap:
		return method{needs: site.OtherServer, inject: swap, stops: true}, true
	case timeline.FullDisk:
		return method{needs: site.SyncGates | site.MemoryDisks, inject: fillDisk, stops: true}, true
	case timeline.CPULimit:
		return method{needs: site.CPUGroups, inject: limitCPU}, true

	case timeline.SlowDisk:
		return method{needs: site.SyncGates, inject: slowSyncs(s.Delay)}, true
	case timeline.StallDisk:
		return method{needs: site.SyncGates, inject: stallSyncs}, true
	case timeline.StallApply:
		return method{needs: site.SyncGates, inject: stallApply}, true
	case timeline.Defragment:
		return method{needs: site.SyncGates, inject: defragment}, true

	case timeline.Partition, timeline.Hub, timeline.Cut:
		return method{needs: site.Links}, true
	case timeline.Delay, timeline.Loss:
		return method{needs: site.Links | site.EmulatedLinks}, true
	}
	return method{}, false
}

// Needs returns the equipment that a [Play] of the timeline needs. If that includes site.EmulatedLinks, the
// emulated network serves as Scene.Links too.
func Needs(t timeline.Timeline) site.Equipment {
	var all site.Equipment
	for _, s := range t {
		m, _ := methodOf(s)
		all |= m.needs
	}
	return all
}

// Playable returns the faults that a [Play] can inject with the given equipment.
func Playable(available site.Equipment) []timeline.Fault {
	return slices.DeleteFunc(timeline.Faults(), func(f timeline.Fault) bool {
		m, ok := methodOf(timeline.Step{Fault: f})
		return !ok || !available.Has(m.needs)
	})
}

// CheckPlayable returns an error that names each fault and phase of the timeline that a [Play] cannot
// inject with the given equipment.
func CheckPlayable(t timeline.Timeline, available site.Equipment) error {
	var errs []error
	for _, s := range t {
		m, ok := methodOf(s)
		if !ok {
			errs = append(errs, fmt.Errorf("the fault %s cannot be injected into real processes: "+
				"run the scenario in the simulator", s.Fault))
		} else if !available.Has(m.needs) {
			errs = append(errs, fmt.Errorf("this tool lacks the equipment for the fault %s: "+
				"docs/research/scenarios.md says whether storm --real or jepsen --scenario has it", s.Fault))
		}

		if s.Phase != "" && phaseMessages[s.Phase] == "" {
			errs = append(errs, fmt.Errorf("the phase %s cannot be observed in real processes: use %s or %s",
				s.Phase, timeline.AtCampaign, timeline.AtVictory))
		}
	}
	return errors.Join(errs...)
}
