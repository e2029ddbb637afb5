package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/raftdv"
)

func TestEveryMemberReturnsResultsAndKeepsThemThroughPowerCut(t *testing.T) {
	withBothMachines(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		c.put(1, 10)
		c.put(2, 10)
		c.put(3, 10)
		c.check(1, 2, 3)

		c.cutPower(1, 2, 3)
		c.start(1, 2, 3)
		c.check(1, 2, 3)
		c.put(2, 1)
	})
}

// The commands are equal and empty, so that only the request IDs tell them apart.
func TestConcurrentCallersGetTheirOwnResultsWhileLeaderFails(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		leader, follower := c.roles()
		c.network.SetDelay(time.Millisecond)

		const callers, each = 8, 5
		var seen [callers*each + 1]bool
		var wg sync.WaitGroup
		for i := range callers {
			m := c.members[follower]
			if i%2 == 0 {
				m = c.members[6-leader-follower]
			}
			wg.Go(func() {
				for range each {
					position, err := m.Propose(c.Context(), nil)
					if err != nil || position >= len(seen) || seen[position] {
						c.Errorf("Propose() = %d, %v, want a new position", position, err)
						return
					}
					seen[position] = true
				}
			})
		}
		time.Sleep(7 * time.Millisecond)
		c.cutPower(leader)
		wg.Wait()

		c.want = make([]string, callers*each)
		c.check(follower)
	})
}

// After the restart, the old entries are applied while the new request waits.
func TestEntryFromBeforeRestartAnswersNoCaller(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1)
		c.put(1, 1)
		c.cutPower(1)
		c.start(1)
		c.put(1, 1)
	})
}

func TestIsolatedLeaderServesNoReadAndLeavesOutcomeUnknown(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.template.RetryTimeout = 2 * time.Second
		c.start(1, 2, 3)
		leader, follower := c.roles()
		c.network.Isolate(urlOf(leader))
		isolated := c.members[leader]

		lost := make(chan error)
		go func() {
			_, err := isolated.Propose(c.Context(), []byte("lost")) // The context has no deadline.
			lost <- err
		}()
		c.put(follower, 1)
		err := isolated.Read(c.within(time.Second), func() { c.Error("the isolated leader has served a read") })
		wantError(c.T, err, context.DeadlineExceeded, false)
		wantError(c.T, <-lost, context.DeadlineExceeded, true)

		c.network.Heal()
		c.check(leader)
	})
}

func TestRefusedRequestsHaveKnownOutcomes(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1) // It has no majority.
		m := c.members[1]

		_, err := m.Propose(c.Context(), make([]byte, MaxCommand+1))
		wantError(c.T, err, raftdv.ErrTooLarge, false)
		_, err = m.Propose(c.within(0), nil)
		wantError(c.T, err, context.DeadlineExceeded, false)

		waiting := make(chan error)
		go func() {
			_, err := m.Propose(c.Context(), nil)
			waiting <- err
		}()
		synctest.Wait()
		for range maxRequests - 1 {
			m.requests.add(0)
		}
		_, err = m.Propose(c.Context(), nil)
		wantError(c.T, err, raftdv.ErrBusy, false)

		must(c, m.Close())
		wantError(c.T, <-waiting, ErrClosed, true)
		_, err = m.Propose(c.Context(), nil)
		wantError(c.T, err, ErrClosed, false)
		wantError(c.T, m.Read(c.Context(), nil), ErrClosed, false)
	})
}

func TestOpenRefusesWrongSettingsAndDirectories(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1)
		c.put(1, 1)
		_, err := Open(c.config(1), new(list))
		wantRefusal(c.T, err, "is in use")
		must(c, c.members[1].Close())

		// A failure must also release the directory and the listener, or the next case would notice.
		for text, change := range map[string]func(*Config){
			"Config.Dir is empty":       func(cfg *Config) { cfg.Dir = "" },
			"SnapshotAfter is negative": func(cfg *Config) { cfg.SnapshotAfter = -1 },
			"Fallback is set":           func(cfg *Config) { cfg.Fallback = true },
			"belongs to member 1":       func(cfg *Config) { cfg.ID = 2 },
			"belongs to cluster 0":      func(cfg *Config) { cfg.Network.ClusterID = 7 },
			"election timeout":          func(cfg *Config) { cfg.TickInterval = time.Millisecond },
		} {
			cfg := c.config(1)
			change(&cfg)
			wantRefusal(c.T, c.open(cfg, new(list)), text)
		}
		_, err = Open(Config{}, new(list))
		wantRefusal(c.T, err, "Config.ID is 0")

		c.start(1)
		c.check(1)
	})
}

func TestMembersWithoutCreateStartNoCluster(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.loseDirectory(1)
		c.start(1)
		wantError(c.T, c.members[1].Read(c.within(5*time.Second), nil), context.DeadlineExceeded, false)
	})
}

// The disk fills up at a different call each time: in a record, in its padding, in a new segment and in a snapshot.
func TestFullDiskStopsReplicaAndLosesNothing(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.template.TickInterval = 30 * time.Millisecond
		c.start(1)
		for calls := 0; calls < 40; calls += 3 {
			m := c.members[1]
			c.disks[1].FailAfter(calls, syscall.ENOSPC)
			var command string
			var err error
			for err == nil {
				command = fmt.Sprintf("%03d", len(c.want))
				if _, err = m.Propose(c.Context(), []byte(command)); err == nil {
					c.want = append(c.want, command)
				}
			}
			c.awaitFailure(1, syscall.ENOSPC)

			c.disks[1].Restart()
			c.start(1)
			m = c.members[1]
			must(c, m.Read(c.Context(), func() {
				if errors.Is(err, ErrUnknownOutcome) && len(m.list.commands) > len(c.want) {
					c.want = append(c.want, command)
				}
			}))
			c.check(1)
		}
	})
}
