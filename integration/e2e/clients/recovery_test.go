//go:build e2e

package clients

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	forceFlag        = "--force-new-cluster"
	earlyAnswersFlag = "--dv-early-answers=on"
	// abandonAfter is when the clients of these tests give up a write that can no longer be committed.
	abandonAfter = 2 * time.Second
	// backupPage has the procedures that these tests follow.
	backupPage = "docs/operators/backup.md"
)

func (c *testCluster) build(p cluster.Program) string {
	c.t.Helper()
	path, err := cluster.Build(c.t.Context(), p)
	c.check(err)
	return path
}

// loseMajority starts a cluster, and cuts the links to its leader while a follower's client writes. The follower
// commits the last writes early, and the leader never learns that they are committed. The followers are then killed.
func loseMajority(t *testing.T, voters int, flags ...string) (c *testCluster, leader *cluster.Member, acknowledged *ledger.Ledger) {
	t.Helper()
	const roundTrip = 200 * time.Millisecond

	// The followers must not elect another leader, whose writes the old one could not have.
	args := append([]string{"--dv-elections=off", "--election-timeout=5000"}, flags...)
	c = startEmulatedWith(t, roundTrip, cluster.Config{Size: voters, Args: args})
	leader, followers := c.roles()
	atFollower := c.client(followers[0])
	acknowledged = ledger.New("ledger/")

	var writes sync.WaitGroup
	ticker := time.NewTicker(roundTrip / 10)
	defer ticker.Stop()
	for i := 0; acknowledged.Writes() < 50; i++ {
		<-ticker.C
		c.check(c.ctx.Err())
		writes.Go(func() {
			ctx, cancel := context.WithTimeout(c.ctx, abandonAfter)
			defer cancel()
			_, _ = acknowledged.Put(ctx, atFollower, fmt.Sprint(acknowledged.Prefix(), i), 1)
		})
	}

	to := slices.Index(c.Members(), leader)
	inbound := slices.DeleteFunc(netns.Around(to, voters), func(l netns.Link) bool { return l.To != to })
	c.net.Set(netns.Shape{Loss: 100}, inbound...)
	writes.Wait()

	for _, m := range followers {
		m.Kill()
	}
	return c, leader, acknowledged
}

// verifyAlone starts m with the given binary and arguments, checks it for the acknowledged writes, and stops it.
func (c *testCluster) verifyAlone(m *cluster.Member, acknowledged *ledger.Ledger, binary string, args ...string) error {
	c.t.Helper()
	m.SetBinary(binary)
	c.SetArgs(args)
	c.check(m.Restart(c.ctx))
	defer m.Stop()

	return acknowledged.Verify(c.ctx, c.client(m))
}

// crashForcedStart kills m as soon as its forced start has logged text. The long election timeout keeps m from
// campaigning, which would save its commit index.
func (c *testCluster) crashForcedStart(m *cluster.Member, text string) {
	c.t.Helper()
	before := c.countInLog(m, text)
	c.SetArgs([]string{forceFlag, "--election-timeout=50000"})
	c.check(m.Start())

	c.await(text, func(context.Context) bool { return c.countInLog(m, text) > before })
	m.Kill()
}

func TestSurvivingLeaderHasAllAcknowledgedWrites(t *testing.T) {
	for _, voters := range []int{3, 5} {
		t.Run(fmt.Sprint(voters, " voters"), func(t *testing.T) {
			t.Parallel()
			c, leader, acknowledged := loseMajority(t, voters)

			snapshot, err := runBackup(c.backupCommand("--survivor", t.TempDir()))
			c.check(err)
			if warnings := fmt.Sprint(snapshot.Warnings); strings.Count(warnings, "could not compare") != voters-1 {
				t.Errorf("the warnings do not name each lost voter: %s", warnings)
			}
			if err := verifyRestored(t, snapshot.Path, acknowledged); err != nil {
				t.Errorf("in its snapshot: %v", err)
			}

			leader.Stop()
			if err := c.verifyAlone(leader, acknowledged, c.build(cluster.Etcd), forceFlag); err != nil {
				t.Errorf("after a forced start of stock etcd: %v", err)
			}
		})
	}
}

