package replica

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/raftdv"
)

// A slowdown makes each call of Apply take a time that depends on the member.
type slowdown [5]atomic.Int64

// startSlow starts three members with the default size of the log.
func (c *cluster) startSlow() (s *slowdown, leader fabric.MemberID) {
	s = new(slowdown)
	c.template.SnapshotAfter = 0
	c.network.SetDelay(200 * time.Microsecond)
	c.before = func(id fabric.MemberID, method string) error {
		switch method {
		case "Apply":
			time.Sleep(time.Duration(s[id].Load()))
		case "Commit":
			time.Sleep(2 * time.Millisecond)
		}
		return nil
	}
	c.releases = append(c.releases, func() { s.set(0, 1, 2, 3, 4) })

	c.start(1, 2, 3)
	leader, _ = c.roles()
	return s, leader
}

func (s *slowdown) set(d time.Duration, ids ...fabric.MemberID) {
	for _, id := range ids {
		s[id].Store(int64(d))
	}
}

// keepsLeader returns a function that checks that there has been no election since this call.
func (c *cluster) keepsLeader() func() {
	before := c.term(1)
	return func() {
		c.Helper()
		time.Sleep(3 * time.Second)
		if now := c.term(1); now != before {
			c.Errorf("the term has changed from %d to %d", before, now)
		}
	}
}

// outcomes counts the results of calls.
type outcomes struct{ acknowledged, refused, unknown atomic.Int64 }

// offer proposes a command of the given size at each interval, at random ones of the members, with a deadline of two
// seconds. It returns when all calls have.
func (c *cluster) offer(duration, interval time.Duration, size int, at ...fabric.MemberID) *outcomes {
	o := new(outcomes)
	r := rand.New(rand.NewPCG(1, 1))
	var calls sync.WaitGroup
	defer calls.Wait()

	// Several calls at once take less real time.
	const together = 10
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(together * interval) {
		for range together {
			m := c.members[at[r.IntN(len(at))]]
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(c.Context(), 2*time.Second)
				defer cancel()
				switch _, err := m.Propose(ctx, make([]byte, size)); {
				case err == nil:
					o.acknowledged.Add(1)
				case errors.Is(err, ErrUnknownOutcome):
					o.unknown.Add(1)
				case errors.Is(err, raftdv.ErrBusy):
					o.refused.Add(1)
				default:
					c.Errorf("Propose returned %v", err)
				}
			})
		}
	}
	return o
}

func (c *cluster) countApplied(id fabric.MemberID) (n int64) {
	m := c.members[id]
	must(c, m.Read(c.within(time.Hour), func() { n = int64(len(m.list.commands)) }))
	return n
}

func TestBurstOfSlowCommandsCausesNoElectionAndNoError(t *testing.T) {
	withBothMachines(t, 3, func(c *cluster) {
		slow, leader := c.startSlow()
		defer c.keepsLeader()()
		slow.set(5*time.Millisecond, 1, 2, 3)

		var clients sync.WaitGroup
		for range 500 {
			clients.Go(func() {
				for range sweep.Size(2, 12) {
					if _, err := c.members[leader].Propose(c.Context(), nil); err != nil {
						c.Error(err)
					}
				}
			})
		}
		clients.Wait()
	})
}

