package nemesis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// maxCommandLag bounds how long a change of the links may wait for the commands of earlier ones.
const maxCommandLag = 10 * time.Second

// Unchecked ends the description of a fault of an existing cluster whose effect cannot be observed.
const Unchecked = "its effect was not checked, because it isolates no member"

// ExistingScene returns the scene of a cluster that the laboratory did not start. Only the faults that control has
// planned may be injected into it.
func ExistingScene(c *existing.Cluster, control *existing.Control) *Scene {
	s := newScene(existingHosts{Control: control, members: c.Members}, len(c.Members))
	s.control = control
	return s
}

// existingHosts implements hosts for an existing cluster.
type existingHosts struct {
	*existing.Control
	members []*existing.Member
}

func (e existingHosts) member(int) *cluster.Member         { return nil }
func (e existingHosts) name(member int) string             { return e.members[member].Name }
func (e existingHosts) client(member int) *clientv3.Client { return e.members[member].Client }
func (e existingHosts) incarnation(member int) int         { return e.Incarnation(member) }

// CommandsFor returns the faults whose commands a timeline runs on an existing cluster. Its error names each step
// that cannot be played there, by what the user has asked for. If that is empty, it is the step's fault.
func CommandsFor(what string, t timeline.Timeline, commands *existing.Commands) ([]timeline.Fault, error) {
	var faults []timeline.Fault
	var errs []error
	for _, s := range t {
		fault := s.Fault
		if fault.Cuts() {
			fault = timeline.Cut
		}
		faults = append(faults, fault)
		errs = append(errs, commands.Require(cmp.Or(what, "the fault "+string(s.Fault)), fault))

		if s.Target.HasNominee() {
			errs = append(errs, fmt.Errorf("%s is not possible on an existing cluster, "+
				"because a command takes longer than an election: use another target", s.Name()))
		}
	}
	return faults, errors.Join(errs...)
}

// runCommand runs the user's commands for a fault of the victim's process.
func runCommand(ctx context.Context, v *victim) error {
	injectErr := v.scene.control.Inject(ctx, v.number, v.step.Fault)

	v.observed = fmt.Sprintf("the command for %s succeeded on %s", v.step.Fault, v.name)
	v.heal = func(context.Context) (string, error) {
		if err := v.scene.control.Repair(v.number); injectErr != nil || err != nil {
			return "", err
		}
		return v.name + " served no read meanwhile", nil
	}
	return injectErr
}
