package raftdv

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/poll"
)

// testLimit is raft.Config.MaxUncommittedEntriesSize in this file.
const testLimit = 64 << 10

// startLimited returns a running cluster of n members with testLimit and slow syncs, which member 1 leads.
func startLimited(t *testing.T, n uint64, cfg Config) *testCluster {
	cfg.RetryTimeout = 1500 * time.Millisecond
	c := newSlowCluster(t, cfg)
	c.maxUncommitted = testLimit
	c.start(n)
	time.Sleep(100 * time.Millisecond) // Raft releases the room of the first value.
	return c
}

// sized returns a value of the given size that begins with the number i.
func sized(i, size int) string {
	number := strconv.Itoa(i)
	return number + strings.Repeat(" ", size-len(number))
}

// mixedSizes returns n values, of which every tenth takes more than half of testLimit.
func mixedSizes(n int) []string {
	values := make([]string, n)
	for i := range values {
		values[i] = sized(i, 100)
		if i%10 == 9 {
			values[i] = sized(i, 40_000)
		}
	}
	return values
}

// offer proposes the values, with a pause after each, and returns those that were not refused.
func (m *testMember) offer(t *testing.T, values []string, pause time.Duration) (accepted []string) {
	for _, value := range values {
		switch err := m.Propose(t.Context(), []byte(value)); {
		case err == nil:
			accepted = append(accepted, value)
		case !errors.Is(err, raft.ErrProposalDropped):
			t.Errorf("Propose: %v", err)
		}
		time.Sleep(pause)
	}
	return accepted
}

// settle waits until all retries have ended, and returns the values that m has applied since the start.
func (c *testCluster) settle(m *testMember) []string {
	time.Sleep(m.cfg.RetryTimeout)
	return c.finish(m)
}

// plainRaftAccepts returns the values that a leader with plain raft accepts while it commits nothing.
func plainRaftAccepts(t *testing.T, values []string) (accepted []string) {
	storage := raft.NewMemoryStorage()
	rc := raftConfig(1, storage)
	rc.MaxUncommittedEntriesSize = testLimit
	conf := &raftpb.ConfState{Voters: []uint64{1}}
	must(t, storage.ApplySnapshot(&raftpb.Snapshot{
		Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: conf},
	}))
	node, err := raft.NewRawNode(rc)
	must(t, err)

	must(t, node.Campaign())
	for node.HasReady() {
		rd := node.Ready()
		save(storage, rd)
		node.Advance(rd)
	}

	for _, value := range values {
		if node.Propose([]byte(value)) == nil {
			accepted = append(accepted, value)
		}
	}
	return accepted
}

func TestLeaderRefusesWhatPlainRaftRefuses(t *testing.T) {
	for name, values := range map[string][]string{
		"mixed sizes":       mixedSizes(100),
		"exactly the limit": {sized(0, testLimit-1), sized(1, 2), sized(2, 1), sized(3, 1)},
		"above the limit":   {sized(0, 2*testLimit), sized(1, 1)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startLimited(t, 3, Config{DisableFastElections: true})
				leader := c.members[1]

				c.partition(1)
				accepted := leader.offer(t, values, time.Millisecond)
				wantValues(t, accepted, plainRaftAccepts(t, values))

				c.hold(nil)
				wantValues(t, c.settle(leader), accepted)
			})
		})
	}
}

func TestLeaderCommitsWhatItAcceptsWhileAFollowerCompetes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startLimited(t, 3, Config{})
		leader := c.members[1]
		values := mixedSizes(300)
		own, forwarded := values[:150], values[150:]

		// Each member proposes two large values within one sync.
		var wg sync.WaitGroup
		wg.Go(func() { c.members[2].offer(t, forwarded, c.syncTime/20) })
		accepted := leader.offer(t, own, c.syncTime/20)
		wg.Wait()
		if len(accepted) == len(own) {
			t.Error("the leader has refused nothing")
		}

		isForwarded := func(value string) bool { return slices.Contains(forwarded, value) }
		wantValues(t, slices.DeleteFunc(c.settle(leader), isForwarded), accepted)
	})
}

// With DisableRetry, raft itself applies the limit.
func TestRetriesCommitAsMuchAsPlainRaftAtTheLimit(t *testing.T) {
	values := mixedSizes(150)
	for _, id := range []uint64{1, 2} {
		committed := func(cfg Config) (n int) {
			synctest.Test(t, func(t *testing.T) {
				c := startLimited(t, 3, cfg)
				accepted := c.members[id].offer(t, values, time.Millisecond)
				if id != 1 && len(accepted) != len(values) {
					t.Errorf("a follower has refused %d proposals", len(values)-len(accepted))
				}
				n = len(c.settle(c.members[id]))
			})
			return n
		}

		// The order of events at one instant is random, and decides about a few of the large values. A single run
		// can be off by more than the tolerance, so the test compares means.
		const (
			runs      = 4
			tolerance = 4
		)
		var got, plain float64
		for range runs {
			got += float64(committed(Config{})) / runs
			plain += float64(committed(Config{DisableRetry: true})) / runs
		}
		if got < plain-tolerance {
			t.Errorf("on average, member %d has committed %.1f values with retries, and %.1f without", id, got, plain)
		}
	}
}

func TestLimitBoundsMemoryWithoutAMajority(t *testing.T) {
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // The second collection empties the pools.
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}

	for name, id := range map[string]uint64{"leader": 1, "follower": 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const count, size = 200, 30_000
				c := startLimited(t, 4, Config{DisableFastElections: true})
				c.partition(1, 2)

				offerFrom := func(first int) {
					for i := range count {
						c.members[id].offer(t, []string{sized(first+i, size)}, time.Millisecond)
					}
				}

				// A leader keeps the forwarded proposals that it has dropped for two heartbeats, until it reports them.
				offerFrom(0)
				before := heap()
				offerFrom(count)
				if grown := heap() - before; grown > count*size/2 {
					t.Errorf("after proposals of %d bytes, the heap has grown by %d", count*size, grown)
				}
			})
		})
	}
}

