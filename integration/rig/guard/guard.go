package guard

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// closeTimeout bounds how long a guard may take to clean up before it is killed.
const closeTimeout = 20 * time.Second

// ErrUnavailable is wrapped by errors about resources that this machine or user cannot create.
var ErrUnavailable = errors.New("unavailable on this machine")

// RequireRoot returns an error that wraps ErrUnavailable unless the caller is root and all programs
// are in PATH. The argument what names the resource in the error.
func RequireRoot(what string, programs ...string) error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("%s is %w: root privileges are required", what, ErrUnavailable)
	}
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			return fmt.Errorf("%s is %w: %w", what, ErrUnavailable, err)
		}
	}
	return nil
}

// A Guard is a child process that cleans up when its standard input is closed. That happens when
// Close is called or when this process exits for any reason. A Guard is not safe for concurrent
// use.
type Guard struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stderr bytes.Buffer
}

// New starts a guard and waits until it is ready. The command must print the line "ready" and then
// read its standard input until EOF.
func New(args ...string) (*Guard, error) {
	g := &Guard{cmd: exec.Command(args[0], args[1:]...)}
	var err error
	if g.stdin, err = g.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := g.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	g.cmd.Stderr = &g.stderr
	// A separate process group protects the guard from a Ctrl-C in the terminal.
	g.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := g.cmd.Start(); err != nil {
		return nil, err
	}
	if line, err := bufio.NewReader(stdout).ReadString('\n'); line != "ready\n" {
		closed := g.Close()
		return nil, fmt.Errorf("%s did not report that it is ready: %v: %v", args[0], err, closed)
	}
	return g, nil
}

// Pid returns the process ID of the guard.
func (g *Guard) Pid() int { return g.cmd.Process.Pid }

// WriteLinef writes a formatted line to the standard input of a guard that accepts commands.
func (g *Guard) WriteLinef(format string, args ...any) error {
	_, err := fmt.Fprintf(g.stdin, format+"\n", args...)
	return err
}

// Close closes the guard's standard input and waits until the guard has cleaned up.
func (g *Guard) Close() error {
	g.stdin.Close()
	late := time.AfterFunc(closeTimeout, func() { _ = g.cmd.Process.Kill() })
	defer late.Stop()
	if err := g.cmd.Wait(); err != nil {
		return fmt.Errorf("cleanup process %q failed: %w: %s", g.cmd.Args[len(g.cmd.Args)-1], err, bytes.TrimSpace(g.stderr.Bytes()))
	}
	return nil
}