func TestFivefoldOverloadIsRefusedEarlyAndKeepsCapacity(t *testing.T) {
	const cost = 5 * time.Millisecond
	duration := sweep.Size(3*time.Second, 30*time.Second)

	for name, everywhere := range map[string]bool{"at the leader": false, "at all members": true} {
		t.Run(name, func(t *testing.T) {
			withBothMachines(t, 3, func(c *cluster) {
				slow, leader := c.startSlow()
				defer c.keepsLeader()()
				slow.set(cost, 1, 2, 3)
				at := []fabric.MemberID{leader}
				if everywhere {
					at = []fabric.MemberID{1, 2, 3}
				}

				began := time.Now()
				o := c.offer(duration, cost/5, 32, at...)
				capacity := int64(time.Since(began) / cost)
				acknowledged, refused, unknown := o.acknowledged.Load(), o.refused.Load(), o.unknown.Load()
				c.Logf("%d acknowledged of at most %d, %d refused, %d unknown", acknowledged, capacity, refused, unknown)
				if acknowledged < capacity*9/10 || unknown*100 >= acknowledged+refused+unknown {
					c.Error("want 90 % of the capacity, and under 1 % unknown")
				}

				if n := c.countApplied(leader); n > acknowledged+unknown {
					c.Errorf("%d commands were applied, among them refused ones", n)
				}
				if _, err := c.members[leader].Propose(c.within(100*time.Millisecond), nil); err != nil {
					c.Errorf("after the overload: %v", err)
				}
			})
		})
	}
}

func TestMembersChangeDuringOverload(t *testing.T) {
	withBothMachines(t, 3, func(c *cluster) {
		slow, leader := c.startSlow()
		defer c.keepsLeader()()
		slow.set(20*time.Millisecond, 1, 2, 3)

		var load sync.WaitGroup
		defer load.Wait()
		m := c.members[leader]
		c.start(4)
		load.Go(func() { c.offer(5*time.Second, 4*time.Millisecond, 32, leader) })
		time.Sleep(2 * time.Second)

		// The backlog takes over a second.
		must(c, m.Add(c.within(100*time.Millisecond), 4, urlOf(4)))
		must(c, c.members[4].Promote(c.Context()))
		must(c, m.Remove(c.within(100*time.Millisecond), 4))
		c.checkMembers(leader, "[1 2 3] []")
	})
}

// The log of the slow members must stay short, and the calls at the fast ones must keep their known outcomes.
func TestBacklogOfSlowMembersIsBounded(t *testing.T) {
	const limit, size = 256 << 10, 1 << 10
	for name, isSlow := range map[string]func(rank int) bool{
		"one follower":   func(rank int) bool { return rank == 1 },
		"both followers": func(rank int) bool { return rank > 0 },
		"the leader":     func(rank int) bool { return rank == 0 },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, func(c *cluster) {
				c.template.maxBacklog = limit
				slow, leader := c.startSlow()
				defer c.keepsLeader()()

				var fast []fabric.MemberID
				for rank := range 3 {
					id := (leader-1+fabric.MemberID(rank))%3 + 1
					if isSlow(rank) {
						slow.set(20*time.Millisecond, id)
					} else {
						fast = append(fast, id)
					}
				}

				var o *outcomes
				var worst int64
				done := make(chan struct{})
				go func() {
					defer close(done)
					o = c.offer(sweep.Size(7*time.Second, time.Minute), 5*time.Millisecond, size, fast...)
				}()
				for !chans.IsClosed(done) {
					time.Sleep(100 * time.Millisecond)
					for _, m := range c.members {
						worst = max(worst, m.backlog.bytes.Load())
					}
				}

				acknowledged, refused, unknown := o.acknowledged.Load(), o.refused.Load(), o.unknown.Load()
				c.Logf("the backlog reached %d KiB; %d acknowledged, %d refused, %d unknown", worst>>10, acknowledged, refused, unknown)
				if isHarmless := len(fast) == 2 && slices.Contains(fast, leader); isHarmless && refused+unknown > 0 {
					c.Error("one slow follower has made calls fail")
				}
				if worst > 2*limit+limit/size*entryOverhead+limit/messageShare || unknown*10 > acknowledged+refused {
					c.Error("want a bounded backlog, and few unknown outcomes")
				}

				slow.set(0, 1, 2, 3)
				for id := range c.members {
					if n := c.countApplied(id); n < acknowledged || n > acknowledged+unknown {
						c.Errorf("member %v has applied %d commands", id, n)
					}
				}
			})
		})
	}
}

