package main

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/ops/cli/clitest"
)

func TestNoCommandPrintsThePasswordOfAnEndpoint(t *testing.T) {
	const user = "//user:hunter2@"
	state := reportOf(0, "", "", "")
	state.Health.Members[1].ClientURLs = []string{"http:" + user + "127.0.0.1:1"}
	state.Peers[0].URLs = []string{"http:" + user + "127.0.0.1:1"}
	working := strings.Replace(serveStates(t, state).URL, "//", user, 1)

	for _, endpoint := range []string{working, "http:" + user + "127.0.0.1:1", `http://user:hunter2"@127.0.0.1:1`} {
		for _, line := range []string{
			"status --details --endpoints=URL",
			"status --json --endpoints=URL",
			"status URL",
			"URL",
			"trace --endpoints=URL",
			"elections off --endpoints=URL",
			"evidence --endpoints=URL",
			"scrub --endpoints=URL",
			"revision --at=-1s --endpoints=URL",
		} {
			args := strings.Fields(strings.Replace(line, "URL", endpoint, 1))
			got := clitest.RunMain(t, t.TempDir(), append(args, "--command-timeout=1s")...)
			if output := got.Stdout + got.Stderr; output == "" || strings.Contains(output, "hunter2") {
				t.Errorf("%v printed nothing, or the password:\n%s", args, output)
			}
		}
	}
}
