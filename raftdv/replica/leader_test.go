package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv"
)

func TestLeadWaitsForLeadershipAndEarlierEntriesAndEndsWithIt(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		slow, leader := c.startSlow()
		follower := leader%3 + 1
		first, firstTerm, err := c.members[leader].Lead(c.Context())
		must(c, err)
		_, _, err = c.members[follower].Lead(c.within(time.Second))
		wantError(c.T, err, context.DeadlineExceeded, false)

		slow.set(100*time.Millisecond, follower)
		c.put(leader, 5)
		must(c, c.members[leader].TransferLeadership(c.Context(), follower))
		wantError(c.T, context.Cause(first), raftdv.ErrNotLeader, false)

		m := c.members[follower]
		second, secondTerm, err := m.Lead(c.Context())
		must(c, err)
		must(c, m.ReadLocal(c.Context(), func() {
			if len(m.list.commands) != 5 || secondTerm <= firstTerm {
				c.Errorf("the successor leads in term %d after %d, with %q", secondTerm, firstTerm, m.list.commands)
			}
		}))

		must(c, m.Close())
		<-second.Done()
		_, _, err = m.Lead(c.Context())
		wantError(c.T, err, ErrClosed, false)
	})
}

func TestStoppedMemberDoesNotLead(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.record()
		c.start(1)
		m := c.members[1]
		leading, _, err := m.Lead(c.Context())
		must(c, err)

		c.disks[1].FailAfter(0, syscall.EIO)
		m.Propose(c.Context(), nil)
		<-m.Done()
		<-leading.Done()
		if m.Leader() != 0 {
			c.Error("the member still says that it leads")
		}
	})
}

func TestOnlyVoterLeadsAtOnce(t *testing.T) {
	withBothMachines(t, 1, func(c *cluster) {
		for range 3 {
			c.start(1)
			_, _, err := c.members[1].Lead(c.within(2 * campaignDelay))
			must(c, err)
			c.put(1, 7)
			c.cutPower(1)
		}
	})
}

func TestConfinedCommandIsCommittedInItsTermOrNever(t *testing.T) {
	withBothMachines(t, 3, func(c *cluster) {
		c.template.SnapshotAfter = 1 << 20
		c.start(1, 2, 3)
		leader, follower := c.roles()
		m := c.members[leader]
		_, term, err := m.Lead(c.Context())
		must(c, err)
		refused := func(m *member, term uint64) {
			c.Helper()
			_, err := m.ProposeInTerm(c.Context(), term, []byte("refused"))
			wantError(c.T, err, raftdv.ErrNotLeader, false)
		}

		_, err = m.ProposeInTerm(c.Context(), term, []byte("confined"))
		must(c, err)
		c.want = append(c.want, "confined")
		for _, wrong := range []uint64{0, term - 1, term + 1} {
			refused(m, wrong)
		}
		refused(c.members[follower], term)

		// An ordinary command would be retried under the next leader.
		c.network.Isolate(urlOf(leader))
		var call sync.WaitGroup
		call.Go(func() { refused(m, term) })
		c.put(follower, 1)
		c.network.Heal()
		call.Wait()

		// The same member leads again, but in another term.
		must(c, m.TransferLeadership(c.Context(), leader))
		refused(m, term)
		c.put(leader, 1)
		c.check(1, 2, 3)
	})
}

// The command is committed, but its leader learns only of a snapshot that contains it.
func TestConfinedCommandThatSnapshotMayContainIsNotCalledLost(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.template.MaxCatchUpBytes = 1
		c.start(1, 2, 3)
		leader, follower := c.roles()
		m := c.members[leader]
		_, term, err := m.Lead(c.Context())
		must(c, err)

		c.network.SetDelay(10 * time.Millisecond)
		result := make(chan error)
		go func() {
			_, err := m.ProposeInTerm(c.within(time.Minute), term, []byte("confined"))
			result <- err
		}()
		time.Sleep(15 * time.Millisecond)
		c.network.Isolate(urlOf(leader))
		c.want = append(c.want, "confined")
		c.put(follower, 30)
		time.Sleep(5 * time.Second) // The appends on their way are lost.
		c.put(follower, 10)

		c.network.Heal()
		wantError(c.T, <-result, errSkipped, true)
		c.check(leader)
	})
}

func TestLeadershipIsTransferredFromAnyMemberWithoutFailingCommands(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		c.network.SetDelay(time.Millisecond)
		var stop atomic.Bool
		var load sync.WaitGroup
		load.Go(func() {
			for !stop.Load() {
				c.put(1, 1)
			}
		})

		for _, step := range [][2]fabric.MemberID{{1, 2}, {2, 2}, {2, 3}, {1, 1}, {3, 0}} {
			m, to := c.members[step[0]], step[1]
			must(c, m.TransferLeadership(c.Context(), to))
			if got := m.Leader(); got != to && (to != 0 || got <= 1) {
				c.Errorf("after a transfer to %v, member %v leads", to, got)
			}
		}
		stop.Store(true)
		load.Wait()

		leader, follower := c.roles()
		m := c.members[leader]
		must(c, m.Add(c.Context(), 4, urlOf(4)))
		wantRefusal(c.T, m.TransferLeadership(c.Context(), 4), "is not a voter")
		c.cutPower(follower)
		wantRefusal(c.T, m.TransferLeadership(c.within(3*time.Second), follower), "has not taken over")
		c.put(leader, 1)
	})
}

func TestLocalReadNeedsNoMajority(t *testing.T) {
	withBothMachines(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		c.put(1, 3)
		c.cutPower(2, 3)

		m := c.members[1]
		wantError(c.T, m.Read(c.Context(), nil), context.DeadlineExceeded, false)
		var n int
		must(c, m.ReadLocal(c.Context(), func() { n = len(m.list.commands) }))
		if n != 3 {
			c.Errorf("the read has seen %d commands, want 3", n)
		}
	})
}

func TestMovedMemberWorksOnceItsPeersKnowItsURL(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		leader, moved := c.roles()
		must(c, c.members[moved].Close())

		const url = "http://10.0.0.99:2380"
		cfg := c.config(moved)
		cfg.Network.Peers[moved] = url
		var err error
		cfg.Network.Listener, cfg.Network.Dial, err = c.network.Attach(url)
		must(c, err)
		l := new(list)
		r, err := Open(cfg, l)
		must(c, err)
		c.members[moved] = &member{Replica: r, list: l}

		wantRefusal(c.T, c.members[leader].SetURL(moved, "no URL"), "URL")
		must(c, c.members[leader].SetURL(moved, url))
		must(c, c.members[6-leader-moved].SetURL(moved, url))
		c.put(moved, 1)

		for id, m := range c.members {
			members, err := m.Members(c.Context())
			must(c, err)
			if len(members) != 3 || members[moved-1].URL != url || members[leader-1] != (Member{leader, urlOf(leader), true}) {
				c.Errorf("member %v lists %+v", id, members)
			}
		}
	})
}
