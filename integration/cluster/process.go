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
	done chan struct{} // closed when it has ended and was waited for
	err  error         // how it ended; read after done
}

// StartProcess starts a binary that is killed when this process exits, and appends its output to
// logPath. If prepare is not nil, it is called as described at [Place.Prepare].
//
// The kernel delivers the parent's death by thread, so the thread that starts
// the process must live as long as it: the goroutine that waits holds it.
func StartProcess(path string, args, env []string, logPath string, prepare func() error) (*Process, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(path, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = env, log, log
	// A group of its own keeps a terminal's Ctrl-C away from the members.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	p := &Process{cmd: cmd, done: make(chan struct{})}
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		defer log.Close()
		var err error
		if prepare == nil {
			defer runtime.UnlockOSThread()
		} else {
			err = prepare() // the thread ends with the goroutine
		}
		if err == nil {
			err = cmd.Start()
		}
		started <- err
		if err == nil {
			p.err = cmd.Wait()
			close(p.done)
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", path, err)
	}
	return p, nil
}

// Signal sends sig; os.ErrProcessDone if the process has ended.
func (p *Process) Signal(sig syscall.Signal) error { return p.cmd.Process.Signal(sig) }

// End sends sig and waits for the process to end; what is still there after
// grace is killed.
func (p *Process) End(sig syscall.Signal, grace time.Duration) {
	if p.Signal(sig) != nil {
		return
	}
	if sig != syscall.SIGKILL {
		// A paused process acts on a signal only when it runs.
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
