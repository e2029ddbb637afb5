//go:build e2e

package examples

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestStatusJudgesAGroupOfNodes(t *testing.T) {
	kv := examples[0]
	binary, err := cluster.Build(t.Context(), cluster.Program{Name: kv.name, Package: "github.com/raftdv/dv/" + kv.dir})
	must(t, err)
	tool, err := cluster.Build(t.Context(), cluster.Tool)
	must(t, err)

	g := newGroup(t, kv, binary, func(fabric.MemberID) []string { return nil })
	var endpoints []string
	for _, id := range everyone {
		g.startNew(id, newHome(t, g.authority, id))
		endpoints = append(endpoints, "http://"+g.members[id].clientAddr.String())
	}
	g.write(1)

	await := func(exit int, text string, flags ...string) {
		t.Helper()
		poll.NoError(t, fmt.Sprintf("status %v exits with %d and prints %q", flags, exit, text), func() error {
			cmd := exec.CommandContext(t.Context(), tool, "status", "--endpoints="+strings.Join(endpoints, ","))
			cmd.Args = append(cmd.Args, flags...)
			output, _ := cmd.CombinedOutput()
			if got := cmd.ProcessState.ExitCode(); got != exit || !strings.Contains(string(output), text) {
				return fmt.Errorf("it exits with %d:\n%s", got, output)
			}

			t.Logf("status %v:\n%s", flags, output)
			if strings.Contains(string(output), "etcd") {
				t.Errorf("status %v speaks of etcd", flags)
			}
			return nil
		})
	}

	await(0, "healthy: tolerates 1 further failure")
	await(0, "ok to stop 1", "--ok-to-stop=1")

	g.kill(3)
	await(3, "3: unreachable")
	await(1, "3 does not count", "--ok-to-stop=1")
	await(0, "ok to stop 3", "--ok-to-stop=3")

	g.kill(2)
	await(4, "Start 2 and 3")
	await(1, "the quorum is lost", "--ok-to-stop=1")
	await(1, "the quorum is lost", "--ok-to-stop=3")
}
