package hosts

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// User is the account that ssh on the workstation logs in to. It can use Docker, and sudo without
	// a password.
	User = "tester"
	// WorkstationAddr is the workstation's IP address.
	WorkstationAddr = "10.0.0.1"
)

// A Network is a set of hosts and a workstation.
type Network struct {
	// Hosts are named m1, m2 and so on. Their addresses begin at 10.0.0.11, as in the documentation.
	Hosts []*Host

	workstation *guard.Guard
	sshDir      string // holds the workstation's key, configuration and ssh command
}

// A Mount makes a directory of this machine visible on every host.
type Mount struct {
	Source   string // an absolute path on this machine
	Target   string // an absolute path on the host, outside /tmp and /run
	Writable bool
}

// Require skips the test unless this machine can boot hosts.
func Require(tb testing.TB) {
	tb.Helper()
	cgroups := testenv.Requirement{Name: "cgroup v2", Probe: func() error {
		return exec.Command("findmnt", "--types", "cgroup2", "--options", "rw").Run()
	}}
	testenv.Require(tb, slices.Concat(
		testenv.Bridges(),
		testenv.Programs("mmdebstrap", "ssh", "ssh-keygen"),
		[]testenv.Requirement{cgroups, testenv.Kernel(5, 14)},
	)...)
}

// Boot boots count hosts, which run until the end of the test. If the test fails, it logs the end of
// each host's journal. Boot calls [Require].
func Boot(tb testing.TB, count int, mounts ...Mount) *Network {
	tb.Helper()
	Require(tb)
	rootfs, err := rootFS(tb.Context())
	if err != nil {
		testenv.SkipOrFail(tb, err.Error(), testenv.Debian()...)
	}

	n := &Network{
		workstation: startGuard(tb, "unshare", "--net", "sh", "-c", "echo ready && exec cat"),
		sshDir:      tb.TempDir(),
	}
	n.Run(tb, `
		ip link set lo up
		ip link add hub type bridge
		ip address add `+WorkstationAddr+`/24 dev hub
		ip link set hub up`)

	for i := range count {
		h := &Host{
			Name: fmt.Sprintf("m%d", 1+i),
			Addr: fmt.Sprintf("10.0.0.%d", 11+i),
		}
		h.powerOn(tb, rootfs, mounts)
		n.Hosts = append(n.Hosts, h)
	}
	for _, h := range n.Hosts {
		h.awaitBoot(tb)
		n.connect(tb, h)
	}
	n.configureSSH(tb)
	return n
}

// startGuard starts a guard that is closed at the end of the test.
func startGuard(tb testing.TB, args ...string) *guard.Guard {
	tb.Helper()
	g, err := guard.New(args...)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := g.Close(); err != nil {
			tb.Error(err)
		}
	})
	return g
}

// connect attaches h to the bridge. Kubernetes needs a default route, which ends at the workstation.
func (n *Network) connect(tb testing.TB, h *Host) {
	tb.Helper()
	n.Run(tb, fmt.Sprintf("ip link add %s up master hub type veth peer name eth0 netns %s", h.Name, h.pid))
	h.Run(tb, `
		ip address add `+h.Addr+`/24 dev eth0
		ip link set eth0 up
		ip route add default via `+WorkstationAddr)
}

// configureSSH lets the workstation log in to every host by its name or address.
func (n *Network) configureSSH(tb testing.TB) {
	tb.Helper()
	key := filepath.Join(n.sshDir, "key")
	n.Run(tb, fmt.Sprintf("ssh-keygen -q -t ed25519 -N '' -f %q", key))

	config := fmt.Appendf(nil, `User %s
IdentityFile %q
IdentityAgent none
UserKnownHostsFile /dev/null
StrictHostKeyChecking no
LogLevel ERROR
`, User, key)
	for _, h := range n.Hosts {
		config = fmt.Appendf(config, "Host %s\n\tHostName %s\n", h.Name, h.Addr)
		h.Run(tb, "useradd --create-home --shell /bin/bash --groups docker "+User)
		h.WriteFile(tb, "/etc/sudoers.d/"+User, User+" ALL=(ALL) NOPASSWD: ALL\n")
		h.Copy(tb, key+".pub", "/home/"+User+"/.ssh/authorized_keys")
	}
	configFile := filepath.Join(n.sshDir, "config")
	if err := os.WriteFile(configFile, config, 0o600); err != nil {
		tb.Fatal(err)
	}

	// ssh has no variable that selects a configuration, so a script takes its place in PATH.
	ssh, err := exec.LookPath("ssh")
	if err != nil {
		tb.Fatal(err)
	}
	script := fmt.Appendf(nil, "#!/bin/sh\nexec %q -F %q \"$@\"\n", ssh, configFile)
	if err := os.WriteFile(filepath.Join(n.sshDir, "ssh"), script, 0o755); err != nil {
		tb.Fatal(err)
	}
}

// Command returns a command that runs a program of this machine on the workstation, where "ssh m1"
// and "ssh 10.0.0.11" log in to the first host. The command's process is the program itself, so it can
// be sent signals. Its environment contains only PATH and HOME.
func (n *Network) Command(ctx context.Context, args ...string) *exec.Cmd {
	enter := []string{fmt.Sprintf("--net=/proc/%d/ns/net", n.workstation.Pid()), "--"}
	cmd := exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
	cmd.Env = []string{"PATH=" + n.sshDir + ":" + os.Getenv("PATH"), "HOME=" + n.sshDir}
	cmd.WaitDelay = outputDelay
	return cmd
}

// Try is like [Host.Try] for the workstation.
func (n *Network) Try(script string) (string, error) {
	return runScript("the workstation", n.Command, script)
}

// Run is like [Host.Run] for the workstation.
func (n *Network) Run(tb testing.TB, script string) string {
	tb.Helper()
	out, err := n.Try(script)
	if err != nil {
		tb.Fatal(err)
	}
	return out
}
