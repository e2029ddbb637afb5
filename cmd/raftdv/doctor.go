package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/doctor"
)

// newDoctorCmd returns the doctor command, which prints the report that diagnose returns.
func newDoctorCmd(diagnose func(context.Context) doctor.Report) *cobra.Command {
	var asJSON bool
	var required []string
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check which fabrics this machine supports, and suggest fixes",
		Long: `Doctor checks the prerequisites of each fabric: kernel features, privileges, socket
buffers, locked memory and a free CPU core. Each probe reports yes, no or unknown, and
the last two come with a suggested fix. Doctor also checks whether eBPF is available
for detecting disk stalls; that probe reports no when run without privileges.

Doctor changes nothing, needs no privileges and uses only the loopback interface. It
exits with code 1 if a fabric listed in --require is unavailable or could not be checked.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r := diagnose(cmd.Context())
			failing, unknown := r.Failing(required)
			if len(unknown) > 0 {
				return fmt.Errorf("--require: unknown fabric %s: valid fabrics are %s", strings.Join(unknown, ", "), strings.Join(doctor.Fabrics(), ", "))
			}
			var err error
			if asJSON {
				enc := json.NewEncoder(cmd.OutOrStdout())
				enc.SetIndent("", "  ")
				err = enc.Encode(r)
			} else {
				err = r.Write(cmd.OutOrStdout())
			}
			if err == nil && len(failing) > 0 {
				err = fmt.Errorf("required fabric is not available on this machine: %s: see the MISSING column", strings.Join(failing, ", "))
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	cmd.Flags().StringSliceVar(&required, "require", []string{"udp", "stream"}, "exit with code 1 if any of these fabrics is unavailable")
	return cmd
}
