package replica

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"testing"
	"time"
)

func TestSurvivorBecomesNewClusterThatShutsOldMembersOut(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		leader, survivor := c.roles()
		behind := 6 - leader - survivor
		c.put(leader, 10)
		c.cutPower(behind)
		c.put(leader, 3) // The survivor has not synced the commit of the last one.
		c.cutPower(leader, survivor)

		term, index, err := LogEnd(c.config(survivor))
		must(c, err)
		otherTerm, otherIndex, err := LogEnd(c.config(behind))
		must(c, err)
		if term == 0 || otherTerm > term || otherIndex >= index {
			c.Errorf("the survivor's log ends at %d/%d, and that of a member behind it at %d/%d", term, index, otherTerm, otherIndex)
		}

		wantRefusal(c.T, Recover(c.config(survivor), new(list)), "choose a new Network.ClusterID")
		c.start(behind)
		c.template.Network.ClusterID = 2
		must(c, Recover(c.config(survivor), new(list)))
		wantRefusal(c.T, Recover(c.config(survivor), new(list)), "cluster 2 already")

		c.start(survivor)
		c.checkMembers(survivor, "["+survivor.String()+"] []")
		c.check(survivor)
		must(c, c.members[survivor].Add(c.Context(), 4, urlOf(4)))
		c.start(4)
		must(c, c.members[4].Promote(c.Context()))
		c.put(4, 1)
		c.check(survivor, 4)
		wantError(c.T, c.members[behind].Read(c.within(time.Second), nil), context.DeadlineExceeded, false)
	})
}

func TestInterruptedRecoveryCanBeRepeated(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1)
		c.put(1, 10)
		c.cutPower(1)

		c.template.Network.ClusterID = 2
		err := errCrash
		for calls := 0; errors.Is(err, errCrash); calls++ {
			c.disks[1].FailAfter(calls, errCrash)
			err = Recover(c.config(1), new(list))
			c.disks[1].CutPower(0.5)
		}
		if err != nil {
			wantRefusal(c.T, err, "cluster 2 already")
		}
		c.start(1)
		c.check(1)
	})
}

func TestRecoveryNeedsLog(t *testing.T) {
	cfg := *storageConfig(t.TempDir(), nil)
	wantRefusal(t, Recover(cfg, new(list)), "has no log")

	cfg.Dir += "/missing"
	_, _, err := LogEnd(cfg)
	wantError(t, err, fs.ErrNotExist, false)
	if _, err := os.Stat(cfg.Dir); err == nil {
		t.Error("LogEnd has created the directory")
	}
}
