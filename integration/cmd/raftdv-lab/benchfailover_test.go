//go:build e2e

package main

import (
	"strings"
	"testing"
)

// Invalid flags are reported before any binary is built.
func TestBenchFailoverRejectsInvalidFlags(t *testing.T) {
	for name, tc := range map[string]struct {
		args []string
		want string
	}{
		"rtt too large": {[]string{"--fault=kill", "--rtt=1h", "--stock=/bin/sh", "--dv=/bin/sh"}, "between 0 and 1s"},
		"fault":         {[]string{"--fault=flood", "--stock=/bin/sh", "--dv=/bin/sh"}, `fault "flood" is unknown`},
		"majority":      {[]string{"--fault=pause-majority", "--stock=/bin/sh", "--dv=/bin/sh"}, "no lasting fault of only the leader"},
		"members":       {[]string{"--members=2", "--stock=/bin/sh", "--dv=/bin/sh"}, "2 members cannot tolerate a failure"},
		"deadline":      {[]string{"--deadline=0", "--stock=/bin/sh", "--dv=/bin/sh"}, "invalid deadline 0s: must be positive"},
		"csv path":      {[]string{"--csv=/dev/null/x", "--stock=/bin/sh", "--dv=/bin/sh"}, "--csv"},
		"no dv":         {nil, "make build"},
	} {
		t.Run(name, func(t *testing.T) {
			out, _, err := runBench(t, append([]string{"failover"}, tc.args...)...)
			if err == nil || !strings.Contains(err.Error(), tc.want) || out != "" {
				t.Errorf("error = %v, output = %q, want an error containing %q and no output", err, out, tc.want)
			}
		})
	}
}
