package jepsen

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
)

const (
	// namespaceEnv is the environment variable that marks the child process. Its value is the
	// child's temporary directory.
	namespaceEnv = "RAFTDV_JEPSEN_INSIDE"
	// shutdownTimeout is how long the child process may take to exit after SIGTERM.
	shutdownTimeout = 30 * time.Second
)

// Run runs the test in dir, and writes its history and logs there.
//
// The command inside is started with dir as an additional argument, and must pass it to
// [RunInNamespace]. The command runs in new network and mount namespaces, and also in a new user
// namespace if the caller is not root. The kernel therefore removes the test's links and disks no
// matter how the command exits.
func Run(ctx context.Context, dir string, inside []string, out io.Writer) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(dir, runLogFile))
	if err != nil {
		return err
	}
	defer log.Close()
	tmp, inUse, remove, err := makeTempDir()
	if err != nil {
		return err
	}
	defer remove()
	runtime.LockOSThread() // Pdeathsig fires when the parent thread exits, not the parent process.
	defer runtime.UnlockOSThread()
	start := func(user bool) (*exec.Cmd, error) {
		cmd := exec.CommandContext(ctx, inside[0], slices.Concat(inside[1:], []string{dir})...)
		cmd.Env, cmd.SysProcAttr = append(os.Environ(), namespaceEnv+"="+tmp), namespaces(user)
		cmd.Stdout = io.MultiWriter(log, out)
		cmd.Stderr = cmd.Stdout
		cmd.ExtraFiles = []*os.File{inUse}
		cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGTERM) }, shutdownTimeout
		return cmd, cmd.Start()
	}
	cmd, err := start(false)
	if errors.Is(err, syscall.EPERM) {
		cmd, err = start(true)
	}
	if err != nil {
		return namespaceError(err)
	}
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("the test did not complete: %w: see %s", err, log.Name())
	}
	return nil
}

// makeTempDir creates a temporary directory, which remove removes. If this process is killed first,
// as by a second Ctrl-C, a shell removes it once all processes that inherited inUse have exited.
func makeTempDir() (dir string, inUse *os.File, remove func(), err error) {
	unused, inUse, err := os.Pipe()
	if err != nil {
		return "", nil, nil, err
	}
	defer unused.Close()

	dir, err = os.MkdirTemp("", "raftdv-jepsen-")
	if err != nil {
		return "", nil, nil, errors.Join(err, inUse.Close())
	}
	cleaner := exec.Command("sh", "-c", `read _; rm -rf -- "$0"`, dir)
	cleaner.Stdin = unused
	cleaner.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not reach it.
	if err := cleaner.Start(); err != nil {
		return "", nil, nil, errors.Join(err, inUse.Close(), os.Remove(dir))
	}

	return dir, inUse, func() {
		fmt.Fprintln(inUse) // The shell need not wait for other processes.
		inUse.Close()
		_ = cleaner.Wait() // The test's result matters more than a directory that remains.
	}, nil
}

// setUpNamespace prepares the namespaces of the child process that [Run] has started. It returns a
// temporary directory, which Run removes.
func setUpNamespace() (tmp string, err error) {
	tmp = os.Getenv(namespaceEnv)
	if tmp == "" {
		return "", errors.New("this command is internal: run raftdv-lab jepsen instead")
	}
	if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}}); err != nil {
		return "", namespaceError(err)
	}
	return tmp, nil
}

func namespaces(user bool) *syscall.SysProcAttr {
	// The mount namespace is unshared instead of cloned, because only then does Go make its mounts
	// private.
	attr := &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET,
		Unshareflags: syscall.CLONE_NEWNS,
		Pdeathsig:    syscall.SIGKILL,
		Setpgid:      true,
	}
	if user {
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	return attr
}

// namespaceError wraps a failure to create namespaces with the setting that probably caused it and
// with a remedy.
func namespaceError(err error) error { return explainNamespaceError("/proc/sys", err) }

func explainNamespaceError(sys string, err error) error {
	for _, s := range []struct{ group, name, forbids, allows string }{
		{"kernel", "unprivileged_userns_clone", "0", "1"},
		{"kernel", "apparmor_restrict_unprivileged_userns", "1", "0"},
		{"user", "max_user_namespaces", "0", "10000"},
		{"user", "max_net_namespaces", "0", "10000"},
		{"user", "max_mnt_namespaces", "0", "10000"},
	} {
		if value, _ := os.ReadFile(filepath.Join(sys, s.group, s.name)); string(value) == s.forbids+"\n" {
			return fmt.Errorf("create namespaces for the members: %w: allow them with sudo sysctl %s.%s=%s", err, s.group, s.name, s.allows)
		}
	}
	return fmt.Errorf("create namespaces for the members: %w: run as root, or start the container with --privileged", err)
}
