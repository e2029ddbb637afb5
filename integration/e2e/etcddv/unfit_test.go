//go:build e2e

package etcddv

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/raftdv/status"
)

// shortLog makes a member that misses writesForSnapshot writes need a snapshot.
var shortLog = []string{"--snapshot-count=20", "--snapshot-catchup-entries=5"}

const writesForSnapshot = 150

// restartUnfit starts a member that cannot be awaited with a read.
func (c *testCluster) restartUnfit(m *cluster.Member) {
	c.t.Helper()
	c.check(m.Start())
	c.awaitHTTP(m, "/readyz", http.StatusOK)
}

// diverge flips a bit of a record while m is down, so that only the comparison with its peers can show it.
func (c *testCluster) diverge(m *cluster.Member) {
	c.t.Helper()
	c.put(m, damagedKey, intactValue)
	m.Stop()
	c.check(fault.FlipBit(c.t.Context(), m, intactValue))
	c.restartUnfit(m)
}

func (c *testCluster) put(m *cluster.Member, key, value string) (revision int64) {
	c.t.Helper()
	cli := c.client(m)
	c.repeat(m.Name+" writes "+key, func(ctx context.Context) error {
		resp, err := cli.Put(ctx, key, value)
		if err == nil {
			revision = resp.Header.Revision
		}
		return err
	})
	return revision
}

// expectValue waits until m answers a read of the key, and checks the first answer.
func (c *testCluster) expectValue(m *cluster.Member, key, want string) {
	c.t.Helper()
	cli := c.client(m)
	c.repeat(m.Name+" serves "+key, func(ctx context.Context) error {
		resp, err := cli.Get(ctx, key)
		if err == nil && (len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != want) {
			c.t.Fatalf("%s returns %v, want the value %q", m.Name, resp.Kvs, want)
		}
		return err
	})
}

// expectError repeats a request until it fails with the text. It must never succeed.
func (c *testCluster) expectError(what, text string, request func(context.Context) error) {
	c.t.Helper()
	c.repeat(what+" fails", func(ctx context.Context) error {
		err := request(ctx)
		if err == nil {
			c.t.Fatalf("%s has succeeded", what)
		}
		if strings.Contains(err.Error(), text) {
			return nil
		}
		return err
	})
}

// expectUnfit checks that m serves no data, and that only the check for load balancers says so.
func (c *testCluster) expectUnfit(m *cluster.Member) {
	c.t.Helper()
	cli := c.client(m)
	c.expectError("a read", "is unfit", func(ctx context.Context) error {
		_, err := cli.Get(ctx, "intact", clientv3.WithSerializable())
		return err
	})
	c.expectNoBackup(m)

	c.awaitHTTP(m, "/dv/serving", http.StatusServiceUnavailable)
	for _, probe := range []string{"/livez", "/readyz", "/health"} {
		c.awaitHTTP(m, probe, http.StatusOK)
	}
}

func (c *testCluster) expectNoBackup(m *cluster.Member) {
	c.t.Helper()
	c.expectError("a backup", "damaged or unfit", func(ctx context.Context) error {
		_, err := fault.SaveSnapshot(ctx, c.Cluster, m)
		return err
	})
}

// compact compacts at the revision of a new write through m.
func (c *testCluster) compact(m *cluster.Member) {
	c.t.Helper()
	cli := c.client(m)
	c.repeat("the history is compacted", func(ctx context.Context) error {
		_, err := cli.Compact(ctx, c.put(m, "compaction marker", ""), clientv3.WithCompactPhysical())
		return err
	})
}

func (c *testCluster) overrule(m *cluster.Member) {
	c.t.Helper()
	args := []string{"overrule", "--endpoints", m.ClientURL, "--timeout", poll.Timeout.String()}
	output, err := exec.CommandContext(c.t.Context(), binary(c.t, cluster.Tool), args...).CombinedOutput()
	if err != nil || !strings.Contains(string(output), "serves clients") {
		c.t.Fatalf("overruling %s returned %v:\n%s", m.Name, err, output)
	}
}

