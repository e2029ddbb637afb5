package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
)

// existingConflicts lists the flags that cannot be combined with --endpoints.
var existingConflicts = []conflict{
	{flags: "transport members priorities dv stock", remedy: "the cluster determines that, so omit it"},
	{flags: "assert availability parallel", remedy: "it needs clusters that the tool starts, so omit it"},
	{flags: "test-count resume", remedy: "run the command once for each test"},
}

func checkExistingConflicts(cmd *cobra.Command, memberFlags []string) error {
	err := checkExistingFlags(cmd, existingConflicts)
	if cmd.Flags().Changed("endpoints") && len(memberFlags) > 0 {
		return errors.Join(err, errors.New("flags for the members conflict with --endpoints: set them on your hosts"))
	}
	return err
}

// runExisting tests the cluster at --endpoints.
func (o *jepsenOptions) runExisting(cmd *cobra.Command) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	if err := adminclient.ApplyEnvironment(cmd.Flags()); err != nil {
		return err
	}
	limits, err := o.limits()
	if err != nil {
		return err
	}
	t, faults, err := o.planExisting(out)
	if err != nil {
		return cli.Usage(err)
	}

	cluster, err := existing.Open(ctx, o.existing)
	if err != nil {
		return err
	}
	t.UseExisting(cluster)
	fmt.Fprintln(out, t.Command())
	describeCluster(out, cluster)

	var control *existing.Control
	if faults != nil {
		control, err = cluster.Control(ctx, *faults)
		if err != nil {
			return errors.Join(err, cluster.Close())
		}
	}

	dir, runErr := jepsen.Store(o.store).Create(t, time.Now())
	if runErr == nil {
		runErr = jepsen.RunExisting(ctx, dir, cluster, control, out)
	}
	fmt.Fprintln(out, "Removing the test's keys and leases.")
	closeErr := cluster.Close()
	if runErr != nil {
		return errors.Join(runErr, closeErr)
	}

	// The history is worth checking even if the keys remain.
	entry, err := jepsen.Check(ctx, dir, limits)
	if err != nil {
		return errors.Join(err, closeErr)
	}
	writeEntry(out, entry)
	entries := []jepsen.Entry{entry}
	if err := o.writeTables(out, entries); err != nil {
		return errors.Join(err, closeErr)
	}
	return errors.Join(verdictOf(entries), closeErr)
}

// planExisting returns a valid test that lacks only the description of its cluster, and its faults if it has any.
func (o *jepsenOptions) planExisting(out io.Writer) (*jepsen.Test, *existing.FaultPlan, error) {
	if o.faults == "" {
		t, err := o.existingTest(out, jepsen.Nemeses())
		return t, nil, err
	}

	commands, err := existing.ReadCommands(o.faults)
	if err != nil {
		return nil, nil, err
	}
	t, err := o.existingTest(out, jepsen.NemesesWith(commands))
	if err != nil {
		return nil, nil, err
	}

	faults, err := t.FaultPlan(commands)
	faults.Log = out
	faults.Grace = graceAt(out)
	return t, &faults, err
}

// existingTest returns the test that the flags describe. The argument all is the meaning of --nemesis=all.
func (o *jepsenOptions) existingTest(out io.Writer, all []string) (*jepsen.Test, error) {
	if err := o.existing.Validate(); err != nil {
		return nil, err
	}

	t := o.test
	t.Existing = &jepsen.Existing{Shared: o.existing.Shared, Faults: o.faults}
	t.Members = len(o.existing.Access.Endpoints)
	o.setNemeses(&t, all)
	if o.scenario != "" {
		if err := o.setTimeline(out, &t); err != nil {
			return nil, err
		}
	}

	var err error
	t.Concurrency, err = o.clients(t.Members)
	if err != nil {
		return nil, err
	}
	if err := t.Validate(); err != nil {
		return nil, err
	}
	return &t, t.Plan()
}

// setTimeline gives a test of an existing cluster the timeline on which the selected cells of --scenario agree.
func (o *jepsenOptions) setTimeline(out io.Writer, t *jepsen.Test) error {
	spec, cells, err := o.readScenario(out)
	if err != nil {
		return err
	}

	first := cells[0]
	for _, cell := range cells {
		if cell.Value("loss") != "0" {
			return errors.New("packet loss is not allowed on an existing cluster: select cells with loss=0")
		}
		if !slices.Equal(cell.Timeline, first.Timeline) || cell.FirstLeader != first.FirstLeader {
			return fmt.Errorf("the scenario has several timelines: select one with --where, by the dimensions %v",
				spec.Swept(nil))
		}
	}
	fmt.Fprintln(out, "The scenario's transport, members, distances and settings do not apply: the cluster has its own.")

	t.TimeLimit = spec.Duration
	t.Scenario = &jepsen.Scenario{
		Name:        spec.Name,
		File:        o.scenario,
		FirstLeader: first.FirstLeader,
		Timeline:    first.Timeline,
	}
	if o.where != "" {
		t.Scenario.Cell = []string{o.where}
	}
	return nil
}
