//go:build e2e

package main

import (
	"strings"
	"testing"
)

func TestJepsenSaysHowToCorrectItsArguments(t *testing.T) {
	for args, want := range map[string]string{
		"jepsen --time-limit 20s":         "--time-limit=20s: use a number of seconds",
		"jepsen --nemesis-interval 500ms": "--nemesis-interval=500ms: use a number of seconds",
		"jepsen check x --check-time 2m":  "--check-time=2m: use a number of seconds",
		"jepsen split.yaml":               "use --scenario split.yaml",
		"jepsen split.yml -- --dv-drain":  "use --scenario split.yml",

		// The advice would be wrong in these cases.
		"jepsen --rate 20s":       "invalid argument",
		"jepsen pairs split.yaml": "unknown command",
	} {
		cmd := newRootCmd()
		cmd.SetErr(t.Output())
		cmd.SetArgs(strings.Fields(args))

		err := cmd.Execute()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want one that contains %q", args, err, want)
		}
	}
}
