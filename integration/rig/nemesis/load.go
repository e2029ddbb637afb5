package nemesis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
)

// The kinds of load.
const (
	watcherLoad  = "watchers"
	passwordLoad = "passwords"
	putLoad      = "puts"
)

// loads maps each kind of load to a function that starts it and describes it.
var loads = map[string]func(*crowd, context.Context) (observed string, err error){
	watcherLoad:  (*crowd).watch,
	passwordLoad: (*crowd).hashPasswords,
	putLoad:      (*crowd).put,
}

// A loadStart is the first output of a load generator. Its second and last output is a Requests.
type loadStart struct {
	Observed string
	Error    string
}

// GenerateLoad is the main function of [Scene.LoadGenerator]. It loads the endpoints until its input
// ends, which also happens if the parent process dies.
func GenerateLoad(ctx context.Context, kind string, endpoints []string, in io.Reader, out io.Writer) error {
	begin, known := loads[kind]
	if !known {
		return fmt.Errorf("the load %q is unknown: this command is internal", kind)
	}
	c, err := newCrowd(endpoints)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var started loadStart
	started.Observed, err = begin(c, ctx)
	if err == nil {
		err = observe(ctx, c.served)
	}
	if err != nil {
		started.Error = err.Error()
	}
	encoder := json.NewEncoder(out)
	if err := encoder.Encode(started); err != nil {
		return err
	}

	if _, err := io.Copy(io.Discard, in); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return encoder.Encode(c.requests)
}

// generate returns an injector that loads the victims from another process. In this one, thousands of
// runnable goroutines would delay the caller's own clients and timers by seconds.
func generate(kind string) injector {
	return func(ctx context.Context, s *Scene, in *Injection) error {
		args := slices.Concat(s.LoadGenerator[1:], []string{kind})
		for _, h := range in.victims {
			args = append(args, h.Member.ClientURL)
		}
		cmd := exec.CommandContext(ctx, s.LoadGenerator[0], args...)
		cmd.Stderr = os.Stderr

		input, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		output, err := cmd.StdoutPipe()
		if err != nil {
			return err
		}
		if err := cmd.Start(); err != nil {
			return fmt.Errorf("start the load generator: %w", err)
		}

		decoder := json.NewDecoder(output)
		in.heal = func(context.Context) (string, error) {
			if err := errors.Join(input.Close(), decoder.Decode(&in.Load), cmd.Wait()); err != nil {
				return "", fmt.Errorf("the load generator has failed: %w", err)
			}
			return fmt.Sprintf("%d of %d requests of the load failed", in.Load.Failed, in.Load.Sent), nil
		}

		var started loadStart
		if err := decoder.Decode(&started); err != nil {
			return fmt.Errorf("wait for the load generator: %w", err)
		}
		if started.Error != "" {
			return errors.New(started.Error)
		}
		in.Observed = started.Observed + " at " + names(in.victims)
		return nil
	}
}
