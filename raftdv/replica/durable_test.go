package replica

import (
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/sweep"
)

func TestDurableMachineIsNeitherCopiedNorRestoredAndAppliesNothingTwice(t *testing.T) {
	inDurableCluster(t, 1, func(c *cluster) {
		for round := range 6 {
			c.start(1)
			m := c.members[1]
			c.put(1, 5*round)

			// The log replays these changes, although the machine has passed them.
			must(c, m.Add(c.Context(), fabric.MemberID(10+round), urlOf(fabric.MemberID(10+round))))
			must(c, m.Remove(c.Context(), fabric.MemberID(10+round)))
			c.put(1, 1)
			c.check(1)
			c.checkMembers(1, "[1] []")
			c.cutPower(1)

			if l := m.list; l.saves.Load() > 0 || l.restores > 0 || len(l.indexes) != 5*round+1 {
				c.Errorf("the machine has saved %d times, restored %d times, and applied %d", l.saves.Load(), l.restores, l.indexes)
			}
		}
		if segments := c.files(1, segmentPrefix); len(segments) > 3*segmentsPerSnapshot {
			c.Errorf("the log has not been compacted: %q", segments)
		}
	})
}

// The commit index is not synced, so it is behind the machine after a power cut.
func TestDurableMachineThatIsAheadOfSyncedCommitRaisesIt(t *testing.T) {
	inDurableCluster(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		c.put(1, 3)
		c.cutPower(1, 2, 3)

		c.start(1)
		m := c.members[1]
		time.Sleep(time.Second)
		if committed, applied := m.backlog.committed.Load(), m.backlog.applied.Load(); committed != applied {
			c.Errorf("without a majority, the member has committed %d and applied %d", committed, applied)
		}
		c.start(2)
		c.check(1)
	})
}

func TestManyCommandsShareOneCommit(t *testing.T) {
	inDurableCluster(t, 1, func(c *cluster) {
		var commits atomic.Int64
		c.template.SnapshotAfter = 0
		c.before = in("Commit", func() { commits.Add(1); time.Sleep(10 * time.Millisecond) })
		c.start(1)

		var calls sync.WaitGroup
		for range 100 {
			calls.Go(func() {
				n, err := c.members[1].Propose(c.Context(), nil)
				c.members[1].ReadLocal(c.Context(), func() {
					if stored := len(c.states[1].commands); err != nil || stored < n {
						c.Errorf("Propose returned %d, %v, when %d commands were durable", n, err, stored)
					}
				})
			})
		}
		calls.Wait()
		if commits.Load() > 5 {
			c.Errorf("100 commands have taken %d commits", commits.Load())
		}
	})
}

func TestMachineThatLogCannotContinueIsRefused(t *testing.T) {
	inDurableCluster(t, 1, func(c *cluster) {
		// The earlier cluster has the same ID, and goes through the same terms and indexes.
		var states []listDisk
		for range 2 {
			c.loseDirectory(1)
			must(c, Create(c.config(1)))
			c.want = nil
			c.start(1)
			for _, n := range []int{1, 40} {
				c.put(1, n)
				states = append(states, *c.states[1])
			}
			must(c, c.members[1].Close())
		}
		other, outdated, current := states[1], states[2], states[3]
		changed := func(change func(*position)) listDisk {
			p, err := decodePosition(current.position)
			must(c, err)
			change(&p)
			return listDisk{position: p.encode()}
		}

		for _, test := range []struct {
			listDisk
			want string
		}{
			{other, "another directory or cluster"},
			{outdated, "the log begins after"},
			{listDisk{}, "it is at index 0"},
			{changed(func(p *position) { p.index += 2 }), "the log ends at"},
			{changed(func(p *position) { p.term-- }), "another entry"},
			{changed(func(p *position) { p.cluster++ }), "another directory or cluster"},
			{listDisk{position: []byte("text")}, "not an argument of Commit"},
			{listDisk{position: append([]byte{9}, current.position[1:]...)}, "a later release"},
		} {
			wantRefusal(c.T, c.open(c.config(1), &list{disk: &test.listDisk}), test.want)
			_, err := Recover(c.config(1), (&list{disk: &test.listDisk}).machine())
			wantRefusal(c.T, err, test.want)
		}
		wantRefusal(c.T, c.open(c.config(1), new(list)), "lacks Position or Commit")

		// A new member must not take over another's machine.
		wantRefusal(c.T, c.open(c.config(2), &list{disk: &current}), "another directory or cluster")
		c.start(1)
		c.check(1)
	})
}

