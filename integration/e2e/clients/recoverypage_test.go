//go:build e2e

package clients

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/internal/dev/poll"
)

// recoveryPage has the procedures that these tests follow.
const recoveryPage = "docs/operators/recovery.md"

var (
	// commandBlock matches a block of commands, in a numbered step or outside one.
	commandBlock = regexp.MustCompile(`(?m)(^ {4,}\S.*\n)+`)
	// printedCommand matches the command that a restore prints for another member.
	printedCommand = regexp.MustCompile(`(?m)^  etcd-dv restore .*$`)
)

// documented returns the blocks of commands in a section of recoveryPage, which must have want of them.
func (c *testCluster) documented(heading string, want int) []string {
	c.t.Helper()
	page, err := os.ReadFile(filepath.Join("../../..", recoveryPage))
	c.check(err)
	_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")

	blocks := commandBlock.FindAllString(section, -1)
	if len(blocks) != want {
		c.t.Fatalf("the section %q has %d blocks of commands, want %d", heading, len(blocks), want)
	}
	return blocks
}

// shell runs script in dir. Its environment has only env, and a PATH with the programs that recoveryPage uses.
func (c *testCluster) shell(dir, script string, env ...string) (string, error) {
	c.t.Helper()
	var path []string
	for _, p := range []cluster.Program{cluster.EtcdDV, cluster.Etcdutl, cluster.Tool} {
		if strings.Contains(script, p.Name+" ") {
			path = append(path, filepath.Dir(c.build(p)))
		}
	}

	cmd := exec.CommandContext(c.ctx, "sh", "-c", script)
	cmd.Dir = dir
	cmd.Env = append(slices.Clip(env), "PATH="+strings.Join(append(path, os.Getenv("PATH")), ":"))
	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s\nfailed: %w\n%s", script, err, output)
	}
	return string(output), nil
}

// A candidate is the result of the documented command for one survivor.
type candidate struct {
	Term, Index uint64
	snapshot    string
}

func compareCandidates(a, b candidate) int {
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index))
}

// saveAsDocumented saves the stopped member m. Settings in the environment must make no difference.
func (c *testCluster) saveAsDocumented(m *cluster.Member) candidate {
	c.t.Helper()
	dir := c.t.TempDir()
	output, err := c.shell(dir, c.documented("Recover from a lost quorum", 1)[0], "DATA_DIR="+m.DataDir(), "ETCD_DV_MODE=off")
	c.check(err)

	result := candidate{snapshot: filepath.Join(dir, "backup.db")}
	_, position, _ := strings.Cut(output, "its log reaches ")
	c.check(errorOf(fmt.Sscanf(position, "term %d, index %d", &result.Term, &result.Index)))
	return result
}

// hostWith returns a new directory with a copy of the snapshot as backup.db.
func (c *testCluster) hostWith(snapshot string) string {
	dir := c.t.TempDir()
	c.check(os.Link(snapshot, filepath.Join(dir, "backup.db")))
	return dir
}

// restoreAsDocumented stops all members, restores the snapshot beginning at first, and waits for a healthy cluster.
// The variables env are the credentials for that.
func (c *testCluster) restoreAsDocumented(snapshot string, first *cluster.Member, env ...string) {
	c.t.Helper()
	for _, m := range c.Members() {
		m.Kill()
	}

	output, err := c.shell(c.hostWith(snapshot), c.documented("Restore the cluster", 2)[0], "NAME="+first.Name, "DATA_DIR="+first.DataDir())
	c.check(err)
	commands := printedCommand.FindAllString(output, -1)
	if len(commands) != len(c.Members())-1 {
		c.t.Fatalf("the output lacks a command for each other member:\n%s", output)
	}
	for _, command := range commands {
		c.check(errorOf(c.shell(c.hostWith(snapshot), command)))
	}

	c.startRestored(env...)
}

func (c *testCluster) startRestored(env ...string) {
	c.t.Helper()
	for _, m := range c.Members() {
		c.check(m.Start())
	}

	dir := c.t.TempDir()
	status := c.documented("Restore the cluster", 2)[1]
	env = append(slices.Clip(env), "ENDPOINTS="+strings.Join(c.Endpoints(), ","))
	poll.NoError(c.t, "a healthy cluster", func() error { return errorOf(c.shell(dir, status, env...)) })
}

