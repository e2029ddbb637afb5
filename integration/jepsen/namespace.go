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
)

const (
	// namespaceEnv tells the process in the namespaces that it is there, and its temporary folder.
	namespaceEnv = "RAFTDV_JEPSEN_INSIDE"
	// shutdownTimeout is how long that process may take to end when it is told to.
	shutdownTimeout = 30 * time.Second
)

// Run runs the test in dir, and writes its history and logs there. inside is a command that calls Inside with the folder that
// is appended to it. It runs in a network and a mount namespace of its own, and without root in a user namespace too: whatever
// ends it, the kernel removes its links and disks.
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
	tmp, err := os.MkdirTemp("", "raftdv-jepsen-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	runtime.LockOSThread() // the kernel tells of the parent's death by thread
	defer runtime.UnlockOSThread()
	start := func(user bool) (*exec.Cmd, error) {
		cmd := exec.CommandContext(ctx, inside[0], slices.Concat(inside[1:], []string{dir})...)
		cmd.Env, cmd.SysProcAttr = append(os.Environ(), namespaceEnv+"="+tmp), namespaces(user)
		cmd.Stdout = io.MultiWriter(log, out)
		cmd.Stderr = cmd.Stdout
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
		return fmt.Errorf("the test did not run to its end: %w: see %s", err, log.Name())
	}
	return nil
}

func namespaces(user bool) *syscall.SysProcAttr {
	// Go makes the mounts of a namespace private that it has unshared, and not those of one that it has cloned.
	attr := &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL, Setpgid: true}
	if user {
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	return attr
}

// namespaceError says which setting of this machine forbids namespaces.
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
			return fmt.Errorf("this machine refuses namespaces to the members: %w: allow them with sudo sysctl %s.%s=%s", err, s.group, s.name, s.allows)
		}
	}
	return fmt.Errorf("this machine refuses namespaces to the members: %w: run as root, or start the container with --privileged", err)
}