func TestOnlyDocumentedCopyOfSurvivingLeaderSavesEarlyAnswers(t *testing.T) {
	t.Parallel()
	c, leader, acknowledged := loseMajority(t, size, earlyAnswersFlag)

	_, err := fault.SaveSnapshot(c.ctx, c.Cluster, leader)
	if err == nil || !strings.Contains(err.Error(), "could lack acknowledged writes") {
		t.Errorf("saving a snapshot returned %v, want a refusal", err)
	}

	dir := t.TempDir()
	c.expectNoBackup(c.backupCommand("--survivor", dir), dir, "runs with "+earlyAnswersFlag)

	leader.Kill()
	chosen := c.snapshotCopy(leader)
	if chosen.Kept == 0 {
		t.Error("the copy reports no writes after its commit index")
	}
	c.check(verifyRestored(t, chosen.snapshot, acknowledged))
}

func TestForcedLeaderKeepsWritesThatFollowerHasAnsweredEarly(t *testing.T) {
	for _, voters := range []int{2, 3, 5} {
		t.Run(fmt.Sprint(voters, " voters"), func(t *testing.T) {
			t.Parallel()
			c, leader, acknowledged := loseMajority(t, voters, earlyAnswersFlag)
			leader.Kill()
			dv := leader.Binary()
			stock := c.build(cluster.Etcd)
			original, err := fault.CopyDataDir(c.ctx, leader)
			c.check(err)

			// This is the negative control.
			if err := c.verifyAlone(leader, acknowledged, stock, forceFlag); !errors.Is(err, ledger.ErrLost) {
				t.Fatalf("after a forced start of stock etcd, the check returned %v, want lost writes", err)
			}

			c.check(original.Restore(leader))
			if err := c.verifyAlone(leader, acknowledged, dv, forceFlag); err != nil {
				t.Errorf("after a forced start: %v", err)
			}
			if err := c.verifyAlone(leader, acknowledged, dv); err != nil {
				t.Errorf("after a start without the flag: %v", err)
			}

			c.check(original.Restore(leader))
			c.crashForcedStart(leader, "forcing restart member")
			c.crashForcedStart(leader, "starting etcd server")
			if err := c.verifyAlone(leader, acknowledged, dv, forceFlag); err != nil {
				t.Errorf("after crashes during the forced start: %v", err)
			}
			if err := c.verifyAlone(leader, acknowledged, stock); err != nil {
				t.Errorf("after a start of stock etcd: %v", err)
			}
		})
	}
}

func TestMemberForcesAgainUnlessAddedVotersAreMajority(t *testing.T) {
	t.Parallel()
	const addAtOnce = "--strict-reconfig-check=false"
	absent := []string{"http://127.0.0.1:1"}

	c := start(t, cluster.Config{Size: 1})
	m := c.Members()[0]
	force := func() error {
		m.Kill()
		c.SetArgs([]string{forceFlag, addAtOnce})
		defer c.SetArgs(nil)
		return m.Restart(c.ctx)
	}
	expectMembers := func(want int) {
		t.Helper()
		list, err := c.client(m).MemberList(c.ctx)
		c.check(err)
		if len(list.Members) != want {
			t.Fatalf("the members are %v, want %d", list.Members, want)
		}
	}

	c.check(force())
	c.check(errorOf(c.client(m).MemberAddAsLearner(c.ctx, absent)))
	c.check(force())
	expectMembers(1)

	c.check(errorOf(c.client(m).MemberAdd(c.ctx, absent)))
	c.check(force())
	expectMembers(1)

	c.check(errorOf(c.Add(c.ctx)))
	c.check(errorOf(c.client(m).MemberAdd(c.ctx, absent)))
	if err := force(); err == nil || c.countInLog(m, "would split the cluster") == 0 {
		t.Fatalf("the forced start of one of three voters returned %v, want a refusal", err)
	}
	c.check(m.Restart(c.ctx))
	expectMembers(3)
}

// A candidate is the result of the documented commands for one survivor.
type candidate struct {
	Term     uint64 `json:"last-term"`
	Index    uint64 `json:"last-index"`
	Kept     int    `json:"writes-kept-after-commit-index"`
	snapshot string
}

func compareCandidates(a, b candidate) int {
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index))
}

// stepCommands matches the block of commands in a numbered step.
var stepCommands = regexp.MustCompile(`(?m)(^ {7}.*\n)+`)

