package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
)

// A Process is one run of a member, or of another binary that a test needs next to the members.
type Process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has exited and been reaped
	err  error         // result of Wait; valid once done is closed
}

// StartProcess starts a binary that is killed when this process exits, and appends its output to
// logPath. If prepare is not nil, it is called as described at [Placement.Prepare].
//
// The kernel sends the parent-death signal when the starting thread exits, so the goroutine that
// waits for the process stays locked to that thread.
func StartProcess(path string, args, env []string, logPath string, prepare func() error) (*Process, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}

	cmd := exec.Command(path, args...)
	cmd.Env = env
	cmd.Stdout = log
	cmd.Stderr = log
	// A separate process group shields the members from Ctrl-C in the terminal.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}

	p := &Process{cmd: cmd, done: make(chan struct{})}
	started := make(chan error)
	goLocked(func() {
		defer log.Close()
		var err error
		if prepare == nil {
			defer runtime.UnlockOSThread()
		} else {
			err = prepare() // the thread stays locked, so it exits with the goroutine
		}
		if err == nil {
			err = cmd.Start()
		}
		started <- err
		if err == nil {
			p.err = cmd.Wait()
			close(p.done)
		}
	})

	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", path, err)
	}
	return p, nil
}

// goLocked calls f in a new goroutine, which is locked to a thread other than the main thread. The main
// thread never exits, so it would keep a seccomp filter, and the goroutine that serves it, alive forever.
func goLocked(f func()) {
	go func() {
		runtime.LockOSThread()
		if syscall.Gettid() != syscall.Getpid() {
			f()
			return
		}

		// No other goroutine can run on the main thread while this one holds it.
		defer runtime.UnlockOSThread()
		moved := make(chan struct{})
		goLocked(func() {
			close(moved)
			f()
		})
		<-moved
	}()
}

// Pid returns the process ID.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Signal sends sig to the process. It returns os.ErrProcessDone if the process has exited.
func (p *Process) Signal(sig syscall.Signal) error { return p.cmd.Process.Signal(sig) }

// End sends sig and waits for the process to exit. If the process is still running after grace, End
// kills it.
func (p *Process) End(sig syscall.Signal, grace time.Duration) {
	if p.Signal(sig) != nil {
		return
	}
	if sig != syscall.SIGKILL {
		// A paused process must be resumed before it can handle the signal.
		_ = p.Signal(syscall.SIGCONT)
		t := time.NewTimer(grace)
		defer t.Stop()
		select {
		case <-p.done:
			return
		case <-t.C:
			_ = p.Signal(syscall.SIGKILL)
		}
	}
	<-p.done
}

// Running reports whether the process has not exited yet.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}
