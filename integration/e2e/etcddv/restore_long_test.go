//go:build long

package etcddv

import (
	"context"
	"crypto/sha256"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
)

const firstStartAfterRestore = "this is the first start after a restore"

func (c *testCluster) backup(m *cluster.Member) *fault.Backup {
	c.t.Helper()
	backup, err := fault.SaveSnapshot(c.t.Context(), c.Cluster, m)
	c.check(err)
	return backup
}

// restoreInPlace stops all members, which saves their findings and positions, and restores and starts them. The
// first member crashes once before the others start, while it has no leader unless it is alone.
func (c *testCluster) restoreInPlace(backup *fault.Backup) {
	c.t.Helper()
	for _, m := range c.Members() {
		m.Stop()
	}
	for _, m := range c.Members() {
		c.check(backup.RestoreInPlace(m))
		c.check(os.Truncate(m.LogPath(), 0))
	}

	first := c.Members()[0]
	c.check(first.Start())
	poll.Until(c.t, "the first member has read its WAL", func() bool {
		return strings.Contains(c.log(first), "restarting local member")
	})
	first.Kill()

	for _, m := range c.Members() {
		c.check(m.Start())
	}
}

func (c *testCluster) awaitUnfit(m *cluster.Member) {
	c.t.Helper()
	direct := c.client(m)
	c.expectError("a read", "is unfit", func(ctx context.Context) error {
		_, err := direct.Get(ctx, damagedKey)
		return err
	})
}

func TestClusterRestoredInPlaceElectsWithoutOneVoter(t *testing.T) {
	c := startChecked(t, "--dv-delivery=ordered")
	members := c.Members()

	// The old cluster has a later term and a later configuration than the restored one.
	learner, err := c.AddLearner(t.Context())
	c.check(err)
	c.check(c.Remove(t.Context(), learner))
	for _, m := range slices.Repeat(members, 3) {
		c.check(c.MoveLeader(t.Context(), m))
	}
	c.write(1, members...)

	c.restoreInPlace(c.backup(members[0]))
	c.write(1, members...)
	c.awaitFullView()

	members[2].Kill()
	members[0].Stop()
	c.check(members[0].Restart(t.Context()))
	c.write(1, members[:2]...)
	for _, m := range members {
		log := c.log(m)
		if strings.Contains(log, "was rolled back from") {
			t.Errorf("%s reports a rollback", m.Name)
		}
		if n := strings.Count(log, firstStartAfterRestore); n != 1 {
			t.Errorf("%s reports %d restores, want 1", m.Name, n)
		}
	}
}

func TestUnfitMemberServesAfterRestoreInPlace(t *testing.T) {
	for name, spoil := range map[string]func(*testCluster, *cluster.Member){
		"outvoted": (*testCluster).diverge,
		"damaged":  (*testCluster).damage,
	} {
		t.Run(name, func(t *testing.T) {
			c := startChecked(t)
			leader, followers := c.roles()
			victim := followers[0]
			c.write(writesForSnapshot, leader) // The new log stays shorter than the old one.
			spoil(c, victim)
			c.awaitUnfit(victim)

			c.restoreInPlace(c.backup(leader))
			c.expectValue(victim, damagedKey, intactValue)
			c.awaitEqual(c.Members()...)
		})
	}
}

func TestDamagedSurvivorWithholdsItsRecord(t *testing.T) {
	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 1})
	m := c.Members()[0]
	c.put(m, "intact", "value")
	c.damage(m)

	expectWithheld := func() {
		t.Helper()
		direct := c.client(m)
		c.expectError("a read of the record", "is damaged", func(ctx context.Context) error {
			_, err := direct.Get(ctx, damagedKey)
			return err
		})
		c.expectValue(m, "intact", "value")
		c.expectNoBackup(m)
	}
	expectWithheld()

	m.Stop()
	c.SetArgs([]string{"--force-new-cluster"})
	c.check(m.Restart(t.Context()))
	expectWithheld()

	m.Stop()
	c.SetArgs(nil)
	survivor, err := fault.CopyDataDir(t.Context(), m)
	c.check(err)
	c.restoreInPlace(fault.OpenSnapshot(c.Cluster, withChecksum(t, filepath.Join(survivor.Path, "member/snap/db"))))
	expectWithheld()
}

// withChecksum turns a database file into a snapshot, and returns its path.
func withChecksum(t *testing.T, path string) string {
	db, err := os.ReadFile(path)
	if err == nil {
		sum := sha256.Sum256(db)
		err = os.WriteFile(path, append(db, sum[:]...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}
