package nemesis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// generatorArg is the first argument of a process that generates load. The fault and the endpoints follow.
	generatorArg = "generate-nemesis-load"
	// tokenVariable passes the clients' token to that process.
	tokenVariable = "RAFTDV_LOAD_TOKEN"
)

// A loadStart is the first output of a load generator. Its second and last output is a load.Requests.
type loadStart struct {
	Observed string
	Error    string
}

func init() {
	if len(os.Args) < 4 || os.Args[1] != generatorArg {
		return
	}
	if err := runGenerator(timeline.Fault(os.Args[2]), os.Args[3:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// runGenerator loads the endpoints until its input ends, which also happens if the parent process dies.
func runGenerator(f timeline.Fault, endpoints []string) error {
	c, err := newCrowd(endpoints, os.Getenv(tokenVariable))
	if err != nil {
		return err
	}

	var started loadStart
	started.Observed, err = c.start(context.Background(), f)
	if err != nil {
		started.Error = err.Error()
	}
	encoder := json.NewEncoder(os.Stdout)
	if err := encoder.Encode(started); err != nil {
		return err
	}

	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	return encoder.Encode(c.load.Requests())
}

// generateLoad loads the victims from another process. In this one, thousands of runnable goroutines would delay
// the caller's own clients and timers by seconds.
func generateLoad(ctx context.Context, v *victim) error {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", generatorArg, string(v.step.Fault))
	for _, m := range v.step.Members {
		cmd.Args = append(cmd.Args, v.scene.client(m).Endpoints()...)
	}
	cmd.Env = append(os.Environ(), tokenVariable+"="+v.Client().Token)
	cmd.Stderr = os.Stderr

	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		return fmt.Errorf("start the load generator: %w", err)
	}

	decoder := json.NewDecoder(output)
	v.heal = func(context.Context) (string, error) {
		var requests load.Requests
		if err := errors.Join(input.Close(), decoder.Decode(&requests), cmd.Wait()); err != nil {
			return "", fmt.Errorf("the load generator has failed: %w", err)
		}
		if v.step.Fault == timeline.Overload {
			v.results.Load = requests
		}
		return "in the load, " + requests.String(), nil
	}

	var started loadStart
	if err := decoder.Decode(&started); err != nil {
		return fmt.Errorf("wait for the load generator: %w", err)
	}
	if started.Error != "" {
		return errors.New(started.Error)
	}
	v.observed = started.Observed + " at " + v.step.Victims(v.scene.name)
	return nil
}