func TestDirectoriesSwitchToDurableMachinesOneAtATime(t *testing.T) {
	for _, commands := range []int{2, 30} {
		inCluster(t, 3, func(c *cluster) {
			c.start(1, 2, 3)
			c.put(1, commands)

			c.states = map[fabric.MemberID]*listDisk{}
			for id := range c.members {
				for restart := range 2 {
					must(c, c.members[id].Close())
					c.start(id)
					c.put(id, 1)
					c.check(id)
					c.files(id, "") // This waits for the checkpoint.
					if restart == 1 && c.members[id].list.restores > 0 {
						c.Errorf("member %v has restored its state again", id)
					}
				}
			}
		})
	}
}

func TestInterruptedRestoreIsRepeatedWhateverThePosition(t *testing.T) {
	inDurableCluster(t, 3, func(c *cluster) {
		c.record()
		leader, follower := c.leaveBehind()
		var armed atomic.Bool
		armed.Store(true)
		c.before = failOnce(&armed, follower, "Restore", func() error {
			c.states[follower].position = c.states[leader].position // It is part of the copied file.
			return errCrash
		})
		c.start(follower)
		c.awaitFailure(follower, errCrash)
		c.disks[follower].CutPower(0)

		c.start(follower)
		c.check(follower)
		if names := c.files(follower, snapshotPrefix); len(names) != 1 || c.members[follower].storage.current.hasState {
			c.Errorf("the follower has %q, want only a checkpoint", names)
		}
	})
}

func TestJoinersAndBackupsShareOneSaveThatIsThenRemoved(t *testing.T) {
	inDurableCluster(t, 1, func(c *cluster) {
		c.template.MaxCatchUpBytes = 1
		c.template.CatchUpTimeout = 3 * time.Second
		c.before = in("write", func() { time.Sleep(sweep.Size(4*time.Second, 20*time.Second)) })
		c.start(1)
		c.put(1, 30)
		m := c.members[1]
		must(c, m.Add(c.Context(), 2, urlOf(2)))
		must(c, m.Add(c.Context(), 3, urlOf(3)))

		c.start(2, 3)
		must(c, m.Backup(c.Context(), io.Discard))
		time.Sleep(time.Second)
		c.check(2, 3)
		if saves := m.list.saves.Load(); saves != 1 {
			c.Errorf("the leader has saved its state %d times", saves)
		}

		time.Sleep(c.template.CatchUpTimeout)
		if names := c.files(1, snapshotPrefix); len(names) != 1 {
			c.Errorf("the leader has %q, want only a checkpoint", names)
		}
	})
}

// The new member cannot keep up while its restore takes longer than both limits allow, and catches up once it can.
func TestJoinThatOutlastsLimitsOfCatchUpEnds(t *testing.T) {
	withBothMachines(t, 1, func(c *cluster) {
		c.record()
		c.template.MaxCatchUpBytes = 4 << 10
		c.template.CatchUpTimeout = 2 * time.Second
		c.template.maxBacklog = 2 << 10
		var slowRestores atomic.Int64
		c.before = in("Restore", func() {
			if slowRestores.Add(1) <= 2 {
				time.Sleep(10 * time.Second)
			}
		})
		c.start(1)
		c.put(1, 60)
		must(c, c.members[1].Add(c.Context(), 2, urlOf(2)))
		c.start(2)

		for range 250 {
			c.put(1, 1)
			time.Sleep(100 * time.Millisecond)
			if first, _ := c.members[1].storage.FirstIndex(); c.members[1].backlog.applied.Load()-first > 100 {
				c.Fatalf("the leader keeps its log from index %d on", first)
			}
		}
		must(c, c.members[2].Promote(c.within(time.Second)))
		c.check(1, 2)
		if slowRestores.Load() < 2 {
			c.Error("the join has not outlasted the limits")
		}
	})
}

