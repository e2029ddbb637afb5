package raftdv

import (
	"context"
	"fmt"
	"math/rand/v2"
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
)

// startSlowCluster returns a cluster of three whose writes take a millisecond.
func startSlowCluster(t *testing.T, roundTrip time.Duration) *testCluster {
	c := newCluster(t, Config{})
	c.syncTime = time.Millisecond
	c.network.SetDelay(roundTrip / 2)
	c.start(3)
	return c
}

// A proposal waits half a write on average, and then needs a write and a round trip. Without pacing, its commit
// would wait for the next write, and share a Ready with a third.
func TestCommitDoesNotWaitForTheNextWrite(t *testing.T) {
	const us = time.Microsecond
	for _, tt := range []struct{ roundTrip, want time.Duration }{
		{100 * us, 1750 * us},
		{5500 * us, 7700 * us}, // The leader learns of the commit during a write.
	} {
		t.Run(tt.roundTrip.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startSlowCluster(t, tt.roundTrip)
				leader := c.members[1]

				// Each proposal is the time at which it was made.
				began := time.Now()
				var total time.Duration
				stallDisks(func(rd raft.Ready) bool {
					applied := time.Since(began)
					if rd.MustSync {
						applied += c.syncTime
					}
					for _, e := range rd.CommittedEntries {
						if proposed, err := time.ParseDuration(string(e.Data)); err == nil {
							total += applied - proposed
						}
					}
					return false
				}, leader)

				const proposals = 600
				for range proposals {
					must(t, leader.Propose(t.Context(), []byte(time.Since(began).String())))
					time.Sleep(370 * us)
				}
				c.write(1, "last")

				if mean := total / proposals; mean > tt.want || mean < c.syncTime+tt.roundTrip {
					t.Errorf("a proposal takes %v on average, want from %v to %v", mean, c.syncTime+tt.roundTrip, tt.want)
				}
			})
		})
	}
}

func TestNextAppendAnnouncesACommitUnlessNoneFollows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSlowCluster(t, 100*time.Microsecond)
		time.Sleep(2 * askedPeriod)
		leader, follower := c.members[1], c.members[2]

		var notices atomic.Int32
		stallDisks(func(rd raft.Ready) bool {
			if len(rd.Entries) == 0 {
				notices.Add(1)
			}
			return false
		}, follower)

		// A client proposes again as soon as its last proposal is committed.
		const proposals = 40
		proposed, finished := 0, make(chan struct{})
		stallDisks(func(rd raft.Ready) bool {
			switch {
			case len(rd.CommittedEntries) == 0:
			case proposed == proposals:
				close(finished)
			default:
				proposed++
				_ = leader.Propose(t.Context(), []byte(strconv.Itoa(proposed)))
			}
			return false
		}, leader)
		must(t, leader.Propose(t.Context(), []byte("0")))

		<-finished
		time.Sleep(100 * time.Microsecond)
		if follower.count(strconv.Itoa(proposals)) != 1 {
			t.Error("the follower has not learned of the last commit within a round trip")
		}
		if got := notices.Load(); got > 5 {
			t.Errorf("the follower had %d Readys without entries for %d proposals, want at most 5", got, proposals)
		}
	})
}

// The leader makes several Readys while it holds an attempt. Were that taken for a drop, the retry would be
// committed too (invariant X1).
func TestHeldProposalsAreCommittedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSlowCluster(t, 400*time.Microsecond)
		random := rand.New(rand.NewPCG(1, 2))

		const proposals = 600
		for i := range proposals {
			m := c.members[1+random.Uint64N(3)]
			if i%200 == 199 {
				lead := m.Status().Lead
				m.TransferLeadership(t.Context(), lead, lead%3+1)
			}

			// A read adds Readys.
			must(t, m.Propose(t.Context(), []byte(strconv.Itoa(i))))
			must(t, m.ReadIndex(t.Context(), nil))
			time.Sleep(time.Duration(random.IntN(1000)) * time.Microsecond)
		}
		time.Sleep(2 * time.Second)

		times := map[int]int{}
		for i := range proposals {
			times[c.members[1].count(strconv.Itoa(i))]++
		}
		if times[1] < proposals*9/10 || times[0]+times[1] != proposals {
			t.Errorf("the proposals by their number of commits are %v, want nearly all once and none twice", times)
		}
	})
}

// Neither a proposal that is no attempt, nor a transfer, may overtake the attempts that the leader holds.
func TestHeldProposalsKeepTheirPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		leader := c.members[1]
		var appended []string
		s := stallDisks(func(rd raft.Ready) bool {
			for _, e := range rd.Entries {
				appended = append(appended, fmt.Sprintf("%s/%d", e.Data, e.GetTerm()))
			}
			return len(rd.Entries) > 0
		}, leader)

		term := leader.Status().GetTerm()
		must(t, leader.Propose(t.Context(), []byte("a")))
		<-s.reached
		must(t, leader.Propose(t.Context(), []byte("b")))
		must(t, leader.raft.Propose(t.Context(), []byte("c")))
		must(t, leader.Propose(t.Context(), []byte("d")))
		leader.TransferLeadership(t.Context(), 1, 2)
		s.end()
		c.waitApplied("d")
		leader.stop()

		want := strings.Fields(fmt.Sprintf("a/%d b/%[1]d c/%[1]d d/%[1]d", term))
		if !slices.Equal(appended[:4], want) {
			t.Errorf("the leader's log continues with %v, want %v", appended, want)
		}
	})
}