// documented returns the blocks of commands in a section of backupPage, which must have want of them.
func (c *testCluster) documented(heading string, want int) []string {
	c.t.Helper()
	page, err := os.ReadFile(filepath.Join("../../..", backupPage))
	c.check(err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")

	blocks := stepCommands.FindAllString(section, -1)
	if len(blocks) != want {
		c.t.Fatalf("the section %q has %d blocks of commands, want %d", heading, len(blocks), want)
	}
	return blocks
}

// shell runs script in dir. Its environment has only env, and a PATH with the programs that backupPage uses.
func (c *testCluster) shell(dir, script string, env ...string) (string, error) {
	c.t.Helper()
	path := []string{filepath.Dir(c.Members()[0].Binary())}
	for _, p := range []cluster.Program{cluster.Etcdctl, cluster.Etcdutl, cluster.Tool} {
		if strings.Contains(script, p.Name+" ") {
			path = append(path, filepath.Dir(c.build(p)))
		}
	}

	cmd := exec.CommandContext(c.ctx, "sh", "-c", script)
	cmd.Dir = dir
	cmd.Env = append(slices.Clip(env), "PATH="+strings.Join(append(path, os.Getenv("PATH")), ":"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = time.Second

	output, err := cmd.CombinedOutput()
	if err != nil && cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // A copy of a member may still be running.
	}
	if err != nil {
		return "", fmt.Errorf("%s\nfailed: %w\n%s", script, err, output)
	}
	return strings.TrimSpace(string(output)), nil
}

// snapshotCopy runs the documented commands that save a snapshot of a copy of the stopped member m.
func (c *testCluster) snapshotCopy(m *cluster.Member, env ...string) candidate {
	c.t.Helper()
	dir := c.t.TempDir()
	script := c.documented("Recover from a lost quorum", 1)[0]
	output, err := c.shell(dir, script, append(slices.Clip(env), "DATA_DIR="+m.DataDir())...)
	c.check(err)

	result := candidate{snapshot: filepath.Join(dir, "backup.db")}
	lines := strings.Split(output, "\n")
	c.check(json.Unmarshal([]byte(lines[len(lines)-1]), &result))
	return result
}

// restoreAsDocumented restores the snapshot at all members, which must be stopped, and waits for a healthy cluster.
func (c *testCluster) restoreAsDocumented(snapshot string, env ...string) {
	c.t.Helper()
	steps := c.documented("Restore the cluster", 2)
	members, _ := c.Bootstrap()
	env = append(slices.Clip(env), "CLUSTER="+members, "NEW_TOKEN=restored", "ENDPOINTS="+strings.Join(c.Endpoints(), ","))

	for _, m := range c.Members() {
		dir := c.t.TempDir()
		c.check(os.Link(snapshot, filepath.Join(dir, "backup.db")))
		c.check(os.MkdirAll(m.DataDir(), 0o700))
		own := []string{"NAME=" + m.Name, "PEER_URL=" + m.PeerURL, "DATA_DIR=" + m.DataDir()}
		c.check(errorOf(c.shell(dir, steps[0], slices.Concat(env, own)...)))
	}
	for _, m := range c.Members() {
		c.check(m.Start())
	}

	dir := c.t.TempDir()
	poll.NoError(c.t, "a healthy cluster", func() error { return errorOf(c.shell(dir, steps[1], env...)) })
}

// logIn makes the cluster's later clients act as user.
func (c *testCluster) logIn(user, password string) error {
	c.SetAuthToken("")
	login, err := c.client().Authenticate(c.ctx, user, password)
	if err != nil {
		return err
	}
	c.SetAuthToken(login.Token)
	return nil
}

// verifyRestored restores a snapshot in a new cluster, and checks that for the acknowledged writes.
func verifyRestored(t *testing.T, snapshot string, acknowledged *ledger.Ledger) error {
	t.Helper()
	c := start(t, cluster.Config{Size: 1})
	m := c.Members()[0]

	c.check(fault.OpenSnapshot(c.Cluster, snapshot).Restore(m))
	return c.verifyAlone(m, acknowledged, m.Binary())
}

func TestDocumentedRecoveryFromRestartedSurvivorKeepsWritesAndPasswords(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: size, TLS: true, Args: []string{"--bcrypt-cost=4"}})
	survivor, followers := c.roles()

	cli := c.client(survivor)
	c.check(errorOf(cli.UserAdd(c.ctx, "root", "secret")))
	c.check(errorOf(cli.UserGrantRole(c.ctx, "root", "root")))
	c.check(errorOf(cli.AuthEnable(c.ctx)))
	c.check(c.logIn("root", "secret"))

	asRoot := c.client(survivor)
	acknowledged := ledger.New("ledger/")
	for i := range 20 {
		c.check(errorOf(acknowledged.Put(c.ctx, asRoot, fmt.Sprint(acknowledged.Prefix(), i), 1)))
	}

	// The survivor is killed first, so that its database is likely to lack the last writes.
	survivor.Kill()
	for _, m := range followers {
		m.Kill()
		c.check(os.RemoveAll(m.DataDir()))
	}

	const started = "starting etcd server"
	c.check(survivor.Start())
	c.await("the survivor's restart", func(context.Context) bool { return c.countInLog(survivor, started) > 1 })

	// The shortcut fails, and must lead to the page.
	dir := t.TempDir()
	c.expectNoBackup(c.backupCommand("--survivor", "--user=root:secret", "--command-timeout=1s", dir), dir, backupPage)
	survivor.Kill()

	// The page has the reader export these. The member's own settings must not reach its copy either.
	env := []string{"ETCDCTL_USER=root:secret"}
	for _, flag := range []string{"cacert", "cert", "key"} {
		env = append(env, "ETCDCTL_"+strings.ToUpper(flag)+"="+c.Flags()[flag])
	}
	chosen := c.snapshotCopy(survivor, append(slices.Clip(env), "ETCD_DATA_DIR="+survivor.DataDir())...)
	c.restoreAsDocumented(chosen.snapshot, env...)

	if c.logIn("root", "wrong") == nil {
		t.Error("the restored cluster accepts a wrong password")
	}
	c.check(c.logIn("root", "secret"))
	for _, m := range c.Members() {
		c.check(acknowledged.Verify(c.ctx, c.client(m)))
	}
	c.check(errorOf(c.client().Put(c.ctx, "key", "after the recovery")))
}

