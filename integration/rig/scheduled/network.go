package scheduled

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/ops/schedule"
)

const (
	// Rate is the rate of every link.
	Rate = 100 * schedule.Mbit
	// ClockError is the error of the clocks for which the schedule is computed.
	ClockError = 5 * time.Microsecond

	// uncountedBytes is the part of a frame on the wire that Linux does not count, which is all of the
	// overhead except the Ethernet header.
	uncountedBytes = schedule.FrameOverhead - 14
)

// shaper is a queueing discipline that sends at Rate. Its queue holds 1,000 full frames, which is the
// default in Linux. Its bucket holds a little more than one, so that a late timer costs no capacity.
var shaper = fmt.Sprintf("tbf rate %d overhead %d burst 2000 limit 1514000", Rate, uncountedBytes)

// A Queue is a way in which a network shares its links between raft and other traffic.
type Queue string

const (
	// Gates installs the commands of raftdv schedule on the members' hosts.
	Gates Queue = "schedule"
	// Priority makes the hosts and the switch send raft's traffic first, without any gates.
	Priority Queue = "priority"
	// FIFO makes all traffic wait in the same queues.
	FIFO Queue = "fifo"
)

// A Network is a set of hosts behind one switch. Hosts are indexed from 0. The members' hosts come
// first, and are followed by that of the remote clients. A Network is safe for concurrent use, except
// for Close.
type Network struct {
	// Schedule is the schedule for this network. It is installed only if the queue is Gates.
	Schedule schedule.Schedule

	// These files keep the network namespaces alive.
	hosts  []*os.File
	bridge *os.File
}

// New builds a network for a number of members. It needs root and the kernel modules of package vm.
// The caller must close the network.
func New(ctx context.Context, members int, queue Queue) (*Network, error) {
	s, err := schedule.New(schedule.Config{Members: members, Rate: Rate, ClockError: ClockError})
	if err != nil {
		return nil, err
	}
	if queue != Gates && queue != Priority && queue != FIFO {
		return nil, fmt.Errorf("unknown queue %q: use %s, %s or %s", queue, Gates, Priority, FIFO)
	}

	n := &Network{Schedule: s}
	if err := n.build(ctx, queue); err != nil {
		return nil, errors.Join(fmt.Errorf("build the emulated network: %w", err), n.Close())
	}
	return n, nil
}

func (n *Network) build(ctx context.Context, queue Queue) (err error) {
	n.bridge, err = newNamespace()
	if err != nil {
		return err
	}
	for range n.Schedule.Members + 1 {
		host, err := newNamespace()
		if err != nil {
			return err
		}
		n.hosts = append(n.hosts, host)
	}

	if _, err := runIn(ctx, n.bridge, n.switchScript(queue)); err != nil {
		return err
	}
	for i := range n.hosts {
		if _, err := n.Run(ctx, i, n.hostScript(i, queue)); err != nil {
			return err
		}
	}
	return nil
}

// switchScript returns the commands that create the switch and the links to all hosts. The bridge
// connects VLAN devices, because those derive a packet's priority from its tag.
//
// The switch's ports have one transmit queue. A packet keeps its socket across namespaces, so a port with two would
// store its own choice of a queue in the sender's TCP socket, and the sender's card would then use that queue.
func (n *Network) switchScript(queue Queue) string {
	s := n.Schedule
	links := []string{"link add switch up type bridge"}
	var queues []string
	for i := range n.hosts {
		port := Port(i)
		links = append(links,
			fmt.Sprintf("link add %s up numtxqueues 1 type veth peer name %s address %s numtxqueues 2 netns %s",
				port, s.Device, hardwareAddress(i), n.Path(i)),
			fmt.Sprintf("link add link %s name %[1]s.%d up master switch type vlan id %[2]d "+
				"ingress-qos-map %[3]d:%[3]d egress-qos-map %[3]d:%[3]d", port, s.VLAN, s.Priority))
		queues = append(queues, n.ungatedQueue(port, queue)...)
	}
	return batch("ip", links) + batch("tc", queues)
}

// hostScript returns the commands that configure host i.
func (n *Network) hostScript(i int, queue Queue) string {
	s := n.Schedule
	script := batch("ip", []string{"link set lo up", "link set " + s.Device + " up"}) + s.VLANCommand() + "\n"

	// Neighbor entries are static, because ARP has no priority.
	addresses := []string{fmt.Sprintf("addr add %s/24 dev %s", Address(i), s.VLANDevice())}
	for j := range n.hosts {
		addresses = append(addresses,
			fmt.Sprintf("neigh add %s lladdr %s dev %s", Address(j), hardwareAddress(j), s.VLANDevice()))
	}
	script += batch("ip", addresses)

	if queue != Gates || i == n.ClientHost() {
		return script + batch("tc", n.ungatedQueue(s.Device, queue))
	}

	// Linux 6.1 stops the schedule when a child of taprio is replaced, so it is installed once more.
	gates := s.GateCommand(i) + "\n"
	return script + gates + batch("tc", []string{
		fmt.Sprintf("qdisc replace dev %s parent 100:1 %s", s.Device, shaper),
		fmt.Sprintf("qdisc replace dev %s parent 100:2 %s", s.Device, shaper),
	}) + gates
}

