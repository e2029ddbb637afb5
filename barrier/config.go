package barrier

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/internal/network"
)

// MaxParties is the largest number of parties. Each takes 8 bytes in the row of every other.
const MaxParties = 64

// Config configures one party. Most programs set ID, Network.Peers and Network.ClusterID, and nothing else.
type Config struct {
	// ID identifies the local party. It is required.
	ID fabric.MemberID
	// Network connects the parties over udp, TCP, shared memory or RDMA. Its Peers are the parties, including
	// this one, and must have the same IDs everywhere. If TLS is set, it must authenticate both ends.
	// Its ClusterID identifies the run, and is required.
	// Every party sends each arrival to every other, so the traffic grows with the square of their number.
	Network mesh.Config

	// Attach, if not nil, opens another port to use instead of Network, such as one of package
	// fabric/sim. The port must pass its input to h, and the barrier closes it. incarnation is the
	// current time in nanoseconds, for ports that need a number that increases with each start.
	Attach func(h fabric.Handler, incarnation uint64) (fabric.Port, error)
	// Parties lists all parties in any order, including this one. It is required with Attach, and must
	// be empty without it.
	Parties []fabric.MemberID
}

// Validate returns an error that lists every invalid setting. It does not access the network.
func (c Config) Validate() error {
	var errs errlist.List
	errs.AddIf(c.ID == 0, "ID must be set to the local party's ID")
	n := len(c.parties())
	errs.AddIf(n > MaxParties, "there are %d parties: use at most %d", n, MaxParties)

	if c.Attach == nil {
		errs = append(errs, c.checkNetwork()...)
	} else {
		errs = append(errs, c.checkAttach()...)
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("barrier: invalid settings: %w", err)
	}
	return nil
}

func (c *Config) checkNetwork() (errs errlist.List) {
	errs.AddIf(len(c.Parties) > 0, "Parties is only for Attach: list the parties in Network.Peers")
	_, listed := c.Network.Peers[c.ID]
	errs.Require(listed, "Network.Peers has no URL for this party (ID %v): add one", c.ID)
	errs.AddIf(c.Network.ClusterID == 0, "Network.ClusterID is 0, so the processes of a former run could pass "+
		"the phases of this one early: give all parties a nonzero number that is new for each run")

	err := errors.Join(c.Network.Validate(), network.CheckMutualTLS(network.Config(c.Network)))
	errs.AddIf(err != nil, "Network: %w", err)
	return errs
}

func (c *Config) checkAttach() (errs errlist.List) {
	hasNetwork := len(c.Network.Peers) > 0 || c.Network.Listener != nil
	errs.AddIf(hasNetwork, "Attach replaces Network: set only one of them")

	errs.Require(slices.Contains(c.Parties, c.ID), "Parties does not list this party (ID %v): add it", c.ID)
	errs.AddIf(slices.Contains(c.Parties, 0), "Parties contains the ID 0, which is reserved: use IDs from 1")
	distinct := slices.Compact(c.parties())
	errs.AddIf(len(distinct) < len(c.Parties), "Parties lists an ID twice: list each party once")
	return errs
}

// parties returns a new slice with the IDs of all parties, in ascending order.
func (c *Config) parties() []fabric.MemberID {
	if c.Attach != nil {
		return slices.Sorted(slices.Values(c.Parties))
	}
	return slices.Sorted(maps.Keys(c.Network.Peers))
}

// protocol is the name under which barriers run on the mesh.
const protocol = "barrier"

// openPort opens the port on which the barrier runs.
func (c *Config) openPort(h fabric.Handler, incarnation uint64) (fabric.Port, error) {
	if c.Attach != nil {
		return c.Attach(h, incarnation)
	}

	self := mesh.Identity{ID: c.ID, Incarnation: incarnation, Protocol: protocol}
	return mesh.Open(self, c.Network, h)
}
