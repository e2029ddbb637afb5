package replica

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/raftdv/dv/fabric"
)

func (c *cluster) backup(id fabric.MemberID) []byte {
	c.Helper()
	var b bytes.Buffer
	must(c, c.members[id].Backup(c.Context(), &b))
	return b.Bytes()
}

// startFounded starts member 7 of the cluster that found has prepared, and then adds member 8.
func (c *cluster) startFounded(found func(Config) (uint64, error)) {
	c.Helper()
	id, err := found(c.config(7))
	must(c, err)

	c.template.Network.ClusterID = id
	c.start(7)
	c.check(7)
	c.checkMembers(7, "[7] []")

	must(c, c.members[7].Add(c.Context(), 8, urlOf(8)))
	cfg := c.config(8)
	cfg.Network.Peers[7] = urlOf(7)
	must(c, c.open(cfg, c.newList(8)))
	must(c, c.members[8].Promote(c.Context()))
	c.put(8, 1)
	c.check(7, 8)
}

func TestBackupAtLaggingFollowerHasEveryAcknowledgedCommand(t *testing.T) {
	withBothMachines(t, 3, func(c *cluster) {
		c.template.RetryTimeout = 3 * time.Second
		slow, leader := c.startSlow()
		follower := leader%3 + 1
		c.put(leader, 5)
		c.backup(follower) // The next one must not reuse this copy.

		slow.set(100*time.Millisecond, follower)
		c.put(leader, 5)
		backup := c.backup(follower)
		_, term, err := c.members[leader].Lead(c.Context())
		must(c, err)
		index := c.members[leader].backlog.applied.Load()

		c.network.Isolate(urlOf(follower))
		wantError(c.T, c.members[follower].Backup(c.Context(), io.Discard), context.DeadlineExceeded, false)

		// The old members still run.
		c.before = nil
		c.startFounded(func(cfg Config) (uint64, error) { return Restore(cfg, bytes.NewReader(backup), Floor{}) })
		if c.term(7) <= term || c.members[7].list.indexes[0] <= index {
			c.Errorf("term %d and index %d are followed by %d and %d", term, index, c.term(7), c.members[7].list.indexes[0])
		}
	})
}

func TestImportedStateFoundsClusterAboveTheFloor(t *testing.T) {
	withBothMachines(t, 0, func(c *cluster) {
		floor := Floor{Term: maxFloorTerm - 1, Index: maxFloorIndex - 1}
		c.want = []string{"exported"}
		c.startFounded(func(cfg Config) (uint64, error) { return Import(cfg, strings.NewReader(`["exported"]`), floor) })
		if c.term(7) <= floor.Term || c.members[7].list.indexes[0] <= floor.Index {
			c.Errorf("the cluster has term %d and index %d", c.term(7), c.members[7].list.indexes[0])
		}

		for _, floor := range []Floor{{Term: maxFloorTerm}, {Index: 1<<64 - 1}} {
			_, err := Import(c.config(9), strings.NewReader("[]"), floor)
			wantRefusal(c.T, err, "too high")
		}
	})
}

func TestRestoreRefusesDamagedBackupAndUsedDirectory(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1)
		c.putLong(1)
		backup := c.backup(1)
		must(c, c.members[1].Close())

		damaged := misplacedBlocks(backup)
		damaged["empty"] = nil
		damaged["a state"] = []byte(`["text"]`)
		damaged["followed by more"] = slices.Concat(backup, backup)
		for _, size := range []int{10, blockSize, len(backup) - 15, len(backup) - 1} {
			damaged[fmt.Sprint("cut at ", size)] = backup[:size]
		}
		for name, content := range damaged {
			if _, err := Restore(
				c.config(7),
				bytes.NewReader(content),
				Floor{},
			); !strings.Contains(
				fmt.Sprint(err),
				"the backup is incomplete",
			) {
				c.Errorf("%s: Restore returned %v", name, err)
			}
		}

		broken := io.MultiReader(bytes.NewReader(backup[:2*blockSize]), iotest.ErrReader(errBroken))
		_, err := Restore(c.config(7), broken, Floor{})
		wantError(c.T, err, errBroken, false)
		_, err = Restore(c.config(1), bytes.NewReader(backup), Floor{})
		wantRefusal(c.T, err, "has been used")
		_, err = Import(c.config(7), bytes.NewReader(backup), Floor{})
		wantRefusal(c.T, err, "pass it to Restore")

		c.startFounded(func(cfg Config) (uint64, error) { return Restore(cfg, bytes.NewReader(backup), Floor{}) })
	})
}

func TestSlowWriterOfBackupDelaysNothingAndGetsNoLaterCommand(t *testing.T) {
	withBothMachines(t, 1, func(c *cluster) {
		c.template.CatchUpTimeout = time.Second
		c.start(1)
		c.putLong(1)
		want := slices.Clone(c.want)

		r, w := io.Pipe()
		go func() { w.CloseWithError(c.members[1].Backup(c.Context(), w)) }()
		time.Sleep(2 * c.template.CatchUpTimeout)
		c.put(1, 30)

		c.want = want
		c.startFounded(func(cfg Config) (uint64, error) { return Restore(cfg, r, Floor{}) })
	})
}
