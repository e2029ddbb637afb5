package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// routesTimeout bounds how long members may take to switch to their preferred fabric.
	routesTimeout = 30 * time.Second
	// routesInterval is how often the members are asked for their routes meanwhile.
	routesInterval = 50 * time.Millisecond
)

// ErrFabricUnused reports that members do not use a fabric that was asked for. They fall back to another
// one and keep working, so results would be attributed to the wrong fabric.
var ErrFabricUnused = errors.New("a fabric that was asked for is not in use")

// CheckChosenFabrics returns an error that wraps ErrFabricUnused if the arguments of a member choose
// fabrics, with --dv-fabrics or --dv-shm-dir, and the member could not open all of them.
func (c *Cluster) CheckChosenFabrics(ctx context.Context) error {
	_, err := c.chosenFabrics(ctx)
	return err
}

// AwaitChosenFabric is like CheckChosenFabrics, but also waits up to 30 s until those members reach each
// other over the fabric that they prefer. It returns at once if no arguments choose a fabric.
func (c *Cluster) AwaitChosenFabric(ctx context.Context) error {
	deadline := time.Now().Add(routesTimeout)
	for {
		choices, err := c.chosenFabrics(ctx)
		if err != nil {
			return err
		}

		err = checkRoutes(choices)
		if err == nil || time.Now().After(deadline) {
			return err
		}

		if !task.Sleep(ctx, routesInterval) {
			return context.Cause(ctx)
		}
	}
}

// A choice is the state of a member whose arguments choose its fabrics.
type choice struct {
	name  string
	state status.Member
}

// chosenFabrics returns the running members that choose their fabrics. It fails unless they have opened them.
func (c *Cluster) chosenFabrics(ctx context.Context) ([]choice, error) {
	var choices []choice
	for _, m := range c.Members() {
		if m.Pid() == 0 || !m.choosesFabrics() {
			continue
		}

		states, err := m.States(ctx)
		if err != nil {
			return nil, err
		}
		if len(states) == 0 {
			return nil, fmt.Errorf("%w: %s does not run etcd-dv's transport", ErrFabricUnused, m.Name)
		}

		for _, f := range states[0].Fabrics {
			if f.Error != "" {
				return nil, fmt.Errorf("%w: %s cannot open %s: %s", ErrFabricUnused, m.Name, f.Name, f.Error)
			}
		}
		choices = append(choices, choice{name: m.Name, state: states[0]})
	}
	return choices, nil
}

func (m *Member) choosesFabrics() bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	return slices.ContainsFunc(m.args(), func(arg string) bool {
		flag, _, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		return flag == "dv-fabrics" || flag == "dv-shm-dir"
	})
}

// checkRoutes returns an error unless each member reaches the others over its first fabric.
func checkRoutes(choices []choice) error {
	for _, from := range choices {
		for _, to := range choices {
			if from.name == to.name {
				continue
			}
			if err := from.checkRoute(&to); err != nil {
				return fmt.Errorf("%w: %w", ErrFabricUnused, err)
			}
		}
	}
	return nil
}

func (c *choice) checkRoute(to *choice) error {
	i := slices.IndexFunc(c.state.Peers, func(p status.Peer) bool { return p.Member == to.state.Member })
	if i < 0 {
		return fmt.Errorf("%s does not know %s", c.name, to.name)
	}

	peer := c.state.Peers[i]
	want := c.state.Fabrics[0].Name
	if peer.Route == want {
		return nil
	}

	reason := peer.SessionError
	for _, link := range peer.Links {
		if link.Fabric == want {
			reason = cmp.Or(reason, link.DownReason)
		}
	}
	return fmt.Errorf("%s reaches %s over %s instead of %s: %s",
		c.name, to.name, peer.Route, want, cmp.Or(reason, peer.DialError, "see the members' logs"))
}