func TestCommandThatIsLongEverywhereCausesNoElectionAndNoRefusal(t *testing.T) {
	withBothMachines(t, 3, func(c *cluster) {
		slow, leader := c.startSlow()
		defer c.keepsLeader()()

		slow.set(4*time.Second, 1, 2, 3)
		slow.set(6*time.Second, leader)
		var calls sync.WaitGroup
		for i := range 100 {
			calls.Go(func() {
				if _, err := c.members[leader].Propose(c.within(time.Minute), nil); err != nil {
					c.Error(err)
				}
			})
			if i == 0 {
				time.Sleep(time.Second)
				slow.set(0, 1, 2, 3)
			}
		}
		calls.Wait()

		if o := c.offer(time.Second, 2*time.Millisecond, 0, leader); o.refused.Load()+o.unknown.Load() > 0 {
			c.Error("calls have failed after the long command")
		}
	})
}

func TestLeaderThatHangsHandsOverOnlyToVoterThatHasAppliedMore(t *testing.T) {
	for _, method := range []string{"Apply", "Commit", "Save", "Read"} {
		t.Run(method, func(t *testing.T) {
			inDurableCluster(t, 3, func(c *cluster) {
				c.record()
				wait, release := c.block()
				var hangs [4]atomic.Bool
				c.before = func(id fabric.MemberID, called string) error {
					if hangs[id].Load() && (called == method || (called == "Apply" && id != c.members[id].Leader())) {
						wait()
					}
					return nil
				}
				c.start(1, 2, 3)
				leader, stuck := c.roles()
				sound := 6 - leader - stuck
				c.put(leader, 1)
				c.check(1, 2, 3)

				hangs[leader].Store(true)
				hangs[stuck].Store(true)
				switch m := c.members[leader]; method {
				case "Save":
					go m.Backup(c.Context(), io.Discard)
				case "Read":
					go m.Read(c.Context(), wait)
				}
				time.Sleep(time.Second)
				c.put(sound, 2)

				time.Sleep(2 * time.Second)
				if got := c.members[sound].Leader(); got != sound {
					c.Errorf("member %v leads, want %v", got, sound)
				}

				// Health has the machine's index, and not that of the log.
				applied := map[fabric.MemberID]uint64{}
				for _, m := range c.members[sound].State().Health.Members {
					applied[m.Member] = m.Applied
				}
				if applied[leader] != c.members[leader].backlog.applied.Load() || applied[leader] >= applied[sound] {
					c.Errorf("the members report the applied indexes %v", applied)
				}

				release()
				c.check(1, 2, 3)
			})
		})
	}
}

func TestHangAtAllMembersOrAtFollowerCausesNoElection(t *testing.T) {
	for _, all := range []bool{false, true} {
		inCluster(t, 3, func(c *cluster) {
			c.record()
			slow, leader := c.startSlow()
			defer c.keepsLeader()()

			slow.set(10*time.Second, leader%3+1)
			if all {
				slow.set(10*time.Second, 1, 2, 3)
			}
			if o := c.offer(4*time.Second, 100*time.Millisecond, 0, leader); (o.acknowledged.Load() == 0) != all {
				c.Errorf("%d commands were acknowledged", o.acknowledged.Load())
			}
		})
	}
}

func TestSaveThatIsSlowEverywhereCausesNoElection(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.template.SnapshotAfter = 100 * entryOverhead
		c.network.SetDelay(time.Millisecond)
		c.before = func(id fabric.MemberID, method string) error {
			// The members' batches end at different entries.
			time.Sleep(map[string]time.Duration{"Apply": time.Duration(id) * time.Millisecond, "Save": 3 * time.Second}[method])
			return nil
		}
		c.start(1, 2, 3)
		must(c, c.members[1].TransferLeadership(c.Context(), 3))
		defer c.keepsLeader()()
		c.offer(5*time.Second, 10*time.Millisecond, 0, 3)
	})
}
