package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// shimGrace is how long a test's wrapper process (shim) has to clean up before it is killed.
	shimGrace = 20 * time.Second
	// dumpGrace gives a test that has timed out the time to dump its goroutines.
	dumpGrace = 15 * time.Second
)

// A launcher runs each command under a wrapper process (shim) that kills leftover processes, and in
// its own network namespace if the machine allows it.
type launcher struct {
	self     string // path of this binary
	isolated bool
}

func newLauncher(ctx context.Context) (*launcher, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	l := &launcher{self: self, isolated: true}
	if _, err := l.run(ctx, command{limit: time.Minute}); err != nil {
		l.isolated = false
		_, err = l.run(ctx, command{limit: time.Minute})
		return l, err
	}
	return l, nil
}

// A command describes a process to run and its time limit.
type command struct {
	argv  []string
	dir   string
	env   []string
	limit time.Duration
	log   *os.File // receives stdout and stderr
}

// run runs c, waits until all of its descendants have exited, and reports how it exited. It returns
// an error if c could not be started or ctx is done.
func (l *launcher) run(ctx context.Context, c command) (exitReport, error) {
	lifeR, lifeW, err := os.Pipe()
	if err != nil {
		return exitReport{}, err
	}
	defer lifeW.Close()
	reportR, reportW, err := os.Pipe()
	if err != nil {
		lifeR.Close()
		return exitReport{}, err
	}
	defer reportR.Close()
	cmd := exec.CommandContext(ctx, l.self, c.argv...)
	cmd.Dir = c.dir
	cmd.Env = append(c.env, fmt.Sprintf("%s=%v", shimEnv, c.limit))
	if l.isolated {
		cmd.Env = append(cmd.Env, shimNetEnv+"=1")
	}
	cmd.Stdout, cmd.Stderr = c.log, c.log
	cmd.ExtraFiles = []*os.File{lifeR, reportW}
	cmd.SysProcAttr = l.attributes()
	cmd.Cancel = func() error { return cmd.Process.Signal(unix.SIGTERM) }
	cmd.WaitDelay = shimGrace
	err = cmd.Start()
	lifeR.Close()
	reportW.Close()
	if err != nil {
		return exitReport{}, err
	}
	var e exitReport
	derr := json.NewDecoder(reportR).Decode(&e)
	err = cmd.Wait()
	switch {
	case ctx.Err() != nil:
		return e, context.Cause(ctx)
	case derr != nil:
		return e, fmt.Errorf("the test's wrapper process exited without reporting a result: %w", errors.Join(derr, err))
	case e.Fault != "":
		return e, errors.New(e.Fault)
	}
	return e, nil
}

// attributes puts a test's wrapper process (shim) into its own process group, which shields it from
// Ctrl-C, and into a new network namespace. An unprivileged user also gets a user namespace, which
// grants the right to create the network namespace.
func (l *launcher) attributes() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{Setpgid: true}
	if !l.isolated {
		return a
	}
	a.Cloneflags = unix.CLONE_NEWNET
	if uid := os.Getuid(); uid != 0 {
		a.Cloneflags |= unix.CLONE_NEWUSER
		a.UidMappings = []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}}
		a.GidMappings = []syscall.SysProcIDMap{{ContainerID: os.Getgid(), HostID: os.Getgid(), Size: 1}}
	}
	return a
}

// cleanEnv returns this process's environment without the variables that configure etcd, raftdv or
// the tests.
func cleanEnv() []string {
	var env []string
	for _, kv := range os.Environ() {
		switch {
		case strings.HasPrefix(kv, "ETCD_"), strings.HasPrefix(kv, "ETCDCTL_"), strings.HasPrefix(kv, "RAFTDV_"):
		case strings.HasPrefix(kv, "TMPDIR="), strings.HasPrefix(kv, "E2E_TEST_MINIMAL="):
		default:
			env = append(env, kv)
		}
	}
	return env
}
