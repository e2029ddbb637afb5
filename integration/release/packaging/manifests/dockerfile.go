package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/linter"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
)

// dockerfile parses a Dockerfile with BuildKit and returns its last stage. It treats linter
// warnings as errors.
func dockerfile(file string) ([]Container, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	parsed, err := parser.Parse(bytes.NewReader(text))
	if err != nil {
		return nil, inFile(file, err)
	}
	var errs []error
	lint := linter.New(&linter.Config{Warn: func(rule, _, _, message string, at []parser.Range) {
		errs = append(errs, fmt.Errorf("%s: %s at %v", rule, message, at))
	}})
	stages, _, err := instructions.Parse(parsed.AST, lint)
	if err != nil {
		return nil, inFile(file, err)
	}
	for _, w := range parsed.Warnings {
		errs = append(errs, errors.New(w.Short))
	}
	if err := errors.Join(append(errs, checkCopySources(stages))...); err != nil {
		return nil, inFile(file, err)
	}
	return []Container{lastStage(file, stages[len(stages)-1])}, nil
}

// checkCopySources verifies that every COPY --from names an earlier stage.
func checkCopySources(stages []instructions.Stage) error {
	var names []string
	var errs []error
	for _, s := range stages {
		for _, c := range s.Commands {
			if c, ok := c.(*instructions.CopyCommand); ok && c.From != "" && !slices.Contains(names, c.From) {
				errs = append(errs, fmt.Errorf("COPY --from=%s does not name an earlier stage: want one of %q", c.From, names))
			}
		}
		names = append(names, s.Name)
	}
	return errors.Join(errs...)
}

func lastStage(file string, s instructions.Stage) Container {
	c := Container{File: file, Name: s.Name, Image: s.BaseName}
	for _, command := range s.Commands {
		switch command := command.(type) {
		case *instructions.CmdCommand:
			c.Command = command.CmdLine
		case *instructions.EnvCommand:
			for _, kv := range command.Env {
				c.Env = append(c.Env, Var{Name: kv.Key, Value: kv.Value})
			}
		case *instructions.ExposeCommand:
			c.Ports = append(c.Ports, command.Ports...)
		case *instructions.WorkdirCommand:
			c.Dir = command.Path
		}
	}
	return c
}