func (c *testCluster) expectNeverUnfit(members ...*cluster.Member) {
	c.t.Helper()
	for _, m := range members {
		if strings.Contains(c.log(m), "UNFIT: member "+c.state(m).Member.String()) {
			c.t.Errorf("%s has been unfit", m.Name)
		}
	}
}

func TestDamagedLeaderYieldsAndServesNoDataEvenAfterRestart(t *testing.T) {
	c := startChecked(t)
	victim, followers := c.roles()
	c.damage(victim)
	direct := c.client(victim)
	lease, err := direct.Grant(t.Context(), longTTL)
	c.check(err)

	// This watch is open at the victim, and its client learns of the other members only afterwards.
	moving := c.client(victim)
	events := moving.Watch(t.Context(), "watched", clientv3.WithCreatedNotify())
	<-events
	moving.SetEndpoints(c.Endpoints()...)

	// No client has read the record, so a scrub must find it.
	c.expectScrub(followers[0], 0, "checked, 0 damaged")
	c.expectScrub(victim, 3, "checked, 1 damaged")
	c.awaitFindings(victim, status.DataDamaged, status.DataUnfit)
	poll.Until(t, "another member leads", func() bool { now, _ := c.roles(); return now != victim })
	c.expectUnfit(victim)
	c.readThroughAll()

	c.put(followers[0], "watched", "")
	if resp := <-events; len(resp.Events) == 0 {
		t.Errorf("the watch has not moved to another member: %+v", resp)
	}
	c.expectError("a transfer to the victim", "is unfit", func(ctx context.Context) error {
		leader, _ := c.roles()
		_, err := c.client(leader).MoveLeader(ctx, uint64(c.state(victim).Member))
		return err
	})

	// Nobody could confirm the damage now, and the quorum needs the victim.
	poll.Until(t, "the victim has stored its state", func() bool {
		stored, _ := os.ReadFile(victim.DataDir() + "/member/dv-unfit")
		return strings.Contains(string(stored), "damage_confirmed")
	})
	victim.Kill()
	followers[1].Stop()
	c.restartUnfit(victim)
	c.expectUnfit(victim)
	c.write(1, followers[0])
	c.repeat("the victim renews a lease", func(ctx context.Context) error {
		_, err := direct.KeepAliveOnce(ctx, lease.ID)
		return err
	})

	// The history holds the record until it is compacted.
	c.check(followers[1].Restart(t.Context()))
	c.put(followers[0], damagedKey, "new")
	c.expectUnfit(victim)
	c.compact(followers[0])
	c.expectValue(victim, damagedKey, "new")
	c.awaitEqual(c.Members()...)
}

