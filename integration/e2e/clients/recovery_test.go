//go:build e2e

package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/netns"
)

const (
	forceFlag        = "--force-new-cluster"
	earlyAnswersFlag = "--dv-early-answers=on"
	// abandonAfter is when the clients of these tests give up a write that can no longer be committed.
	abandonAfter = 2 * time.Second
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

func TestOnlyDirectoryOfSurvivingLeaderHasEarlyAnswers(t *testing.T) {
	t.Parallel()
	c, leader, acknowledged := loseMajority(t, size, earlyAnswersFlag)

	_, err := fault.SaveSnapshot(c.ctx, c.Cluster, leader)
	if err == nil || !strings.Contains(err.Error(), "could lack acknowledged writes") {
		t.Errorf("saving a snapshot returned %v, want a refusal", err)
	}

	dir := t.TempDir()
	c.expectNoBackup(c.backupCommand("--survivor", dir), dir, "runs with "+earlyAnswersFlag)

	status, err := leader.Status(c.ctx)
	c.check(err)
	leader.Kill()
	chosen := c.saveAsDocumented(leader)
	if chosen.Index <= status.RaftIndex {
		t.Errorf("the backup ends at index %d, and has no writes after the commit index %d", chosen.Index, status.RaftIndex)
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

	stale := c.saveAsDocumented(deposed)
	current := c.saveAsDocumented(followers[0])
	if stale.Index <= current.Index {
		t.Fatalf("the leader was deposed before it appended the writes: its backup is %+v, and the other is %+v", stale, current)
	}

	chosen := slices.MaxFunc([]candidate{stale, current}, compareCandidates)
	c.check(verifyRestored(t, chosen.snapshot, acknowledged))
}
