package netns

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/guard"
)

const (
	// memberNet is a network that exists inside of the hub alone.
	memberNet = "10.99.0."
	// firstHost is the address of the first member in it.
	firstHost = 11
	// socketName is where clients reach a member, which no cut concerns.
	socketName = "c.sock"
	// device is a member's end of its cable.
	device = "eth0"
)

// namespace holds a network namespace until its input ends.
const namespace = `ip link set lo up && echo ready && exec cat`

// commands is an ip that waits for commands, so that a cut does not wait for a
// process to start.
const commands = "echo ready && exec ip -force -batch -"

// Hosts are the members' network namespaces.
type Hosts struct{ members []*guard.Guard }

// Network joins the members' namespaces by a bridge in one more. Its links can be cut one
// by one, in each direction: a member that is cut from another one sends to a hardware
// address that nobody has. What it says is dropped, and nobody is told.
type Network struct {
	Hosts
	hub *guard.Guard
	// batches are an ip for each member that waits for commands.
	batches []*guard.Guard
	cuts    map[Link]bool
}

func checkPrerequisites() error {
	return guard.RequireRoot("a network namespace for each member", "unshare", "nsenter", "ip")
}

// New makes a network; guard.ErrUnavailable if it cannot be had.
func New(ctx context.Context, members int) (*Network, error) {
	if err := checkPrerequisites(); err != nil {
		return nil, err
	}
	n := &Network{cuts: map[Link]bool{}}
	if err := n.open(ctx, members); err != nil {
		return nil, fmt.Errorf("network namespaces: %w", errors.Join(err, n.Close()))
	}
	return n, nil
}

func (n *Network) open(ctx context.Context, members int) (err error) {
	if n.hub, err = newNamespace(); err != nil {
		return err
	}
	if err := run(ctx, n.hub, "ip link add hub type bridge && ip link set hub up"); err != nil {
		return fmt.Errorf("%w: %w", guard.ErrUnavailable, err)
	}
	for i := range members {
		m, err := n.add()
		if err != nil {
			return err
		}
		if err := run(ctx, n.hub, fmt.Sprintf("ip link add port%[1]d type veth peer name %[2]s netns %[3]d && ip link set port%[1]d master hub up", i, device, m.Pid())); err != nil {
			return err
		}
		if err := n.Run(ctx, i, fmt.Sprintf("ip link set %s address %s", device, macOf(i))); err != nil {
			return err
		}
		if err := n.connect(ctx, i); err != nil {
			return err
		}
		g, err := guard.New("nsenter", "--net="+n.Path(i), "sh", "-c", commands)
		if err != nil {
			return err
		}
		n.batches = append(n.batches, g)
	}
	var errs []error
	for from := range members {
		for to := range members {
			errs = append(errs, n.set(Link{from, to}, false))
		}
	}
	return errors.Join(errs...)
}

func newNamespace() (*guard.Guard, error) {
	g, err := guard.New("unshare", "--net", "sh", "-c", namespace)
	if err != nil {
		// The programs are there: what is missing is a privilege or the kernel's part.
		return nil, fmt.Errorf("%w: %w", guard.ErrUnavailable, err)
	}
	return g, nil
}

// add makes the namespace of one more member.
func (h *Hosts) add() (*guard.Guard, error) {
	m, err := newNamespace()
	if err == nil {
		h.members = append(h.members, m)
	}
	return m, err
}

// connect gives a member's device its address.
func (h *Hosts) connect(ctx context.Context, i int) error {
	return h.Run(ctx, i, fmt.Sprintf("ip addr add %s/24 dev %[2]s && ip link set %[2]s up", Host(i), device))
}

// Size is the number of members.
func (h *Hosts) Size() int { return len(h.members) }

// Host is the address of a member.
func Host(i int) string { return memberNet + strconv.Itoa(firstHost+i) }

// Path is the file of a member's namespace.
func (h *Hosts) Path(i int) string { return path(h.members[i]) }

func path(g *guard.Guard) string { return fmt.Sprintf("/proc/%d/ns/net", g.Pid()) }

// Run runs a shell command in a member's namespace.
func (h *Hosts) Run(ctx context.Context, i int, command string) error {
	return run(ctx, h.members[i], command)
}

func run(ctx context.Context, ns *guard.Guard, command string) error {
	out, err := exec.CommandContext(ctx, "nsenter", "--net="+path(ns), "sh", "-c", command).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, out)
	}
	return nil
}

// Place is where a cluster's member runs, with a socket for clients in dir.
func (h *Hosts) Place(i int, dir string) (cluster.Place, error) {
	if i >= len(h.members) {
		return cluster.Place{}, fmt.Errorf("there are %d namespaces", len(h.members))
	}
	return cluster.Place{
		Host:    Host(i),
		Command: []string{"nsenter", "--net=" + h.Path(i), "--"},
		Socket:  filepath.Join(dir, socketName),
	}, nil
}

// Close ends what holds the namespaces; the kernel removes the rest.
func (n *Network) Close() error {
	return closeAll(slices.Concat(n.batches, []*guard.Guard{n.hub}, n.members))
}

func closeAll(all []*guard.Guard) (err error) {
	for _, g := range all {
		if g != nil {
			err = errors.Join(err, g.Close())
		}
	}
	return err
}