// The leader drops all proposals until it gives up a transfer to a member that has stopped.
func TestLeaderKeepsLittleMoreThanTheLimitDuringATransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 10_000
		c := startLimited(t, 3, Config{})
		leader := c.members[1]
		c.members[3].stop()
		leader.TransferLeadership(t.Context(), 1, 3)

		values := make([]string, 80)
		for i := range values {
			values[i] = sized(i, size)
		}
		accepted := leader.offer(t, values, 10*time.Millisecond)

		// The limit applies separately to the proposals in flight and to those that wait.
		if got := len(accepted) * size; got == 0 || got > 2*(testLimit+size) {
			t.Errorf("the leader has accepted %d bytes with a limit of %d", got, testLimit)
		}
		wantValues(t, c.settle(leader), accepted)
	})
}

func TestFailedProposalDoesNotUseUpTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startLimited(t, 1, Config{})
		canceled, cancel := context.WithCancel(t.Context())
		cancel()

		wantError(t, c.members[1].Propose(canceled, []byte(sized(0, testLimit))), "canceled")
		c.write(1, sized(1, testLimit))
	})
}

// A lateContext is canceled when Done has been called a given number of times.
type lateContext struct {
	context.Context
	cancel context.CancelFunc
	calls  atomic.Int32 // that remain
}

func (c *lateContext) Done() <-chan struct{} {
	if c.calls.Add(-1) == 0 {
		c.cancel()
	}
	return c.Context.Done()
}

// A single voter that is idle has no Readys, from which it would learn that raft has not taken an attempt.
func TestProposalCanceledDuringTheCallDoesNotUseUpTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startLimited(t, 1, Config{})
		for i := range 20 {
			ctx := new(lateContext)
			ctx.Context, ctx.cancel = context.WithCancel(t.Context())
			ctx.calls.Store(int32(1 + i%4))
			_ = c.members[1].Propose(ctx, []byte(sized(i, testLimit+1))) // Raft may take it or not.
			ctx.cancel()

			time.Sleep(4 * c.syncTime)
			c.write(1, strconv.Itoa(i))
			time.Sleep(c.syncTime)
		}
	})
}

// The transport joins the proposals that a follower has forwarded together.
func TestLeaderAdmitsJoinedProposalsOneByOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startLimited(t, 3, Config{})
		leader := c.members[1]
		values := []string{sized(0, testLimit/2), sized(1, testLimit/2), sized(2, testLimit/2)}

		joined := &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(2))}
		for _, value := range values {
			joined.Entries = append(joined.Entries, &raftpb.Entry{Data: []byte(value)})
		}
		must(t, (*receiver)(leader.Node).Process(t.Context(), joined))

		wantValues(t, c.settle(leader), values[:2])
	})
}

func TestConfChangeIsNotRefusedForTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startLimited(t, 3, Config{})
		leader := c.members[1]

		must(t, leader.Propose(t.Context(), []byte(sized(0, 2*testLimit))))
		demotion := &raftpb.ConfChange{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(3))}
		must(t, leader.ProposeConfChange(t.Context(), demotion))
		poll.Until(t, "member 3 is a learner", func() bool { return len(leader.Status().Config.Learners) == 1 })
	})
}

// A program that proposes from its Ready loop holds up the Readys that would make room.
func TestProposeAtTheLimitDoesNotWaitForAReady(t *testing.T) {
	for _, id := range []uint64{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c := startLimited(t, 3, Config{})
			began := time.Now()
			c.members[id].offer(t, mixedSizes(100), 0)
			if took := time.Since(began); took >= c.syncTime {
				t.Errorf("the proposals of member %d took %v, as long as a sync", id, took)
			}
		})
	}
}

func TestRefusedProposalsNeverCommitAndNoneCommitsTwice(t *testing.T) {
	for seed := range uint64(2) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testLimitUnderFaults(t, seed) })
		})
	}
}

func testLimitUnderFaults(t *testing.T, seed uint64) {
	const perMember = 200
	c := startLimited(t, 3, Config{SuspectAfter: 50 * time.Millisecond})
	random := rand.New(rand.NewPCG(seed, 0))

	var wg sync.WaitGroup
	accepted := make([][]string, len(c.members))
	for i := range accepted {
		values := make([]string, perMember)
		for k := range values {
			values[k] = sized(i*perMember+k, 10+random.IntN(testLimit/3))
		}
		wg.Go(func() { accepted[i] = c.members[uint64(i+1)].offer(t, values, 10*time.Millisecond) })
	}

	for range 12 {
		time.Sleep(time.Duration(random.IntN(300)) * time.Millisecond)
		id := 1 + random.Uint64N(3)
		leader := c.members[id].Status().Lead
		switch random.IntN(4) {
		case 0:
			c.members[id].TransferLeadership(t.Context(), leader, id)
		case 1:
			c.partition(leader)
		case 2:
			c.hold(func(from, _ uint64) bool { return from == id })
		case 3:
			c.hold(nil)
		}
	}
	c.hold(nil)
	wg.Wait()

	mayCommit := map[string]bool{}
	for _, value := range slices.Concat(accepted...) {
		mayCommit[value] = true
	}
	if len(mayCommit) == len(accepted)*perMember {
		t.Error("no proposal was refused")
	}

	for _, value := range c.settle(c.members[1]) {
		if !mayCommit[value] {
			t.Errorf("value %.4q was committed after it was refused, or twice", value)
		}
		delete(mayCommit, value)
	}
}
