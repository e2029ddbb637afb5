package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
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

		c.start(behind)
		id, err := Recover(c.config(survivor), new(list))
		must(c, err)
		_, err = Recover(c.config(survivor), new(list))
		wantRefusal(c.T, err, fmt.Sprint("belongs to cluster ", id))

		// A second survivor that is recovered by mistake cannot join the first one.
		_, err = Recover(c.config(leader), new(list))
		must(c, err)
		c.template.Network.ClusterID = id
		wantRefusal(c.T, c.open(c.config(leader), new(list)), "belongs to cluster")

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

		var id uint64
		err := errCrash
		for calls := 0; errors.Is(err, errCrash); calls++ {
			c.disks[1].FailAfter(calls, errCrash)
			id, err = Recover(c.config(1), new(list))
			c.disks[1].CutPower(0.5)
		}
		if err != nil {
			_, text, _ := strings.Cut(err.Error(), "belongs to cluster ")
			_, err = fmt.Sscanf(text, "%d", &id)
			must(c, err)
		}
		c.template.Network.ClusterID = id
		c.start(1)
		c.check(1)
	})
}

func TestRecoveryNeedsLog(t *testing.T) {
	cfg := *storageConfig(t.TempDir(), nil)
	_, err := Recover(cfg, new(list))
	wantRefusal(t, err, "has no log")

	cfg.Dir += "/missing"
	_, _, err = LogEnd(cfg)
	wantError(t, err, fs.ErrNotExist, false)
	if _, err := os.Stat(cfg.Dir); err == nil {
		t.Error("LogEnd has created the directory")
	}
}