// recoverWithPasswords starts a cluster with TLS and passwords, makes it lose its quorum under writes, and recovers
// it. It returns the variables with root's credentials.
func recoverWithPasswords(t *testing.T) (c *testCluster, env []string) {
	c = start(t, cluster.Config{Size: size, TLS: true, Args: []string{"--bcrypt-cost=4"}})
	cli := c.client()
	c.check(errorOf(cli.UserAdd(c.ctx, "root", "secret")))
	c.check(errorOf(cli.UserGrantRole(c.ctx, "root", "root")))
	c.check(errorOf(cli.AuthEnable(c.ctx)))
	c.check(c.logIn("root", "secret"))

	survivor, acknowledged := c.loseQuorumUnderWrites()
	const started = "starting etcd server"
	c.check(survivor.Start())
	c.await("the survivor's restart", func(context.Context) bool { return c.countInLog(survivor, started) > 1 })

	// The shortcut fails, and must lead to the page.
	dir := t.TempDir()
	c.expectNoBackup(c.backupCommand("--survivor", "--user=root:secret", "--command-timeout=1s", dir), dir, recoveryPage)
	survivor.Kill()

	env = []string{"ETCDCTL_USER=root:secret"}
	for _, flag := range []string{"cacert", "cert", "key"} {
		env = append(env, "ETCDCTL_"+strings.ToUpper(flag)+"="+c.Flags()[flag])
	}
	c.restoreAsDocumented(c.saveAsDocumented(survivor).snapshot, survivor, env...)

	if c.logIn("root", "wrong") == nil {
		t.Error("the restored cluster accepts a wrong password")
	}
	c.check(c.logIn("root", "secret"))
	for _, m := range c.Members() {
		c.check(acknowledged.Verify(c.ctx, c.client(m)))
	}
	c.check(errorOf(c.client().Put(c.ctx, "key", "after the recovery")))
	return c, env
}

// loseQuorumUnderWrites destroys the followers while the leader's clients write, and then kills the leader, whose
// database is thus likely to lack the last writes.
func (c *testCluster) loseQuorumUnderWrites() (leader *cluster.Member, acknowledged *ledger.Ledger) {
	leader, followers := c.roles()
	cli := c.client(leader)
	acknowledged = ledger.New("ledger/")

	ctx, cancel := context.WithCancel(c.ctx)
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	for writer := range 4 {
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				_, _ = acknowledged.Put(ctx, cli, fmt.Sprint(acknowledged.Prefix(), writer, "/", i), 1)
			}
		})
	}
	c.await("some writes", func(context.Context) bool { return acknowledged.Writes() >= 200 })

	for _, m := range followers {
		m.Kill()
	}
	leader.Kill()
	for _, m := range followers {
		c.check(os.RemoveAll(m.DataDir()))
	}
	return leader, acknowledged
}

func TestDocumentedRecoveryKeepsWritesAndPasswords(t *testing.T) {
	t.Parallel()
	recoverWithPasswords(t)
}

func TestStockMembersAreRecoveredByEitherDocumentedWay(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: size})
	for _, m := range c.Members() {
		m.Kill()
		m.SetBinary(c.build(cluster.Etcd))
	}
	c.startRestored()

	survivor, acknowledged := c.loseQuorumUnderWrites()
	snapshot := c.saveAsDocumented(survivor).snapshot
	c.restoreAsDocumented(snapshot, survivor)
	c.check(acknowledged.Verify(c.ctx, c.client()))

	members, _ := c.Bootstrap()
	for _, m := range c.Members() {
		m.Kill()
		c.check(os.RemoveAll(m.DataDir()))
		c.check(errorOf(c.shell(c.hostWith(snapshot), c.documented("With etcdutl", 1)[0],
			"CLUSTER="+members, "NEW_TOKEN=new", "NAME="+m.Name, "PEER_URL="+m.PeerURL, "DATA_DIR="+m.DataDir())))
	}
	c.startRestored()
	c.check(acknowledged.Verify(c.ctx, c.client()))
}
