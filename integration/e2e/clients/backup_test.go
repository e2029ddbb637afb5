//go:build e2e

package clients

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/ops/backup"
)

// backupCommand returns the command that saves a backup of the cluster.
func (c *testCluster) backupCommand(args ...string) *exec.Cmd {
	args = append([]string{"backup", "--json", "--command-timeout=1m"}, args...)
	cmd := exec.CommandContext(c.t.Context(), c.build(cluster.Tool), args...)
	cmd.Env = environmentOf(c.Cluster)
	return cmd
}

// environmentOf returns the variables that connect etcdctl and raftdv to a cluster.
func environmentOf(c *cluster.Cluster) (variables []string) {
	for flag, value := range c.Flags() {
		variables = append(variables, "ETCDCTL_"+strings.ToUpper(flag)+"="+value)
	}
	return variables
}

// runBackup returns the result of a command of backupCommand, or an error with its messages.
func runBackup(cmd *exec.Cmd) (r backup.Result, err error) {
	var messages strings.Builder
	cmd.Stderr = &messages
	output, err := cmd.Output()
	if err != nil {
		return r, fmt.Errorf("%w: %s", err, &messages)
	}
	return r, json.Unmarshal(output, &r)
}

// expectNoBackup runs a command that must fail with text, and must leave dir empty.
func (c *testCluster) expectNoBackup(cmd *exec.Cmd, dir, text string) {
	c.t.Helper()
	_, err := runBackup(cmd)
	if files, _ := os.ReadDir(dir); !strings.Contains(fmt.Sprint(err), text) || len(files) > 0 {
		c.t.Errorf("the backup has left the files %v and the error %v, want one that says %q", files, err, text)
	}
}

func TestBackupOfStockMemberWithTLSAndPassword(t *testing.T) {
	t.Parallel()
	stock, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	placement := func(int, string) (cluster.Placement, error) { return cluster.Placement{Binary: stock}, nil }
	c := start(t, cluster.Config{Size: 1, TLS: true, Placement: placement, Args: []string{"--bcrypt-cost=4"}})

	cli := c.client()
	c.check(errorOf(cli.Put(c.ctx, "key", "value")))
	for _, user := range []string{"root", "reader"} {
		c.check(errorOf(cli.UserAdd(c.ctx, user, "secret")))
	}
	c.check(errorOf(cli.UserGrantRole(c.ctx, "root", "root")))
	c.check(errorOf(cli.AuthEnable(c.ctx)))

	dir := t.TempDir()
	c.expectNoBackup(c.backupCommand("--user=root:wrong", dir), dir, "failed to log in")
	c.expectNoBackup(c.backupCommand("--user=reader:secret", dir), dir, "role root")

	// The limit on the size of files stands in for a full disk.
	full := c.backupCommand("--user=root:secret", dir)
	full.Path, full.Args = "/bin/sh", append([]string{"sh", "-c", `ulimit -f 8 && exec "$@"`, "sh"}, full.Args...)
	c.expectNoBackup(full, dir, "make room")

	r, err := runBackup(c.backupCommand("--user=root:secret", filepath.Join(dir, "backup.db")))
	if err != nil || r.Revision != 2 || r.Name != c.Members()[0].Name {
		t.Errorf("got the backup %+v and the error %v", r, err)
	}

	// Standard output has nothing but the file.
	piped := c.backupCommand("--user=root:secret", "-")
	piped.Env = append(piped.Env, "TMPDIR="+dir)
	output, err := piped.Output()
	c.check(err)
	if end := len(output) - sha256.Size; end <= 0 || sha256.Sum256(output[:end]) != [sha256.Size]byte(output[end:]) {
		t.Errorf("the output of %d bytes does not end with its SHA-256", len(output))
	}
}
