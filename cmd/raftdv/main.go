package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/base/printable"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/doctor"
)

func main() {
	// Most commands print text that comes from members.
	root := newRootCmd()
	root.SetOut(printable.Writer{To: os.Stdout})
	root.SetErr(printable.Writer{To: os.Stderr})
	cli.Main(root)
}

func newRootCmd() *cobra.Command {
	root := cli.NewRoot("raftdv", "Inspect and operate etcd clusters that use the raftdv transport",
		newStatusCmd(),
		newDashboardCmd(),
		newTraceCmd(),
		newElectionsCmd(),
		newEvidenceCmd(),
		newBackupCmd(),
		newScrubCmd(),
		newDiffCmd(),
		newOverruleCmd(),
		newRevisionCmd(),
		newSidecarCmd(),
		newDoctorCmd(doctor.Run),
		newScheduleCmd(),
	)
	root.Long = root.Short + ".\n\nEvery command exits with code 64 if its command line is wrong."
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return adminclient.ApplyEnvironment(cmd.Flags()) }
	return root
}

// forEachEndpoint calls do for one endpoint after another, even if it fails. It returns the errors, each of
// which names its endpoint.
func forEachEndpoint(cfg adminclient.Config, do func(a *adminclient.Client, endpoint string) error) error {
	a, err := adminclient.New(cfg)
	if err != nil {
		return cli.Usage(err)
	}
	defer a.Close()

	var errs []error
	for _, e := range a.Endpoints {
		if err := do(a, e); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", e, err))
		}
	}
	return errors.Join(errs...)
}