// Stock members reread no record, so the damaged member stays fit.
func TestDamagedRecordReachesNoResponseOfFitMember(t *testing.T) {
	c := startChecked(t)
	victim := c.Members()[0]
	for _, m := range c.Members()[1:] {
		m.Stop()
		m.SetBinary(binary(t, cluster.Etcd))
		c.check(m.Restart(t.Context()))
	}
	before := c.put(victim, "intact", "value")
	c.damage(victim)
	damagedAt := c.put(victim, "later", "")
	direct := c.client(victim)

	expectNoHistory := func() {
		t.Helper()
		resp := <-direct.Watch(t.Context(), damagedKey, clientv3.WithRev(before))
		if len(resp.Events) > 0 || !errors.Is(resp.Err(), rpctypes.ErrCompacted) {
			t.Fatalf("a watch from the past got %v and error %v", resp.Events, resp.Err())
		}
	}
	expectNoHistory() // The watch itself finds the damage.

	victim.Stop()
	c.check(victim.Restart(t.Context()))
	expectNoHistory()
	c.expectNoBackup(victim)
	c.expectValue(victim, "intact", "value")

	const withheld = "its result may be wrong"
	c.expectError("a transaction that writes", withheld, func(ctx context.Context) error {
		_, err := direct.Txn(ctx).Then(clientv3.OpPut("other", "written"), clientv3.OpGet(damagedKey)).Commit()
		return err
	})
	c.expectValue(victim, "other", "written")

	events := direct.Watch(t.Context(), damagedKey, clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
	<-events
	_, err := direct.Put(t.Context(), damagedKey, "new", clientv3.WithPrevKV())
	if !strings.Contains(fmt.Sprint(err), withheld) {
		t.Fatalf("a put with the previous value returned %v", err)
	}
	if resp := <-events; len(resp.Events) != 1 || resp.Events[0].PrevKv != nil {
		t.Errorf("got %+v, want an event without the previous value", resp)
	}

	c.expectError("a read of the old revision", "is damaged", func(ctx context.Context) error {
		_, err := direct.Get(ctx, damagedKey, clientv3.WithRev(damagedAt))
		return err
	})
	c.expectNeverUnfit(victim)
}

func TestDamageThatAllShareMakesNoMemberUnfit(t *testing.T) {
	c := startChecked(t)
	members := c.Members()
	c.damage(members[0])
	for _, m := range members[1:] {
		// A member that is still writing the record's page would undo the flip.
		c.write(1, m)
		c.repeat(m.Name+" commits its database", func(ctx context.Context) error {
			_, err := fault.SaveSnapshot(ctx, c.Cluster, m)
			return err
		})
		c.check(fault.FlipBit(t.Context(), m, intactValue))
	}

	// The others find the damage when they reread the record for the first member.
	c.expectScrub(members[0], 3, "checked, 1 damaged")
	poll.Until(t, "all members are damaged", func() bool { return len(c.state(members[0]).DataCheck.Findings) == 3 })

	members[0].Stop()
	c.check(members[0].Restart(t.Context()))
	c.write(1, members...)
	c.expectNoBackup(members[0])

	c.put(members[0], damagedKey, "new")
	c.compact(members[0])
	c.awaitEqual(members...)
	c.expectNeverUnfit(members...)
}

func TestReceiverOfSharedDamageStaysFitAndWithholdsTheRecord(t *testing.T) {
	for name, thirdIsDown := range map[string]bool{"all up": false, "third voter down": true} {
		t.Run(name, func(t *testing.T) {
			c := startChecked(t, shortLog...)
			sender, third, receiver := c.Members()[0], c.Members()[1], c.Members()[2]
			c.put(sender, "intact", "value")
			receiver.Stop()
			c.put(sender, damagedKey, intactValue)
			c.write(writesForSnapshot, sender)
			for _, m := range []*cluster.Member{sender, third} {
				c.repeat(m.Name+" commits its database", func(ctx context.Context) error {
					_, err := fault.SaveSnapshot(ctx, c.Cluster, m)
					return err
				})
				c.check(fault.FlipBit(t.Context(), m, intactValue))
			}
			c.expectScrub(sender, 3, "checked, 1 damaged")
			poll.Until(t, "both are damaged", func() bool { return len(c.state(sender).DataCheck.Findings) == 2 })
			if thirdIsDown {
				third.Kill()
			}

			direct := c.client(receiver)
			for range 2 {
				c.check(receiver.Restart(t.Context()))
				c.expectError("a read of the record", "is damaged", func(ctx context.Context) error {
					_, err := direct.Get(ctx, damagedKey)
					return err
				})
				c.expectValue(receiver, "intact", "value")
				c.expectNeverUnfit(sender, receiver)
				receiver.Stop()
			}
			if !strings.Contains(c.log(receiver), `"applied snapshot"`) {
				t.Error("the member has received no snapshot")
			}
		})
	}
}

func TestDivergedMemberServesNoDataFromItsStart(t *testing.T) {
	c := startChecked(t)
	_, followers := c.roles()
	victim := followers[0]
	c.diverge(victim)

	c.expectUnfit(victim)
	c.awaitFindings(victim, status.DataDiverged, status.DataUnfit)
	c.expectScrub(victim, 3, "differs from a majority")
	c.readThroughAll()

	cli := c.client()
	for range 30 {
		c.failIfRefused(c.putNewKey(t.Context(), cli))
	}
}

func TestUnfitMemberSendsNoSnapshotEvenIfQuorumNeedsIt(t *testing.T) {
	c := startChecked(t, shortLog...)
	victim, sound, lagging := c.Members()[0], c.Members()[1], c.Members()[2]
	c.diverge(victim)
	c.awaitFindings(victim, status.DataDiverged, status.DataUnfit)

	lagging.Stop()
	c.write(writesForSnapshot, sound)
	sound.Kill()
	c.check(lagging.Start())
	poll.Until(t, "the victim withholds a snapshot", func() bool { return c.state(victim).DataCheck.WithheldSnapshots > 0 })

	c.check(sound.Restart(t.Context()))
	c.expectValue(lagging, damagedKey, intactValue)
	c.write(1, sound, lagging)
	c.expectNeverUnfit(sound, lagging)
}

func TestSnapshotOfSoundLeaderRepairsUnfitMember(t *testing.T) {
	c := startChecked(t, shortLog...)
	victim := c.Members()[0]
	c.diverge(victim)
	c.expectUnfit(victim)

	victim.Stop()
	c.write(writesForSnapshot, c.Members()[1])
	c.check(victim.Restart(t.Context()))
	c.expectValue(victim, damagedKey, intactValue)
	c.awaitEqual(c.Members()...)
}

// kubeadm enables this check, which fails at any member that starts while the hashes differ.
func TestInitialCorruptionCheckStopsNoMemberBecauseOneIsUnfit(t *testing.T) {
	c := startChecked(t, "--feature-gates=InitialCorruptCheck=true")
	victim, sound := c.Members()[0], c.Members()[1]
	c.damage(victim)
	c.expectScrub(victim, 3, "checked, 1 damaged")
	c.awaitFindings(victim, status.DataDamaged, status.DataUnfit)

	victim.Stop()
	c.restartUnfit(victim)
	c.expectUnfit(victim)
	sound.Stop()
	c.check(sound.Restart(t.Context()))

	for _, m := range []*cluster.Member{victim, sound} {
		if !strings.Contains(c.log(m), "found data inconsistency with peers") {
			t.Errorf("%s has not logged etcd's finding", m.Name)
		}
	}
}

// saveDoubtful makes a backup at a member that must be doubtful, and whose path must end with suffix. It returns that path.
func (c *testCluster) saveDoubtful(m *cluster.Member, dir, suffix string) string {
	c.t.Helper()
	var messages strings.Builder
	cmd := c.toolAt(m, "backup", "--json", "--keep=1", "--command-timeout="+poll.Timeout.String(), dir)
	cmd.Stderr = &messages
	output, err := cmd.Output()

	var saved struct{ Path string }
	_ = json.Unmarshal(output, &saved) // The path then stays empty.
	if cmd.ProcessState.ExitCode() != backupfile.ExitDoubtful || !strings.HasSuffix(saved.Path, suffix) {
		c.t.Fatalf("the backup returned %v, want a file *%s:\n%s%s", err, suffix, output, &messages)
	}
	return saved.Path
}

func TestOperatorOverrulesMajorityThatSharesWrongData(t *testing.T) {
	c := startChecked(t)
	right, wrong := c.Members()[0], c.Members()[1:]
	c.put(right, damagedKey, intactValue)
	c.write(1, wrong...)
	for _, m := range c.Members() {
		m.Stop()
	}
	for _, m := range wrong {
		c.check(fault.FlipBit(t.Context(), m, intactValue))
		c.check(m.Start())
	}
	c.restartUnfit(right)
	c.awaitFindings(right, status.DataDiverged, status.DataUnfit)

	c.overrule(right)
	c.expectValue(right, damagedKey, intactValue)
	right.Kill()
	c.check(right.Restart(t.Context()))

	// A backup has the member's data, whichever endpoint it is given.
	c.awaitFindings(right, status.DataDiverged)
	dir := t.TempDir()
	fromRight := c.saveDoubtful(wrong[0], dir, ".overruled.doubtful.db")

	// While the member is down, its peers still know of the overruling, and their data does not displace its own.
	for _, m := range wrong {
		poll.Until(t, m.Name+" knows of the overruling", func() bool { return len(c.state(m).DataCheck.OverruledPeers) > 0 })
	}
	right.Stop()
	c.write(1, wrong...)
	c.saveDoubtful(wrong[0], dir, "Z.doubtful.db")
	last := c.saveDoubtful(wrong[0], dir, "Z.doubtful.db")
	if files, _ := filepath.Glob(dir + "/*"); !slices.Equal(files, []string{fromRight, last}) {
		t.Errorf("the backups %v remain, want %s and %s", files, fromRight, last)
	}
	c.check(right.Restart(t.Context()))

	// The cluster is restored from the member's data.
	backup, err := fault.SaveSnapshot(t.Context(), c.Cluster, right)
	c.check(err)
	for _, m := range c.Members() {
		c.check(backup.Restore(m))
	}
	for _, m := range c.Members() {
		c.check(m.Start())
	}
	c.expectValue(wrong[0], damagedKey, intactValue)
	c.awaitEqual(c.Members()...)
}

// recreateAndCompact deletes a key and writes it again in one revision, and compacts at that revision. etcd's API
// allows that only with a range that has no end.
func (c *testCluster) recreateAndCompact(m *cluster.Member, key, value string) {
	c.t.Helper()
	c.put(m, key, "old")
	cli := c.client(m)
	c.repeat("the key is recreated", func(ctx context.Context) error {
		resp, err := cli.Txn(ctx).Then(clientv3.OpDelete(key[:1], clientv3.WithFromKey()), clientv3.OpPut(key, value)).Commit()
		if err == nil {
			_, err = cli.Compact(ctx, resp.Header.Revision, clientv3.WithCompactPhysical())
		}
		return err
	})
}

func TestRecreatedKeySurvivesCompactionWithoutDataCheck(t *testing.T) {
	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 1, Args: []string{"--dv-disable=data-check"}})
	m := c.Members()[0]
	c.recreateAndCompact(m, "zebra", "new")
	c.expectValue(m, "zebra", "new")

	m.Stop()
	c.SetArgs(nil)
	m.SetBinary(binary(t, cluster.Etcd))
	c.check(m.Restart(t.Context()))
	c.compact(m)
	c.expectValue(m, "zebra", "new")
}

