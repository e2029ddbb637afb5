package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/internal/ops/adminclient"
)

// existingConflicts lists the flags that cannot be combined with --endpoints.
var existingConflicts = []conflict{
	{flags: "nemesis nemesis-interval scenario where", remedy: "inject faults yourself while the test runs"},
	{flags: "transport members dv stock", remedy: "the cluster determines that, so omit it"},
	{flags: "assert availability parallel", remedy: "it needs clusters that the tool starts, so omit it"},
	{flags: "test-count resume", remedy: "run the command once for each test"},
}

// accessFlags lists the flags that have no effect without --endpoints.
const accessFlags = "shared cacert cert key user password insecure-skip-tls-verify"

// addExistingFlags adds the flags that select an existing cluster. ETCDCTL_ENDPOINTS is ignored, because a
// variable that the user has forgotten must not direct a test at their cluster.
func addExistingFlags(f *pflag.FlagSet, cfg *existing.Config) {
	f.StringSliceVar(&cfg.Access.Endpoints, "endpoints", nil,
		"client URLs of the voters of an existing cluster, which is tested instead of a new one")
	f.BoolVar(&cfg.Shared, "shared", false, "with --endpoints, accept a cluster that holds other keys")
	adminclient.AddCredentialFlags(f, &cfg.Access)
}

func checkExistingConflicts(cmd *cobra.Command, memberFlags []string) error {
	changed := cmd.Flags().Changed
	var errs []error

	if !changed("endpoints") {
		for flag := range strings.FieldsSeq(accessFlags) {
			if changed(flag) {
				errs = append(errs, fmt.Errorf("--%s applies to an existing cluster: specify its --endpoints", flag))
			}
		}
		return errors.Join(errs...)
	}

	errs = append(errs, checkConflicts(cmd, "endpoints", existingConflicts))
	if len(memberFlags) > 0 {
		errs = append(errs, errors.New("flags for the members conflict with --endpoints: set them on your hosts"))
	}
	return errors.Join(errs...)
}

// runExisting tests the cluster at --endpoints.
func (o *jepsenOptions) runExisting(cmd *cobra.Command) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	if err := adminclient.ApplyEnvironment(cmd.Flags()); err != nil {
		return badArguments(err)
	}
	limits, err := o.limits()
	if err != nil {
		return err
	}
	t, err := o.planExisting()
	if err != nil {
		return badArguments(err)
	}

	cluster, err := existing.Open(ctx, o.existing)
	if err != nil {
		return err
	}
	t.UseExisting(cluster, o.existing.Shared)
	fmt.Fprintln(out, t.Command())
	describeCluster(out, cluster)

	dir, runErr := jepsen.Store(o.store).Create(t, time.Now())
	if runErr == nil {
		runErr = jepsen.RunExisting(ctx, dir, cluster, out)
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

// planExisting returns a valid test that lacks only the description of its cluster.
func (o *jepsenOptions) planExisting() (*jepsen.Test, error) {
	t := o.test
	t.Existing = new(jepsen.Existing)
	t.Nemeses = nil
	t.Members = len(o.existing.Access.Endpoints)
	t.TimeLimit = fromSeconds(o.timeLimit)
	if err := o.existing.Validate(); err != nil {
		return nil, err
	}

	var err error
	t.Concurrency, err = o.clients(t.Members)
	if err != nil {
		return nil, err
	}
	return &t, t.Validate()
}

func describeCluster(out io.Writer, c *existing.Cluster) {
	for _, m := range c.Members {
		fmt.Fprintf(out, "  %s: %s %s at %s\n", m.Name, m.Kind, m.Version, m.Endpoint)
	}
	if len(c.Members) < c.Voters {
		fmt.Fprintf(out, "The endpoints cover only %d of %d voters. The others' responses are not checked.\n",
			len(c.Members), c.Voters)
	}
}
