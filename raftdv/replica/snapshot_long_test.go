//go:build long

package replica

import (
	"errors"
	"io"
	"syscall"
	"testing"
	"time"
)

func TestReceivedSnapshotReplacesOneThatIsBeingWritten(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.template.MaxCatchUpBytes = 1
		c.start(1, 2, 3)
		leader, follower := c.roles()
		c.cutPower(follower)

		slow := &list{}
		slow.before = func(method string) error {
			if method != "write" {
				return nil
			}
			before := slow.restores
			time.Sleep(4 * time.Second)
			if slow.restores != before {
				c.Error("Restore was called while a snapshot was being written")
			}
			return nil
		}
		must(c, c.open(c.config(follower), slow))
		c.put(follower, 8)
		c.network.Isolate(urlOf(follower))
		c.put(leader, 30)
		time.Sleep(2500 * time.Millisecond) // The appends on their way are lost.
		c.put(leader, 10)
		c.network.Heal()
		c.check(follower)
		if slow.restores == 0 {
			c.Fatal("the follower has received no snapshot")
		}

		c.cutPower(follower)
		c.start(follower)
		c.check(follower)
	})
}

type failingRestore struct{ list }

func (*failingRestore) Restore(io.Reader) error { return errors.ErrUnsupported }

func TestFailureOfRestoreStopsReplica(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		_, follower := c.leaveBehind()
		cfg := c.config(follower)
		c.attach(&cfg.Network, follower)
		r, err := Open(cfg, new(failingRestore))
		must(c, err)
		err = r.Read(c.Context(), func() { c.Error("a read has seen the state") })
		wantError(c.T, err, errors.ErrUnsupported, false)
		must(c, r.Close())

		_, err = Open(c.config(follower), new(failingRestore))
		wantError(c.T, err, errors.ErrUnsupported, false)
	})
}

// A fullDisk has no room for snapshots.
type fullDisk struct{ Disk }

func (d fullDisk) Create(name string) (File, error) {
	if _, ok := numberIn(name, snapshotPrefix); ok {
		return nil, syscall.ENOSPC
	}
	return d.Disk.Create(name)
}

func TestFollowerWithoutRoomForSnapshotStops(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		_, follower := c.leaveBehind()
		cfg := c.config(follower)
		cfg.Disk = fullDisk{cfg.Disk}
		must(c, c.open(cfg, new(list)))
		c.awaitFailure(follower, syscall.ENOSPC)
	})
}