func TestMemberThatKeepsRecreatedKeyStaysFitBesideThoseThatLoseIt(t *testing.T) {
	c := startChecked(t)
	right, losers := c.Members()[0], c.Members()[1:]
	switchTo := func(program cluster.Program) {
		for _, m := range losers {
			m.Stop()
			m.SetBinary(binary(t, program))
			c.check(m.Restart(t.Context()))
		}
	}

	switchTo(cluster.Etcd)
	c.recreateAndCompact(right, "zebra", "new")
	for _, m := range losers {
		poll.Until(t, m.Name+" has compacted", func() bool { return strings.Contains(c.log(m), "finished scheduled compaction") })
	}

	// The later compaction removes the last trace of the recreation.
	c.compact(right)
	switchTo(cluster.EtcdDV)
	right.Stop()
	c.check(right.Restart(t.Context()))

	c.awaitFindings(right, status.DataDiverged)
	c.expectValue(right, "zebra", "new")
	c.expectNeverUnfit(c.Members()...)
	if got := c.state(right).DataCheck.Overruled; !slices.Equal(got, []status.DataCheckFault{status.DataDiverged}) {
		t.Errorf("the status says that %v are overruled", got)
	}

	// Either side may have writes that the other lacks.
	c.saveDoubtful(losers[0], t.TempDir(), ".overruled.doubtful.db")
	poll.Until(t, "the member names those that differ", func() bool { return len(c.state(right).DataCheck.Different) == len(losers) })
}
