package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// observeTimeout bounds the wait for a fault to take effect.
	observeTimeout = 10 * time.Second
	// observeInterval is the time between two checks of whether a fault has taken effect.
	observeInterval = 20 * time.Millisecond
)

// A method says how a fault that acts on members is injected into a site.
type method struct {
	needs site.Equipment
	// inject applies the fault. It fills in the victim as it proceeds, so that a fault that has failed halfway
	// can be healed.
	inject func(context.Context, *victim) error
	// together is set if inject is called only for the first victim, and acts on all.
	together bool

	// stops is set if the victims' processes may be gone until the fault is healed, and restarts if they are
	// gone only while it is injected or healed.
	stops    bool
	restarts bool
	// replaces is set if healing may put a new member on a victim's host.
	replaces bool
}

var methods = map[timeline.Fault]method{
	timeline.Kill: {inject: kill, stops: true},
	// The links must be cut before the kernel closes the connections, and only emulated ones are cut at once.
	timeline.Crash:     {needs: site.EmulatedLinks, inject: kill, stops: true},
	timeline.Terminate: {inject: terminate, stops: true},
	timeline.Pause:     {inject: pause},
	timeline.Swap:      {needs: site.OtherServer, inject: swap, restarts: true},
	timeline.CPULimit:  {needs: site.CPUGroups, inject: limitCPU},

	timeline.Replace:          {inject: replace, stops: true, replaces: true},
	timeline.ChangeMembers:    {inject: changeTwice, together: true, stops: true, replaces: true},
	timeline.RestoreSnapshot:  {inject: restore, stops: true, replaces: true},
	timeline.RestoreDirectory: {inject: restore, stops: true, replaces: true},

	timeline.FullDisk:   {needs: site.SyncGates | site.MemoryDisks, inject: fillDisk, stops: true},
	timeline.FreezeDisk: {needs: site.FreezableDisks, inject: freezeDisk},
	timeline.SlowDisk:   {needs: site.SyncGates, inject: slowSyncs},
	timeline.StallDisk:  {needs: site.SyncGates, inject: stallSyncs},
	timeline.StallApply: {needs: site.SyncGates, inject: stallApply},
	timeline.Defragment: {needs: site.SyncGates, inject: defragment},

	timeline.Watchers:  {inject: generateLoad, together: true},
	timeline.Passwords: {inject: generateLoad, together: true},
	timeline.Overload:  {inject: generateLoad, together: true},

	timeline.MTU:               {needs: site.Links, inject: lowerMTU},
	timeline.RefuseConnections: {needs: site.Links, inject: refuseConnections},
}

// Needs returns the equipment that a site needs for the timeline.
func Needs(t timeline.Timeline) (all site.Equipment) {
	for _, s := range t {
		switch {
		case s.Fault.Cuts():
			all |= site.Links
		case s.Fault.OnNetwork():
			all |= site.EmulatedLinks
		default:
			all |= methods[s.Fault].needs
		}
	}
	return all
}

// CheckPlayable returns an error that names each fault and phase of the timeline that real processes cannot have.
func CheckPlayable(t timeline.Timeline) error {
	var errs []error
	for _, s := range t {
		if _, ok := methods[s.Fault]; !ok && !s.Fault.OnNetwork() {
			errs = append(errs, fmt.Errorf("the fault %s cannot be injected into real processes: "+
				"run the scenario in the simulator", s.Fault))
		}
		if s.Phase != "" && phaseMessages[s.Phase] == "" {
			errs = append(errs, fmt.Errorf("the phase %s cannot be observed in real processes: use %s or %s",
				s.Phase, timeline.AtCampaign, timeline.AtVictory))
		}
	}

	if t.HasNominee() && slices.ContainsFunc(t, func(s timeline.Step) bool { return methods[s.Fault].replaces }) {
		errs = append(errs, errors.New("the target nominee cannot strike new members: omit the faults that replace them"))
	}
	if Needs(t).Has(site.MemoryDisks | site.FreezableDisks) {
		errs = append(errs, errors.New("the faults full-disk and freeze-disk need different disks: use only one"))
	}
	return errors.Join(errs...)
}

// NeedsRoot reports whether a fault needs the machine's root, so that a user namespace does not suffice.
func NeedsRoot(f timeline.Fault) bool {
	return methods[f].needs&(site.CPUGroups|site.FreezableDisks) != 0
}

// A victim is a member while a fault acts on it.
type victim struct {
	scene  *Scene
	step   *timeline.Injection
	number int
	name   string
	leader int // at the start of the fault, or timeline.NoMember
	// These are nil in an existing cluster.
	*site.Host
	member *cluster.Member

	// The method sets these fields.
	observed string // the evidence that the fault has taken effect
	heal     func(context.Context) (observed string, err error)
	// tookEffect is set by faults whose effect follows later. It returns nil once the victim shows it.
	tookEffect func() error
	results    *Results
}

// healWith makes healing call undo.
func (v *victim) healWith(undo func() error) {
	v.heal = func(context.Context) (string, error) { return "", undo() }
}

// observe waits until check returns nil. After observeTimeout it returns the last error.
func observe(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	return task.Retry(ctx, observeInterval, check)
}
