package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/internal/base/printable"
	"github.com/raftdv/dv/internal/ops/adminclient"
)

// existingFlags lists the flags that have no effect without --endpoints.
const existingFlags = "shared faults save cacert cert key user password insecure-skip-tls-verify"

// faultsUsage describes the flag --faults.
const faultsUsage = "with --endpoints, file of the commands that inject and repair faults, such as ssh.yaml"

// terminalGrace is how long a user at a terminal has for Ctrl-C after the fault commands have been shown.
const terminalGrace = 5 * time.Second

// addExistingFlags adds the flags that select an existing cluster. ETCDCTL_ENDPOINTS is ignored, because a
// variable that the user has forgotten must not direct a test at their cluster.
func addExistingFlags(f *pflag.FlagSet, cfg *existing.Config) {
	f.StringSliceVar(&cfg.Access.Endpoints, "endpoints", nil,
		"client URLs of the voters of an existing cluster, which is used instead of a new one")
	f.BoolVar(&cfg.Shared, "shared", false, "with --endpoints, accept a cluster that holds other keys")
	adminclient.AddCredentialFlags(f, &cfg.Access)
}

// checkExistingFlags returns an error for each flag that needs --endpoints and lacks it, or conflicts with it.
func checkExistingFlags(cmd *cobra.Command, conflicts []conflict) error {
	if cmd.Flags().Changed("endpoints") {
		return checkConflicts(cmd, "endpoints", conflicts)
	}

	var errs []error
	for flag := range strings.FieldsSeq(existingFlags) {
		if cmd.Flags().Changed(flag) {
			errs = append(errs, fmt.Errorf("--%s applies to an existing cluster: specify its --endpoints", flag))
		}
	}
	return errors.Join(errs...)
}

// escapeOutput keeps a terminal from obeying what an existing cluster has sent, such as the text of an error.
func escapeOutput(cmd *cobra.Command) {
	cmd.SetOut(printable.Writer{To: cmd.OutOrStdout()})
	cmd.SetErr(printable.Writer{To: cmd.ErrOrStderr()})
}

// graceAt returns terminalGrace if out is a terminal, and otherwise 0.
func graceAt(out io.Writer) time.Duration {
	if escaped, isEscaped := out.(printable.Writer); isEscaped {
		out = escaped.To
	}
	file, isFile := out.(*os.File)
	if !isFile {
		return 0
	}
	info, err := file.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return 0
	}
	return terminalGrace
}

func describeCluster(out io.Writer, c *existing.Cluster) {
	for _, m := range c.Members {
		fmt.Fprintf(out, "  %s: %s %s at %s\n", m.Name, m.Kind, m.Version, m.Endpoint)
	}
	if len(c.Members) < c.Voters {
		fmt.Fprintf(out, "The endpoints cover only %d of %d voters. The others get no requests.\n",
			len(c.Members), c.Voters)
	}
}