// A stuckStorage blocks raft's next look at its last index while it is armed.
type stuckStorage struct {
	*raft.MemoryStorage
	armed, released chan struct{}
}

func (s stuckStorage) LastIndex() (uint64, error) {
	select {
	case <-s.armed:
		<-s.released
	default:
	}
	return s.MemoryStorage.LastIndex()
}

func TestFollowerSendsProposalsWhileItsWriteLocksTheStorage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		armed, released := make(chan struct{}), make(chan struct{})
		defer close(released)

		c := newCluster(t, Config{QuorumReads: true})
		c.wrapStorage = func(m *testMember) raft.Storage {
			if m.id != 2 {
				return m.storage
			}
			return stuckStorage{MemoryStorage: m.storage, armed: armed, released: released}
		}
		c.start(3)
		leader, follower := c.members[1], c.members[2]

		s := stallDisks(func(rd raft.Ready) bool { return len(rd.Entries) > 0 }, follower)
		defer s.end()
		must(t, leader.Propose(t.Context(), []byte("stalls")))
		<-s.reached
		synctest.Wait()
		close(armed)

		// Each proposal brings an append, which raft could not handle now.
		for _, value := range numbers(3) {
			must(t, follower.ReadIndex(t.Context(), []byte(value)))
			must(t, follower.Propose(t.Context(), []byte(value)))
			time.Sleep(3 * time.Millisecond)
			if leader.count(value) != 1 {
				t.Fatalf("the leader has not applied the proposal %s", value)
			}
		}
	})
}

func TestFollowerThatStopsSendsTheProposalsThatItHasAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		follower := c.members[2]

		// The proposal is still in the inbox when raft's goroutine sees the stop.
		busy := make(chan struct{})
		follower.raft.inbox.post(func() { <-busy })
		synctest.Wait()
		must(t, follower.Propose(t.Context(), []byte("last")))
		time.AfterFunc(time.Millisecond, func() { close(busy) })
		follower.wg.Go(func() { time.Sleep(10 * time.Millisecond) }) // The port may drop what it has not sent when it closes.
		follower.Stop()

		time.Sleep(time.Second)
		if got := c.members[1].count("last"); got != 1 {
			t.Errorf("the leader has applied the proposal %d times, want 1", got)
		}
	})
}

func TestOrdinaryProposalWaitsForALeaderOnlyUntilItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		r := c.members[2].raft
		_, err := call(t.Context(), r, func() error {
			_ = r.rn.Campaign() // Raft now has no leader.
			r.receive(proposalOf(&raftpb.Entry{Data: []byte("expired")}), time.Now().Add(-1))
			r.receive(proposalOf(&raftpb.Entry{Data: []byte("valid")}), time.Now().Add(time.Minute))
			return nil
		})
		must(t, err)

		time.Sleep(10 * time.Second)
		if expired, valid := c.members[1].count("expired"), c.members[1].count("valid"); expired != 0 || valid != 1 {
			t.Errorf("the expired proposal is committed %d times and the valid one %d, want 0 and 1", expired, valid)
		}
	})
}

// If raft ran on a caller's goroutine, that caller would wait for the storage, and would get raft's panics.
func TestStuckStorageBlocksNeitherReadersNorProposers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		armed, released := make(chan struct{}), make(chan struct{})
		release := sync.OnceFunc(func() { close(released) })
		defer release()

		c := newCluster(t, Config{})
		c.wrapStorage = func(m *testMember) raft.Storage {
			if m.id != 1 {
				return m.storage
			}
			return stuckStorage{MemoryStorage: m.storage, armed: armed, released: released}
		}
		c.start(3)
		leader := c.members[1]
		response := &raftpb.Message{
			Type: raftpb.MsgHeartbeatResp.Enum(),
			From: new(uint64(2)),
			Term: leader.Status().Term,
		}

		close(armed)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		must(t, leader.Propose(ctx, []byte("stuck")))
		synctest.Wait()

		// The proposals leave room for the messages, which fill the inbox only much later.
		for i := range maxInputs {
			must(t, leader.Propose(ctx, []byte(strconv.Itoa(i))))
		}
		for range maxInputs / 2 {
			must(t, (*receiver)(leader.Node).Process(ctx, response))
		}
		wantError(t, leader.Propose(ctx, []byte("refused")), context.DeadlineExceeded.Error())

		release()
		c.write(1, "last")
		if got := leader.count(strconv.Itoa(maxInputs - 1)); got != 1 || leader.count("refused") != 0 {
			t.Errorf("the last queued proposal is committed %d times and the refused one %d, want 1 and 0", got, leader.count("refused"))
		}
	})
}
