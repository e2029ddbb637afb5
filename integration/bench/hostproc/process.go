package hostproc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"

	"github.com/raftdv/dv/integration/rig/measure"
)

// listenerFD is the descriptor on which a process inherits its listener.
const listenerFD = 3

// A Process is a running child process. It is not safe for concurrent use.
type Process struct {
	// Addr is the address of the process's listener.
	Addr string

	cmd    *exec.Cmd
	enc    *json.Encoder
	dec    *json.Decoder
	stderr bytes.Buffer
}

// Loopback listens on a free port of the loopback interface.
func Loopback() (*net.TCPListener, error) {
	return net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
}

// Start runs a command, which inherits the listener that listen returns.
func Start(ctx context.Context, command []string, listen func() (*net.TCPListener, error)) (*Process, error) {
	l, err := listen()
	if err != nil {
		return nil, err
	}
	defer l.Close()
	f, err := l.File()
	if err != nil {
		return nil, err
	}
	defer f.Close()
	p := &Process{Addr: l.Addr().String(), cmd: exec.CommandContext(ctx, command[0], command[1:]...)}
	p.cmd.ExtraFiles, p.cmd.Stderr = []*os.File{f}, &p.stderr
	in, inErr := p.cmd.StdinPipe()
	out, outErr := p.cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	p.enc, p.dec = json.NewEncoder(in), json.NewDecoder(out)
	return p, p.cmd.Start()
}

// Listener returns the inherited listener in a child process. It may be called only once.
func Listener() (net.Listener, error) {
	f := os.NewFile(listenerFD, "listener")
	l, err := net.FileListener(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("inherit the listener: %w", err)
	}
	return l, nil
}

// Signal sends a signal to the process.
func (p *Process) Signal(sig os.Signal) error { return p.cmd.Process.Signal(sig) }

// Kill ends the process and waits for it.
func (p *Process) Kill() {
	// The errors say only that the process was killed or had exited.
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// Each sends a message to every process, and then waits for their answers.
func Each(all []*Process, message func(i int) any) (Answers, error) {
	failed := func(p *Process, err error) error {
		p.Kill()
		return fmt.Errorf("a host process failed: %w: %s", err, bytes.TrimSpace(p.stderr.Bytes()))
	}
	for i, p := range all {
		if err := p.enc.Encode(message(i)); err != nil {
			return nil, failed(p, err)
		}
	}
	answers := make(Answers, len(all))
	for i, p := range all {
		if err := p.dec.Decode(&answers[i]); err != nil {
			return nil, failed(p, err)
		}
	}
	return answers, nil
}

// Answers holds one answer for each process.
type Answers []measure.Numbers

// Of returns the named value of each answer.
func (a Answers) Of(name string) (v measure.Values) {
	for _, n := range a {
		v = append(v, n[name])
	}
	return v
}
