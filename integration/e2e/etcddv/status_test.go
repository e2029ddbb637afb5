//go:build e2e

package etcddv

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
)

// toolAt returns a command of raftdv whose only endpoint is m.
func (c *testCluster) toolAt(m *cluster.Member, args ...string) *exec.Cmd {
	for name, value := range c.Flags() {
		if name == "endpoints" {
			value = m.ClientURL
		}
		args = append(args, "--"+name+"="+value)
	}
	return exec.CommandContext(c.t.Context(), binary(c.t, cluster.Tool), args...)
}

// awaitStatus runs "raftdv status" at a member until it has the exit code, and its standard output matches the pattern.
func (c *testCluster) awaitStatus(m *cluster.Member, wantCode int, pattern string, flags ...string) {
	c.t.Helper()
	poll.NoError(c.t, fmt.Sprintf("the status at %s matches %q", m.Name, pattern), func() error {
		cmd := c.toolAt(m, "status")
		cmd.Args = append(cmd.Args, flags...)
		output, err := cmd.Output()
		if cmd.ProcessState.ExitCode() != wantCode || !regexp.MustCompile("(?s)"+pattern).Match(output) {
			return fmt.Errorf("it returns %v:\n%s", err, output)
		}
		return nil
	})
}

func TestMemberThatHasLostItsDiskAndFoundedClusterIsReported(t *testing.T) {
	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), TLS: true})
	twin, peer := c.Members()[0], c.Members()[1]
	backup, err := fault.SaveSnapshot(t.Context(), c.Cluster, peer)
	c.check(err)

	twin.Kill()
	c.check(os.RemoveAll(twin.DataDir()))
	c.SetArgs([]string{"--initial-cluster=" + twin.Name + "=" + twin.PeerURL})
	c.check(twin.Restart(t.Context()))

	finding := twin.Name + " has founded an empty cluster of its own.*Stop the member"
	c.awaitStatus(twin, 3, finding)
	c.awaitStatus(peer, 3, finding)

	patient := "--command-timeout=" + poll.Timeout.String()
	output, err := c.toolAt(twin, "backup", patient, t.TempDir()).CombinedOutput()
	if err == nil || !regexp.MustCompile(finding).Match(output) {
		t.Errorf("a backup of the twin returned %v:\n%s", err, output)
	}
	if output, err := c.toolAt(peer, "backup", patient, t.TempDir()).CombinedOutput(); err != nil {
		t.Errorf("a backup of the former cluster returned %v:\n%s", err, output)
	}

	// A restore makes the cluster an intended one, even if it leaves the record of the founding in place.
	c.check(backup.RestoreInPlace(twin))
	c.check(twin.Start())
	poll.Until(t, "the record of the founding is gone", func() bool {
		_, err := os.Stat(twin.DataDir() + "/member/dv-founded")
		return os.IsNotExist(err)
	})
}
