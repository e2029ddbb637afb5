package existing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/rig/yamlfile"
)

const (
	// commandTimeout bounds each script, including the login to its host.
	commandTimeout = time.Minute
	// outputTimeout bounds the wait for the output of a process that a script has left in the background.
	outputTimeout = 200 * time.Millisecond
)

// allowedFaults lists the faults that can have commands. None of them touches a member's data.
var allowedFaults = []timeline.Fault{timeline.Kill, timeline.Terminate, timeline.Pause, timeline.Crash, timeline.Cut}

// Commands maps faults to the user's shell scripts. docs/research/jepsen.md describes the file and the variables.
type Commands struct {
	// Shell is a local command that runs the script on its standard input for one member.
	Shell string `yaml:"shell"`
	// Prelude precedes every script.
	Prelude string `yaml:"prelude"`
	// Check runs for every member before the first fault.
	Check string `yaml:"check"`
	// PID prints the ID of the process on which the faults act, such as the main process of a unit.
	PID    string                     `yaml:"pid"`
	Faults map[timeline.Fault]Scripts `yaml:"faults"`

	path string
}

// Scripts begin and end a fault. Repair also runs if Inject has failed, and may run more than once.
type Scripts struct {
	Inject string `yaml:"inject"`
	Repair string `yaml:"repair"`
}

// ReadCommands reads a file of commands. Its error lists all problems of the file.
func ReadCommands(path string) (*Commands, error) {
	text, err := yamlfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("read the fault commands: %w", err)
	}

	if _, mistake := yamlfile.Parse(text); mistake != nil {
		return nil, fmt.Errorf("%s:%d:%d: %s", path, mistake.Line, mistake.Column, mistake.Cause)
	}

	c := &Commands{path: path}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(c); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w\nUse the keys shell, prelude, check, pid and faults, as in ssh.yaml", path, err)
	}
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

func (c *Commands) validate() error {
	isBlank := func(script string) bool { return strings.TrimSpace(script) == "" }

	var errs []error
	if isBlank(c.Shell) {
		errs = append(errs, errors.New(`the key shell is missing: use sh, or a command like ssh "$HOST" sh`))
	}
	if isBlank(c.PID) {
		errs = append(errs, errors.New("the key pid is missing, so the faults could hit another etcd: "+
			"give it a script that prints the process ID of the unit or container, as in ssh.yaml"))
	}
	if len(c.Faults) == 0 {
		errs = append(errs, fmt.Errorf("the key faults is missing: give it any of %v", allowedFaults))
	}

	for _, fault := range slices.Sorted(maps.Keys(c.Faults)) {
		scripts := c.Faults[fault]
		if !slices.Contains(allowedFaults, fault) {
			errs = append(errs, fmt.Errorf("the fault %s cannot have commands: use any of %v", fault, allowedFaults))
		} else if isBlank(scripts.Inject) || isBlank(scripts.Repair) {
			errs = append(errs, fmt.Errorf("the fault %s lacks a script: give it both inject and repair", fault))
		}
	}
	return errors.Join(errs...)
}

// Require returns an error unless there are commands for a fault. The error uses the name by which the user
// has asked for it, such as partition for a cut.
func (c *Commands) Require(name string, fault timeline.Fault) error {
	if !slices.Contains(allowedFaults, fault) {
		return fmt.Errorf("%s is not allowed on an existing cluster: use faults that stop processes or cut links", name)
	}
	if _, ok := c.Faults[fault]; !ok {
		return fmt.Errorf("%s has no command: add the fault %s to %s", name, fault, c.path)
	}
	return nil
}

// show prints everything that runs for the given faults.
func (c *Commands) show(w io.Writer, faults []timeline.Fault) {
	section := func(title, script string) {
		if script == "" {
			return
		}
		fmt.Fprintf(w, "  %s:\n", title)
		for line := range strings.SplitSeq(strings.TrimSpace(script), "\n") {
			fmt.Fprintf(w, "    %s\n", line)
		}
	}

	fmt.Fprintf(w, "These commands from %s will run:\n", c.path)
	section("shell", c.Shell)
	section("prelude", c.Prelude)
	section("check", c.Check)
	section("pid, after which that process's write-ahead log is read", c.PID)
	for _, fault := range allowedFaults {
		if slices.Contains(faults, fault) {
			section("inject "+string(fault), c.Faults[fault].Inject)
			section("repair "+string(fault), c.Faults[fault].Repair)
		}
	}
}

// variables holds the variables of a script. No value contains a quote.
type variables map[string]string

// String returns the variables as assignments for a shell.
func (v variables) String() string {
	var assignments []string
	for _, name := range slices.Sorted(maps.Keys(v)) {
		assignments = append(assignments, name+"='"+v[name]+"'")
	}
	return strings.Join(assignments, " ")
}

// run runs a script and returns its output. It cannot be canceled, because a remote script would continue.
func (c *Commands) run(script string, vars variables) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()

	// The braces keep a shell from running a truncated script, and a command from consuming the rest of it.
	export := "export " + vars.String() + "\n"
	cmd := exec.CommandContext(ctx, "sh", "-c", export+c.Shell)
	cmd.Stdin = strings.NewReader("{\nset -eu\n" + export + c.Prelude + "\n" + script + "\n} </dev/null\n")

	// In a session of its own, the command does not receive Ctrl-C, and cannot wait for a password.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = outputTimeout

	raw, err := cmd.CombinedOutput()
	output := strings.TrimSpace(string(raw))
	if err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return output, nil
	}

	if ctx.Err() != nil {
		err = fmt.Errorf("the script did not end within %v", commandTimeout)
	}
	if output != "" {
		err = fmt.Errorf("%w: %s", err, output)
	}
	return "", err
}
