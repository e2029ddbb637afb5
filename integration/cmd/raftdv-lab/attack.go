package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/attack"
	"github.com/raftdv/dv/internal/audit/byzantine"
)

// attackOptions are the flags of raftdv-lab attack.
type attackOptions struct {
	attack.Config
	members           []int
	simulated, asJSON bool
}

func newAttackCmd() *cobra.Command {
	var o attackOptions
	var list strings.Builder
	for _, a := range byzantine.Attacks {
		fmt.Fprintf(&list, "\n  %-19s %s", a.Name, a.About)
	}
	cmd := &cobra.Command{
		Use:   "attack [NAME...]",
		Short: "Have a member lie, and see who names it",
		Long: `Attack starts clusters on this machine whose leader lies, and prints what the honest
members make of that: in the simulator, as processes of etcd-dv, and as processes of
stock etcd. It fails if a liar is not found out as it should be, or if an honest
member is exposed. It touches no cluster of yours.

The liar is a program of its own, which "make lab" builds. Without a name all of
these attacks are made. The leader…
` + list.String(),
		Example: `  raftdv-lab attack two-logs --keep=kept       # and keep the evidence
  raftdv-lab attack two-logs --quarantine --members=5
  raftdv-lab attack --simulated --members=3,5,7`,
		RunE: o.run,
	}
	f := cmd.Flags()
	f.IntSliceVar(&o.members, "members", []int{3}, "sizes of the clusters, 3 to 7")
	f.BoolVar(&o.simulated, "simulated", false, "start no processes")
	f.BoolVar(&o.Hold, "quarantine", false, "the honest processes run with --dv-exposed=hold")
	f.StringVar(&o.Keep, "keep", "", "folder for evidence, the CA's certificate and the member list")
	f.BoolVar(&o.asJSON, "json", false, "print a JSON object for each attack, with times in nanoseconds")
	f.StringVar(&o.Liar, "byzantine", "", "etcd-dv with a liar inside (default: the etcd-dv-byzantine beside this program)")
	f.StringVar(&o.DV, "dv", "", "etcd-dv (default: the one beside this program)")
	f.StringVar(&o.Stock, "stock", "", "stock etcd, empty for none (default: the etcd beside this program)")
	return cmd
}

func (o *attackOptions) run(cmd *cobra.Command, names []string) error {
	if len(names) == 0 {
		for _, a := range byzantine.Attacks {
			names = append(names, a.Name)
		}
	}
	attacks := make([]*byzantine.Attack, len(names))
	err := o.findBinaries(cmd)
	for i := 0; i < len(names) && err == nil; i++ {
		attacks[i], err = byzantine.Find(names[i])
	}
	if err != nil {
		return err
	}
	out, header := cmd.OutOrStdout(), attack.Header
	var missed []error
	for _, a := range attacks {
		for _, o.Members = range o.members {
			r, err := attack.Run(cmd.Context(), o.Config, a)
			if err == nil && o.asJSON {
				err = json.NewEncoder(out).Encode(&r)
			} else if err == nil {
				_, err = io.WriteString(out, header)
				r.Write(out)
			}
			if err := errors.Join(err, cmd.Context().Err()); err != nil {
				return err
			}
			header, missed = "", append(missed, r.Check())
		}
	}
	return errors.Join(missed...)
}

func (o *attackOptions) findBinaries(cmd *cobra.Command) error {
	if o.simulated {
		o.Liar = ""
		return nil
	}
	var errs []error
	find := func(path *string, flag, name, target string) {
		if cmd.Flags().Changed(flag) {
			return
		}
		if *path, _ = siblingBinary(name); *path == "" {
			errs = append(errs, fmt.Errorf("there is no %s beside this program: build it with make %s, or name it with --%s", name, target, flag))
		}
	}
	find(&o.Liar, "byzantine", "etcd-dv-byzantine", "byzantine")
	find(&o.DV, "dv", "etcd-dv", "build")
	find(&o.Stock, "stock", "etcd", "stock")
	return errors.Join(errs...)
}
