package storm

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Work is the main loop of a worker process. It reads a scenario from r, as a quoted string, and then the numbers of
// the trials to simulate. It writes each result to w as a line of CSV, and its faults as a line of JSON. Workers read
// no file, so an edit during a run cannot change their results.
func Work(r io.Reader, w io.Writer) error {
	debug.SetGCPercent(workerGC)
	debug.SetMemoryLimit(min(workerMemory, debug.SetMemoryLimit(-1)))

	input := bufio.NewReader(r)
	var text []byte
	if _, err := fmt.Fscanf(input, "%q\n", &text); err != nil {
		return fmt.Errorf("read the scenario: %w", err)
	}
	s, err := Parse(specFile, text)
	if err != nil {
		return err
	}

	for in := bufio.NewScanner(input); in.Scan(); {
		trial, err := strconv.ParseUint(in.Text(), 10, 64)
		if err != nil || trial >= s.Trials() {
			return fmt.Errorf("invalid simulation number %q: the experiment has %d simulations", in.Text(), s.Trials())
		}
		res, err := s.Simulate(trial)
		if err != nil {
			return err
		}
		if _, err := io.WriteString(w, line(s.row(&res))); err != nil {
			return err
		}
		if err := json.NewEncoder(w).Encode(res.Faults); err != nil {
			return err
		}
	}
	return nil
}

// A simulation needs little memory and keeps most of it until it ends, so workers collect garbage
// rarely. workerGC is the value of GOGC, and workerMemory the memory limit in bytes.
const (
	workerGC     = 1600
	workerMemory = 256 << 20
)

// A worker is a Runner that runs simulations in a child process. Separate processes allow parallel
// simulations despite raft's process-wide random source, and isolate crashes.
type worker struct {
	spec *Spec
	cmd  *exec.Cmd
	in   io.WriteCloser
	out  *bufio.Reader
	errs bytes.Buffer
}

// trialLimit is the wall-clock limit for one simulation. A worker that exceeds it is killed, and
// the simulation fails if its retry exceeds the limit too.
const trialLimit = 30 * time.Minute

// maxStderr limits how much of a failed worker's standard error is reported.
const maxStderr = 500

// NewWorker starts cmd, which must call Work on its standard input and output.
func (s *Spec) NewWorker(cmd *exec.Cmd) (Runner, error) {
	w := &worker{spec: s, cmd: cmd}
	cmd.Stderr = &w.errs
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not interrupt a trial.
	var err error
	if w.in, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	w.out = bufio.NewReader(out)
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start worker process: %w", err)
	}

	fmt.Fprintf(w.in, "%q\n", s.Text) // If the process has failed, Try says why.
	return w, nil
}

func (w *worker) Try(trial uint64) (r Result, err error) {
	late := time.AfterFunc(trialLimit, func() { _ = w.cmd.Process.Kill() })
	defer late.Stop()
	if _, err := fmt.Fprintln(w.in, trial); err != nil {
		return r, w.broken(err)
	}
	text, err := w.out.ReadBytes('\n')
	if err != nil {
		return r, w.broken(err)
	}
	faults, err := w.out.ReadBytes('\n')
	if err != nil {
		return r, w.broken(err)
	}

	if r, err = w.spec.parseLine(text); err != nil {
		return r, err
	}
	err = json.Unmarshal(faults, &r.Faults)
	return r, err
}

// broken waits for the process to exit and returns an error that includes its standard error.
func (w *worker) broken(err error) error {
	if exit := w.Close(); exit != nil {
		err = exit
	}
	said := strings.TrimSpace(w.errs.String())
	return fmt.Errorf("worker process failed: %w: %s", err, said[:min(len(said), maxStderr)])
}

// Close closes the worker's input and waits for the process to exit.
func (w *worker) Close() error {
	if w.cmd.ProcessState != nil {
		return nil
	}
	w.in.Close()
	return w.cmd.Wait()
}
