//go:build e2e

package etcddv

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// documentedCommand returns the only line of a page that contains the given text.
func documentedCommand(t *testing.T, page, text string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("../../..", page))
	if err != nil {
		t.Fatal(err)
	}

	var found []string
	for line := range strings.Lines(string(content)) {
		if strings.Contains(line, text) {
			found = append(found, strings.TrimSpace(line))
		}
	}
	if len(found) != 1 {
		t.Fatalf("%s has %d lines with %q, want 1", page, len(found), text)
	}
	return found[0]
}

// A member that has lost its flags starts a new, empty cluster, and that cluster is healthy.
func TestDocumentedCheckAfterSwitchDetectsNewCluster(t *testing.T) {
	t.Parallel()
	const page = "docs/operators/switching.md"
	record := documentedCommand(t, page, ">members.before")
	compare := documentedCommand(t, page, "diff members.before")
	path := filepath.Dir(binary(t, cluster.Etcdctl)) + ":" + os.Getenv("PATH")

	dir := t.TempDir()
	run := func(command string, m *cluster.Member) error {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", command)
		cmd.Dir = dir
		// The page has the reader export the endpoints, which the commands must neither use nor conflict with.
		cmd.Env = append(os.Environ(), "PATH="+path, "MEMBER="+m.ClientURL, "ETCDCTL_ENDPOINTS=127.0.0.1:1")
		out, err := cmd.CombinedOutput()
		t.Logf("%s\n%s", command, out)
		return err
	}

	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.Etcd), Size: 1})
	member := c.Members()[0]
	c.check(run(record, member))

	member.Stop()
	member.SetBinary(binary(t, cluster.EtcdDV))
	c.check(member.Restart(t.Context()))
	c.check(run(compare, member))

	empty := startCluster(t, cluster.Config{Binary: member.Binary(), Size: 1})
	if run(compare, empty.Members()[0]) == nil {
		t.Error("a member of a new cluster passes the check")
	}
}