// deposeWithLongLog starts a cluster, and isolates its leader, which appends many puts of "key" that are never
// committed. It returns when the followers have elected a successor.
func deposeWithLongLog(t *testing.T, flags ...string) (c *testCluster, deposed *cluster.Member, followers []*cluster.Member) {
	t.Helper()

	// The isolated leader accepts writes for an election timeout.
	c = startEmulated(t, 0, append([]string{"--election-timeout=5000", "--dv-suspect-after=300ms"}, flags...)...)
	deposed, followers = c.roles()
	atDeposed := c.client(deposed)
	status, err := deposed.Status(c.ctx)
	c.check(err)
	c.check(errorOf(atDeposed.Put(c.ctx, "key", "")))

	c.isolate(deposed, true)
	ctx, cancel := context.WithTimeout(c.ctx, abandonAfter)
	defer cancel()
	var writes sync.WaitGroup
	for range 100 {
		writes.Go(func() { _, _ = atDeposed.Put(ctx, "key", "never committed") })
	}
	writes.Wait()

	c.awaitSuccessor(followers[0], status.Header.MemberId)
	return c, deposed, followers
}

func TestForcedStartIgnoresEntriesThatWereReplacedBeforeSnapshot(t *testing.T) {
	t.Parallel()
	c, deposed, followers := deposeWithLongLog(t, "--snapshot-count=1")
	c.isolate(deposed, false)

	// The member saves a snapshot after every second entry, and one must be at the end of its log.
	c.await("a snapshot of the whole log", func(ctx context.Context) bool {
		if errorOf(c.client(followers[0]).Put(ctx, "key", "acknowledged")) != nil || errorOf(c.client(deposed).Get(ctx, "key")) != nil {
			return false
		}
		status, err := deposed.Status(ctx)
		return err == nil && c.countInLog(deposed, fmt.Sprintf(`"saved snapshot to disk","snapshot-index":%d}`, status.RaftIndex)) > 0
	})
	for _, m := range c.Members() {
		m.Kill()
	}

	c.SetArgs([]string{forceFlag})
	c.check(deposed.Restart(c.ctx))
	response, err := c.client(deposed).Get(c.ctx, "key")
	c.check(err)
	if got := string(response.Kvs[0].Value); got != "acknowledged" {
		t.Errorf("after the forced start, the value is %q, want the acknowledged one", got)
	}
	if c.countInLog(deposed, "a later leader has replaced them") == 0 {
		t.Error("the WAL had no replaced entries after the snapshot")
	}
}

func TestDocumentedChoicePrefersSuccessorToDeposedLeaderWithLongerLog(t *testing.T) {
	t.Parallel()
	c, deposed, followers := deposeWithLongLog(t)
	acknowledged := ledger.New("ledger/")
	c.check(errorOf(acknowledged.Put(c.ctx, c.client(followers[0]), "ledger/key", 1)))
	deposed.Kill()
	followers[1].Kill()
	followers[0].Kill()

	stale := c.snapshotCopy(deposed)
	current := c.snapshotCopy(followers[0])
	if stale.Index <= current.Index {
		t.Fatalf("the leader was deposed before it appended the writes: its copy is %+v, and the other is %+v", stale, current)
	}

	chosen := slices.MaxFunc([]candidate{stale, current}, compareCandidates)
	c.check(verifyRestored(t, chosen.snapshot, acknowledged))
}
