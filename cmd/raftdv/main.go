package main

import (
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
		newScrubCmd(),
		newDiffCmd(),
		newRevisionCmd(),
		newSidecarCmd(),
		newDoctorCmd(doctor.Run),
		newScheduleCmd(),
	)
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return adminclient.ApplyEnvironment(cmd.Flags()) }
	return root
}
