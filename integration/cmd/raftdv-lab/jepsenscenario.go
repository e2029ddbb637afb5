package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v4"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/storm"
)

// A conflict names flags, separated by spaces, that cannot be combined with another one.
type conflict struct{ flags, remedy string }

// checkConflicts returns an error for each flag that is set although it conflicts with the flag named with.
func checkConflicts(cmd *cobra.Command, with string, conflicts []conflict) error {
	var errs []error
	for _, c := range conflicts {
		for flag := range strings.FieldsSeq(c.flags) {
			if cmd.Flags().Changed(flag) {
				errs = append(errs, fmt.Errorf("--%s conflicts with --%s: %s", flag, with, c.remedy))
			}
		}
	}
	return errors.Join(errs...)
}

// scenarioConflicts lists the flags that cannot be combined with --scenario.
var scenarioConflicts = []conflict{
	{flags: "nemesis nemesis-interval", remedy: "put the faults into the file's timeline"},
	{flags: "transport members", remedy: "set it in the file's matrix, and select cells with --where"},
	{flags: "priorities", remedy: "set the file's priorities"},
	{flags: "time-limit", remedy: "set the file's duration"},
	{flags: "assert availability", remedy: "it needs one fault at a time, so use --nemesis"},
	{flags: "parallel", remedy: "cells run one at a time, so omit it"},
}

// unusedScenarioKeys lists the keys of a scenario file that only raftdv-lab storm uses.
var unusedScenarioKeys = []struct{ key, reason string }{
	{key: "workload", reason: "--workload and --rate determine the load"},
	{key: "seeds", reason: "--seed and --test-count determine the seeds"},
	{key: "baseline", reason: "each cell is judged on its own"},
	{key: "claim", reason: "the checkers judge only consistency"},
	{key: "expect", reason: "the checkers determine the verdict"},
}

func checkScenarioConflicts(cmd *cobra.Command) error {
	if !cmd.Flags().Changed("scenario") {
		if cmd.Flags().Changed("where") {
			return errors.New("--where selects cells of a scenario: specify a --scenario")
		}
		return nil
	}
	return checkConflicts(cmd, "scenario", scenarioConflicts)
}

// planScenario returns a group of tests for each seed, with a test for each selected cell.
func (o *jepsenOptions) planScenario(out io.Writer, flags jepsen.Flags) ([][]*jepsen.Test, error) {
	if o.count < 1 {
		return nil, errors.New("no tests to run: --test-count must be positive")
	}
	spec, cells, err := o.readScenario(out)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(checkSweptFlags(spec, flags), checkSweptWorkload(spec)); err != nil {
		return nil, err
	}

	swept := spec.Swept(nil)
	groups := make([][]*jepsen.Test, o.count)
	for _, cell := range cells {
		first, err := o.testOfCell(spec, cell, swept)
		if err != nil {
			return nil, fmt.Errorf("cannot test the cell %v; change it, or select others with --where:\n%w", cell, err)
		}
		for n := range groups {
			t := *first
			t.Seed += uint64(n)
			groups[n] = append(groups[n], &t)
		}
	}
	return groups, nil
}

// readScenario returns the file of --scenario, and the cells that --where selects.
func (o *jepsenOptions) readScenario(out io.Writer) (*storm.Spec, []*storm.Cell, error) {
	text, err := storm.ReadScenario(o.scenario)
	if err != nil {
		return nil, nil, fmt.Errorf("--scenario: %w", err)
	}
	spec, err := storm.Parse(o.scenario, text)
	if err != nil {
		return nil, nil, err
	}
	where, err := spec.ParseWhere(o.where)
	if err != nil {
		return nil, nil, fmt.Errorf("--where: %w", err)
	}

	var cells []*storm.Cell
	for i := range spec.Cells {
		if cell := &spec.Cells[i]; cell.Matches(where) {
			cells = append(cells, cell)
		}
	}
	return spec, cells, noteUnusedKeys(out, text)
}

// testOfCell returns the test of a cell with the first seed.
func (o *jepsenOptions) testOfCell(spec *storm.Spec, cell *storm.Cell, swept []string) (*jepsen.Test, error) {
	cfg, err := spec.Processes(cell)
	if err != nil {
		return nil, err
	}
	flags, err := jepsen.ParseFlags(cfg.Args, nil)
	if err != nil {
		return nil, err
	}

	t := o.test
	t.Nemeses = nil
	t.Members = cfg.Members
	t.Priorities = cell.Priorities
	t.TimeLimit = cfg.Duration
	t.Transport = jepsen.DV
	if cfg.System == clusterbench.Stock {
		t.Transport = jepsen.Stock
	}
	if t.Concurrency, err = o.clients(t.Members); err != nil {
		return nil, err
	}

	t.Scenario = &jepsen.Scenario{
		Name:        spec.Name,
		File:        o.scenario,
		Flags:       flags,
		RTT:         cfg.RTT,
		Loss:        cfg.Loss,
		Distances:   cfg.Distances,
		FirstLeader: cfg.FirstLeader,
		WarmUp:      cfg.WarmUp,
		Timeline:    cfg.Timeline,
	}
	for _, name := range swept {
		t.Scenario.Cell = append(t.Scenario.Cell, name+"="+cell.Value(name))
	}
	return &t, t.Validate()
}

// checkSweptFlags refuses a flag that any cell sets, because an override would make the cells' names wrong.
func checkSweptFlags(spec *storm.Spec, flags jepsen.Flags) error {
	for i := range spec.Cells {
		// An error matters only if the cell is selected, and is then reported by testOfCell.
		cfg, _ := spec.Processes(&spec.Cells[i])
		for name := range flags {
			if slices.ContainsFunc(cfg.Args, func(arg string) bool { return strings.HasPrefix(arg, "--"+name+"=") }) {
				return fmt.Errorf("--%s is determined by the scenario: set it in the file's matrix", name)
			}
		}
	}
	return nil
}

// checkSweptWorkload refuses cells that differ in their workload, because their tests would be named after
// a load that they have not run.
func checkSweptWorkload(spec *storm.Spec) error {
	for _, cell := range spec.Cells {
		if first := &spec.Cells[0]; cell.Rate != first.Rate || cell.Size != first.Size {
			return errors.New("the scenario sweeps its workload, which this command does not run: " +
				"give the workload's variables one value each, and use --rate")
		}
	}
	return nil
}

// noteUnusedKeys prints the keys of a scenario file that have no effect on the tests.
func noteUnusedKeys(out io.Writer, text []byte) error {
	var keys map[string]yaml.Node
	if err := yaml.Unmarshal(text, &keys); err != nil {
		return err
	}

	for _, unused := range unusedScenarioKeys {
		if _, ok := keys[unused.key]; ok {
			fmt.Fprintf(out, "The scenario's key %s does not apply: %s.\n", unused.key, unused.reason)
		}
	}
	return nil
}
