//go:build e2e

package packaging

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"

	"github.com/raftdv/dv/integration/rig/guard"
)

// A Namespace is a pair of mount and network namespaces that exist until it is closed or this
// process exits.
type Namespace struct{ *guard.Guard }

// namespaceScript prepares a namespace for containers and keeps it alive until standard input is
// closed. It brings up loopback and mounts cgroup v2, which crun needs and a cgroup v1 machine
// lacks. Neither step affects the host.
const namespaceScript = `ip link set lo up && mount -t cgroup2 none /sys/fs/cgroup && echo ready && exec cat`

// NewNamespace creates a namespace, which requires root. The caller must close it.
func NewNamespace() (*Namespace, error) {
	g, err := guard.New("unshare", "--mount", "--net", "--propagation", "private", "sh", "-c", namespaceScript)
	if err != nil {
		return nil, fmt.Errorf("create namespace: %w", err)
	}
	return &Namespace{g}, nil
}

// NetPath returns the path of the network namespace in /proc.
func (n *Namespace) NetPath() string { return "/proc/" + n.pid() + "/ns/net" }

func (n *Namespace) pid() string { return strconv.Itoa(n.Pid()) }

// Command returns a command that runs args in the namespace.
func (n *Namespace) Command(ctx context.Context, args ...string) *exec.Cmd {
	enter := []string{"--target", n.pid(), "--mount", "--net", "--"}
	return exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
}

// Run runs args in the namespace and returns the combined output.
func (n *Namespace) Run(ctx context.Context, args ...string) (string, error) {
	out, err := n.Command(ctx, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// A Host is a network namespace that is attached to the bridge that NewHub creates, and has an
// address there.
type Host struct {
	*Namespace
	Addr string
}

// hubNet is the address prefix of the private network that NewHub creates. It matches the addresses
// in the examples and the documentation.
const hubNet = "10.0.0."

// NewHub creates a bridge that connects n hosts, with addresses starting at 10.0.0.11. The caller
// must close the hosts and then the hub.
func NewHub(ctx context.Context, n int) (hub *Namespace, hosts []*Host, err error) {
	if hub, err = NewNamespace(); err != nil {
		return nil, nil, err
	}
	_, err = hub.Run(ctx, "sh", "-c", "ip link add hub type bridge && ip link set hub up")
	for i := 11; i < 11+n && err == nil; i++ {
		var h *Host
		if h, err = join(ctx, hub, i); h != nil {
			hosts = append(hosts, h)
		}
	}
	if err != nil {
		for _, h := range hosts {
			h.Close()
		}
		hub.Close()
		return nil, nil, err
	}
	return hub, hosts, nil
}

func join(ctx context.Context, hub *Namespace, i int) (*Host, error) {
	ns, err := NewNamespace()
	if err != nil {
		return nil, err
	}
	h := &Host{Namespace: ns, Addr: hubNet + strconv.Itoa(i)}
	port := fmt.Sprintf("port%d", i)
	if _, err := hub.Run(ctx, "sh", "-c", fmt.Sprintf(
		"ip link add %[1]s type veth peer name eth0 netns %[2]s && ip link set %[1]s master hub up", port, ns.pid())); err != nil {
		return h, err
	}
	_, err = ns.Run(ctx, "sh", "-c", "ip addr add "+h.Addr+"/24 dev eth0 && ip link set eth0 up")
	return h, err
}

// innerNet is the address prefix of the network between a host and a namespace behind its NAT.
const innerNet = "172.20.0."

// natRules forwards a host's peer and client ports to the namespace behind it, and masquerades that
// namespace's outgoing traffic.
const natRules = `table ip mapping {
  chain in { type nat hook prerouting priority dstnat; iif eth0 meta l4proto { tcp, udp } th dport { 2379, 2380 } dnat to ` + innerNet + `2; }
  chain out { type nat hook postrouting priority srcnat; oif eth0 masquerade; }
}`

// NewNATNamespace creates a network namespace that reaches other hosts through h, like a container
// with published ports. The port numbers are not changed. The caller must close the namespace
// before h.
func (h *Host) NewNATNamespace(ctx context.Context) (*Host, error) {
	ns, err := NewNamespace()
	if err != nil {
		return nil, err
	}
	inner := &Host{Namespace: ns, Addr: h.Addr}
	_, err = h.Run(ctx, "sh", "-c", "ip link add inner type veth peer name eth0 netns "+ns.pid()+
		" && ip addr add "+innerNet+"1/24 dev inner && ip link set inner up && echo 1 >/proc/sys/net/ipv4/ip_forward")
	if err == nil {
		_, err = ns.Run(ctx, "sh", "-c", "ip addr add "+innerNet+"2/24 dev eth0 && ip link set eth0 up && ip route add default via "+innerNet+"1")
	}
	if err == nil {
		err = h.Firewall(ctx, natRules)
	}
	if err != nil {
		ns.Close()
		return nil, err
	}
	return inner, nil
}