func TestRecoveryTrustsNoPositionDuringRestore(t *testing.T) {
	inDurableCluster(t, 3, func(c *cluster) {
		leader, follower := c.leaveBehind()
		var armed atomic.Bool
		armed.Store(true)
		c.before = failOnce(&armed, follower, "Restore", func() error { return errCrash })
		c.start(follower)
		c.awaitFailure(follower, errCrash)
		c.cutPower(leader, 6-leader-follower)

		// A recovery is interrupted once it has committed the machine.
		for calls := 0; ; calls++ {
			c.disks[follower].FailAfter(calls, errCrash)
			_, err := Recover(c.config(follower), c.newList(follower).machine())
			wantError(c.T, err, errCrash, false)
			c.disks[follower].CutPower(0)
			p, err := positionOf(c.newList(follower).machine().(DurableMachine[int]))
			must(c, err)
			if p.cluster != 0 && p.cluster != uint64(c.template.Network.ClusterID) {
				break
			}
		}
		// So is the restore of the next start.
		c.states[follower].commands = c.states[follower].commands[:1]

		id, err := Recover(c.config(follower), c.newList(follower).machine())
		must(c, err)
		c.template.Network.ClusterID = id
		c.start(follower)
		c.check(follower)
	})
}

func TestRecoveryOfDurableMachineCanBeInterruptedAnywhere(t *testing.T) {
	for calls := 0; calls < 12; calls += sweep.Size(2, 1) {
		inDurableCluster(t, 3, func(c *cluster) {
			c.start(1, 2, 3)
			leader, follower := c.roles()
			c.put(leader, 10)
			c.cutPower(follower, 6-leader-follower)
			c.members[leader].Propose(c.within(100*time.Millisecond), []byte("uncommitted"))
			c.cutPower(leader)
			committed := slices.Clone(c.want)

			c.disks[leader].FailAfter(calls, errCrash)
			id, err := Recover(c.config(leader), c.newList(leader).machine())
			if err != nil {
				wantError(c.T, err, errCrash, false)
				c.disks[leader].CutPower(0)

				// The old cluster must not get a state with the uncommitted command.
				if c.open(c.config(leader), c.newList(leader)) == nil {
					if got := c.states[leader].commands; !slices.Equal(got, committed) {
						c.Errorf("after %d calls of the disk, the old cluster has %q", calls, got)
					}
					must(c, c.members[leader].Close())
				}
				id, err = Recover(c.config(leader), c.newList(leader).machine())
			}
			c.disks[leader].Restart()
			must(c, err)

			c.template.Network.ClusterID = id
			c.want = append(c.want, "uncommitted")
			c.start(leader)
			c.put(leader, 1)
			c.check(leader)
			if l := c.members[leader].list; l.restores > 0 {
				c.Error("the recovered machine was restored")
			}
		})
	}
}

func TestSaveThatIsSlowOrFailsHoldsUpNoCheckpoint(t *testing.T) {
	for _, fails := range []bool{false, true} {
		inDurableCluster(t, 1, func(c *cluster) {
			c.record()
			wait, release := c.block()
			c.before = func(_ fabric.MemberID, method string) error {
				if method == "write" && fails {
					return errBroken
				}
				return in("write", wait)(1, method)
			}
			c.start(1)
			c.put(1, 1)

			var backup sync.WaitGroup
			backup.Go(func() { c.members[1].Backup(c.Context(), io.Discard) })
			time.Sleep(time.Millisecond)
			c.put(1, 10*maxUnsaved)
			if segments := c.files(1, segmentPrefix); len(segments) > 2*segmentsPerSnapshot {
				c.Errorf("the log has not been compacted: %q", segments)
			}
			release()
			backup.Wait()
		})
	}
}
