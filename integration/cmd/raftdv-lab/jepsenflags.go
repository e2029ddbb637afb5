package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/ops/cli"
)

// memberFlagsUsage ends the usage line of a command that passes flags to the members.
const memberFlagsUsage = " [flags] [-- ETCD_FLAGS...]"

// onlyMemberFlags accepts arguments only after "--".
func onlyMemberFlags(cmd *cobra.Command, args []string) error {
	if dash := cmd.ArgsLenAtDash(); dash >= 0 {
		args = args[:dash]
	}

	takesScenario := cmd.Flags().Lookup("scenario") != nil
	if takesScenario && len(args) > 0 && isYAMLName(args[0]) {
		return fmt.Errorf("unexpected argument %q: to run a scenario, use --scenario %s", args[0], args[0])
	}
	return cobra.NoArgs(cmd, args)
}

func isYAMLName(name string) bool {
	return strings.HasSuffix(name, ".yaml") || strings.HasSuffix(name, ".yml")
}

// secondsFlags lists the flags that take a plain number of seconds, as the flags of Jepsen do.
var secondsFlags = []string{"time-limit", "nemesis-interval", "check-time"}

// jepsenFlagError adds advice to an error of the flag parser.
func jepsenFlagError(cmd *cobra.Command, err error) error {
	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if ok && slices.Contains(secondsFlags, invalid.GetFlag().Name) {
		err = fmt.Errorf("invalid --%s=%s: use a number of seconds without a unit, such as 20 or 0.5",
			invalid.GetFlag().Name, invalid.GetValue())
	}

	if strings.HasSuffix(cmd.Use, memberFlagsUsage) && strings.HasPrefix(err.Error(), "unknown flag") {
		err = fmt.Errorf("%w: put flags for the members last, like -- --dv-delivery=ordered", err)
	}
	return err
}

// takeMemberFlags returns the flags that args and the ETCD_* variables stand for. It unsets the
// variables, because package cluster would warn that they have no effect.
func takeMemberFlags(cmd *cobra.Command, args []string) (jepsen.Flags, error) {
	variables := cluster.Variables()
	flags, err := jepsen.ParseFlags(args, variables)
	if err != nil {
		return nil, cli.Usage(err)
	}

	for _, v := range variables {
		name, _, _ := strings.Cut(v, "=")
		fmt.Fprintf(cmd.OutOrStdout(), "The environment variable %s counts as a flag for the members.\n", name)
		os.Unsetenv(name)
	}
	return flags, nil
}

// setMemberFlags gives the flags to all tests. It fails if no test would use some of them.
func setMemberFlags(tests []*jepsen.Test, flags jepsen.Flags) error {
	if dv := flags.OnlyDV(); len(dv) > 0 && !slices.ContainsFunc(tests, (*jepsen.Test).RunsDV) {
		return fmt.Errorf("%v would have no effect, because only stock etcd runs: test the transport dv too", dv)
	}

	if len(tests[0].Priorities) > 0 && !slices.ContainsFunc(tests, (*jepsen.Test).RunsDV) {
		return errors.New("--priorities would have no effect, because only stock etcd runs: test the transport dv too")
	}

	for _, t := range tests {
		t.SetFlags(flags)
		if err := t.Validate(); err != nil {
			return err
		}
	}
	return nil
}

// checkReplayVariables fails if the ETCD_* variables ask for anything that the stored test did not run.
func checkReplayVariables(cmd *cobra.Command, t *jepsen.Test) error {
	flags, err := takeMemberFlags(cmd, nil)
	if err != nil {
		return err
	}
	if !maps.Equal(t.Flags.With(flags), t.Flags) {
		return cli.Usage(fmt.Errorf("the stored test ran without %v: unset the variables, or edit test.json", flags))
	}
	return nil
}

// tryMemberFlags verifies that every server of the tests accepts its flags.
func tryMemberFlags(ctx context.Context, tests []*jepsen.Test) error {
	tried := map[string]bool{}
	for _, t := range tests {
		for _, transport := range t.Transports() {
			flags := t.ChosenFlags().For(transport)
			key := transport + flags.Suffix()
			if tried[key] {
				continue
			}
			tried[key] = true

			err := flags.Try(ctx, t.Binaries[transport].Path)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if err != nil {
				return cli.Usage(err)
			}
		}
	}
	return nil
}
