package failover

import (
	"context"
	"time"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/guard"
	"github.com/raftdv/dv/integration/netns"
)

// ErrUnavailable is returned if this machine or user cannot inject the requested fault.
var ErrUnavailable = guard.ErrUnavailable

// An environment hosts the members of a cluster and can inject a fault into one of them.
type environment interface {
	place(i int, dir string) (cluster.Placement, error)
	// inject applies the fault to member i, and repair undoes it.
	inject(i int, m *cluster.Member) error
	repair(ctx context.Context, i int, m *cluster.Member) error
	// release unblocks the members so that they can exit. close frees the remaining resources after
	// they have exited.
	release() error
	close() error
}

// newEnvironment returns the environment for a fault, or ErrUnavailable if this machine does not
// support it. rtt is the round-trip time between members.
func newEnvironment(ctx context.Context, fault, dir string, members int, rtt time.Duration) (environment, error) {
	switch {
	case rtt > 0:
		n, err := netns.NewEmulated(ctx, members)
		if err != nil {
			return nil, err
		}
		n.Set(netns.Shape{Delay: rtt / 2})
		return emulatedNetwork{signals{stop: fault == Stop}, n}, nil
	case fault == Cut:
		n, err := netns.New(ctx, members)
		return network{Network: n}, err
	case fault == Stall:
		return newDisks(dir)
	}
	return signals{stop: fault == Stop}, nil
}

// signals is a test environment in which the members run on loopback, and faults are injected with
// SIGKILL or SIGSTOP.
type signals struct{ stop bool }

func (signals) place(int, string) (cluster.Placement, error) { return cluster.Placement{}, nil }

func (l signals) inject(_ int, m *cluster.Member) error {
	if l.stop {
		return m.Pause()
	}
	m.Kill()
	return nil
}

func (l signals) repair(ctx context.Context, _ int, m *cluster.Member) error {
	if l.stop {
		return m.Resume()
	}
	return m.Restart(ctx)
}

func (signals) release() error { return nil }
func (signals) close() error   { return nil }

// network is an environment of network namespaces. It injects a fault by cutting all links of a
// member.
type network struct {
	signals
	*netns.Network
}

func (l network) place(i int, dir string) (cluster.Placement, error) { return l.Placement(i, dir) }
func (l network) inject(i int, _ *cluster.Member) error              { return l.Only(netns.Around(i, l.Size())) }
func (l network) repair(context.Context, int, *cluster.Member) error { return l.Only(nil) }
func (l network) close() error                                       { return l.Close() }

// emulatedNetwork is an environment with emulated links. It injects faults with signals.
type emulatedNetwork struct {
	signals
	network *netns.Emulated
}

func (f emulatedNetwork) place(i int, dir string) (cluster.Placement, error) {
	return f.network.Placement(i, dir)
}
func (f emulatedNetwork) close() error { return f.network.Close() }
