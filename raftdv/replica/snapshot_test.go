package replica

import (
	"context"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

func TestSnapshotsKeepLogShortInMemoryAndOnDisk(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1)
		c.put(1, 100)

		segments, snapshots := c.files(1, segmentPrefix), c.files(1, snapshotPrefix)
		if len(segments) > 2*segmentsPerSnapshot || len(snapshots) != 1 {
			c.Errorf("the disk has the segments %q and the snapshots %q", segments, snapshots)
		}
		first, _ := c.members[1].storage.FirstIndex()
		last, _ := c.members[1].storage.LastIndex()
		if last-first > 16 {
			c.Errorf("the entries %d to %d are in memory", first, last)
		}
	})
}

// leaveBehind stops a follower, and commits commands until the leader no longer has the entries that it lacks.
func (c *cluster) leaveBehind() (leader, follower fabric.MemberID) {
	c.template.MaxCatchUpBytes = 1
	c.start(1, 2, 3)
	leader, follower = c.roles()
	c.cutPower(follower)
	c.put(leader, 30)
	return leader, follower
}

func TestFollowerCatchesUpFromSnapshotAndRestartsFromIt(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		_, follower := c.leaveBehind()
		for range 2 {
			c.start(follower)
			c.check(follower)
			if n := c.members[follower].list.restores; n != 1 {
				c.Errorf("the follower has restored %d snapshots, want 1", n)
			}
			c.cutPower(follower)
		}
	})
}

func TestLeaderKeepsEntriesForFollowerThatIsBehind(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		leader, follower := c.roles()
		c.cutPower(follower)
		c.put(leader, 30)
		c.start(follower)
		c.check(follower)
		if n := c.members[follower].list.restores; n != 0 {
			c.Errorf("the follower has restored %d snapshots, want none", n)
		}
	})
}

func TestSlowSaveDelaysCommandsOnlyAtLimitOfLog(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		wait, release := c.block()
		c.before = in("write", wait)
		c.start(1)
		c.put(1, 8*maxUnsaved-2)

		var err error
		for i := 0; err == nil && i < 16; i++ {
			_, err = c.members[1].Propose(c.within(time.Second), []byte("abc"))
			c.want = append(c.want, "abc")
		}
		wantError(c.T, err, context.DeadlineExceeded, true)

		release()
		c.check(1)
	})
}
