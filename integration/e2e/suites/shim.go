package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Each test runs under a shim, which is this binary acting as the subreaper of all processes that
// the test starts. etcd's tests put each server in its own session, so neither a process group
// signal nor a hangup reaches all of them. Orphans are reparented to the shim, which kills them by
// process ID.
//
// The shim kills all its descendants when the test exits or times out, when it receives SIGTERM,
// and when the main process exits for any reason, which it detects as EOF on lifelineFD.

const (
	shimEnv      = "RAFTDV_SUITES_SHIM" // time limit of the test
	shimNetEnv   = "RAFTDV_SUITES_NET"  // if set, the shim configures its network namespace
	lifelineFD   = 3
	reportFD     = 4
	exitShim     = 125 // the shim itself failed
	exitBySignal = 128 // the signal number is added to this
)

// An exitReport describes how a test's process exited. The shim writes it to reportFD.
type exitReport struct {
	Exit     int      `json:"exit"`
	TimedOut bool     `json:"timed_out,omitempty"`
	Left     []string `json:"left,omitempty"` // names of processes that the test left running
	Fault    string   `json:"fault,omitempty"`
}

// shim runs argv and returns when it and all of its descendants have exited.
func shim(argv []string) int {
	var e exitReport
	if err := runShim(argv, &e); err != nil {
		e.Exit, e.Fault = exitShim, err.Error()
	}
	_ = json.NewEncoder(os.NewFile(reportFD, "report")).Encode(e)
	return e.Exit
}

func runShim(argv []string, e *exitReport) error {
	limit, err := time.ParseDuration(os.Getenv(shimEnv))
	if err != nil {
		return err
	}
	if os.Getenv(shimNetEnv) != "" {
		if err := bringUpNetwork(); err != nil {
			return fmt.Errorf("set up the test's network namespace: %w", err)
		}
	}
	os.Unsetenv(shimEnv)
	os.Unsetenv(shimNetEnv)
	if len(argv) == 0 {
		return nil // without a command, the caller is only checking that this wrapper process can start
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return err
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		return err
	}
	p, err := os.StartProcess(argv[0], argv, &os.ProcAttr{
		Files: []*os.File{null, os.Stdout, os.Stderr},
		Sys:   &syscall.SysProcAttr{Setpgid: true},
	})
	if err != nil {
		return err
	}
	var late atomic.Bool
	go func() {
		late.Store(waitForEnd(limit))
		_ = unix.Kill(-p.Pid, unix.SIGKILL)
		_ = unix.Kill(p.Pid, unix.SIGKILL)
	}()
	reap(p.Pid, e)
	e.TimedOut = late.Load()
	return nil
}

// waitForEnd blocks until the test must be killed, and reports whether the reason is its time
// limit.
func waitForEnd(limit time.Duration) (timedOut bool) {
	told := make(chan os.Signal, 1)
	signal.Notify(told, unix.SIGTERM, unix.SIGINT, unix.SIGHUP)
	gone := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, os.NewFile(lifelineFD, "lifeline"))
		close(gone)
	}()
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-told:
	case <-gone:
	case <-t.C:
		return true
	}
	return false
}

// reap waits for the main process, and then kills and reaps all remaining descendants. It rescans
// after every exit, because the children of a dead process are reparented to the shim.
func reap(main int, e *exitReport) {
	ended := false
	for {
		var ws unix.WaitStatus
		pid, err := unix.Wait4(-1, &ws, 0, nil)
		switch {
		case err == unix.EINTR:
			continue
		case err != nil:
			return // ECHILD means that no children remain
		}
		if pid == main {
			ended = true
			e.Exit = exitCode(ws)
			e.Left = names(children())
		}
		if ended {
			for _, c := range children() {
				_ = unix.Kill(c, unix.SIGKILL)
			}
		}
	}
}

func exitCode(ws unix.WaitStatus) int {
	if ws.Signaled() {
		return exitBySignal + int(ws.Signal())
	}
	return ws.ExitStatus()
}

// children returns the IDs of this process's children.
func children() []int {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	self := os.Getpid()
	var pids []int
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err == nil && parent(pid) == self {
			pids = append(pids, pid)
		}
	}
	return pids
}

// parent returns the parent ID of a live process, or 0 if the process has exited.
func parent(pid int) int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	// The command name is in parentheses and may contain any character.
	_, rest, _ := strings.Cut(string(text[bytes.LastIndexByte(text, ')')+1:]), " ")
	fields := strings.Fields(rest)
	if len(fields) < 2 || fields[0] == "Z" {
		return 0
	}
	ppid, _ := strconv.Atoi(fields[1])
	return ppid
}

func names(pids []int) []string {
	var all []string
	for _, pid := range pids {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		if err == nil {
			all = append(all, strings.TrimSpace(string(text)))
		}
	}
	return all
}