// ungatedQueue returns the arguments of the tc commands for a device without gates.
func (n *Network) ungatedQueue(device string, queue Queue) []string {
	commands := []string{fmt.Sprintf("qdisc add dev %s root handle 1: %s", device, shaper)}
	if queue != Priority {
		return commands
	}

	// Band 0 is served first.
	bands := strings.Fields(strings.Repeat("1 ", 16))
	bands[n.Schedule.Priority] = "0"
	return append(commands,
		fmt.Sprintf("qdisc add dev %s parent 1:1 prio bands 2 priomap %s", device, strings.Join(bands, " ")))
}

// batch returns a shell command that runs several commands of ip or tc in one process, because starting
// a process takes long under emulation.
func batch(program string, commands []string) string {
	return fmt.Sprintf("%s -batch - <<END\n%s\nEND\n", program, strings.Join(commands, "\n"))
}

// Close releases the namespaces. Each disappears once its last process and socket have gone.
func (n *Network) Close() error {
	var errs []error
	for _, namespace := range append(n.hosts, n.bridge) {
		if namespace != nil {
			errs = append(errs, namespace.Close())
		}
	}
	return errors.Join(errs...)
}

// Address returns the IP address of host i.
func Address(i int) string { return fmt.Sprintf("10.9.0.%d", i+1) }

func hardwareAddress(i int) string { return fmt.Sprintf("02:00:00:00:00:%02x", i+1) }

// Port returns the name of the switch's device that leads to host i.
func Port(i int) string { return fmt.Sprintf("port%d", i+1) }

// ClientHost returns the index of the host for remote clients, which has no gates.
func (n *Network) ClientHost() int { return n.Schedule.Members }

// Path returns the path of the network namespace of host i, for netns.Inside or nsenter.
func (n *Network) Path(i int) string { return pathOf(n.hosts[i]) }

// SwitchPath returns the path of the network namespace of the switch.
func (n *Network) SwitchPath() string { return pathOf(n.bridge) }

// Run runs a shell script on host i, and returns its standard output. The script ends at the first
// command that fails. The output is returned in that case too.
func (n *Network) Run(ctx context.Context, i int, script string) (string, error) {
	return runIn(ctx, n.hosts[i], script)
}

// Placement returns the cluster.Placement that runs member i on host i.
func (n *Network) Placement(i int, _ string) (cluster.Placement, error) {
	if i >= n.Schedule.Members {
		return cluster.Placement{}, fmt.Errorf("the schedule has slots for only %d members", n.Schedule.Members)
	}
	return cluster.Placement{Host: Address(i), Command: []string{"nsenter", "--net=" + n.Path(i)}}, nil
}

// DialLocal opens a TCP connection to an address from the host that has it, so that the connection
// crosses no link.
func (n *Network) DialLocal(ctx context.Context, address string) (net.Conn, error) {
	for i := range n.hosts {
		if strings.HasPrefix(address, Address(i)+":") {
			return n.Dial(ctx, i, address)
		}
	}
	return nil, fmt.Errorf("dial %s: no host of the emulated network has this address", address)
}

// DialRemote opens a TCP connection from the host for remote clients.
func (n *Network) DialRemote(ctx context.Context, address string) (net.Conn, error) {
	return n.Dial(ctx, n.ClientHost(), address)
}

// Dial opens a TCP connection from host i to an address, which must consist of an IP address and a port.
func (n *Network) Dial(ctx context.Context, i int, address string) (net.Conn, error) {
	return netns.Inside(n.Path(i), func() (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	})
}

// newNamespace creates a network namespace, which lasts at least until the file is closed.
func newNamespace() (namespace *os.File, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)

		// The thread is never unlocked, so it ends with this goroutine.
		runtime.LockOSThread()
		err = os.NewSyscallError("unshare", unix.Unshare(unix.CLONE_NEWNET))
		if err == nil {
			namespace, err = os.Open("/proc/thread-self/ns/net")
		}
	}()
	<-done
	return namespace, err
}

func pathOf(namespace *os.File) string {
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), namespace.Fd())
}

func runIn(ctx context.Context, namespace *os.File, script string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "nsenter", "--net="+pathOf(namespace), "sh", "-euc", script)
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w: %s, in the script:\n%s", err, strings.TrimSpace(stderr.String()), script)
	}
	return string(out), err
}
