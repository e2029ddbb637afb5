package raftdv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
)

// Raft's own timers need at least 900ms to replace a leader.
func TestFailoverIsFasterThanRaftTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 500 * time.Millisecond
		failover := func(cfg Config) time.Duration {
			c := startCluster(t, 3, cfg)
			began := time.Now()
			c.members[1].stop()
			c.write(2, "after")
			took := time.Since(began)
			t.Logf("DisableFastElections=%v: the next write took %v", cfg.DisableFastElections, took)
			return took
		}
		if took := failover(Config{}); took > limit {
			t.Errorf("failover took %v, want at most %v", took, limit)
		}
		if took := failover(Config{DisableFastElections: true}); took <= limit {
			t.Errorf("negative control: failover took only %v without fast elections", took)
		}
	})
}

// Without a limit, raft would hand a follower's whole backlog to the transport at once.
func TestLeaderLimitsBytesInFlightToFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const backlogBytes = 64 << 20
		c := startCluster(t, 3, Config{})

		// Status returns a copy, so this does not affect the leader.
		progress := c.members[1].Status().Progress[2]
		progress.Inflights.Add(progress.Next, backlogBytes)
		if !progress.Inflights.Full() {
			t.Errorf("the leader would send more with %d bytes in flight", backlogBytes)
		}
	})
}

// The leader is cut off while proposals are on their way to it, and receives them later. Each caller
// cancels its context as soon as Propose returns.
func TestLostProposalIsCommittedExactlyOnce(t *testing.T) {
	for _, disable := range []bool{false, true} {
		t.Run(fmt.Sprint("DisableRetry=", disable), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, Config{DisableRetry: disable})
				c.partition(1)
				for _, p := range []struct {
					at    uint64
					value string
				}{{1, "at leader"}, {2, "at follower"}, {2, "twice"}, {2, "twice"}} {
					ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
					must(t, c.members[p.at].Propose(ctx, []byte(p.value)))
					cancel()
				}
				poll.Until(t, "there is a new leader", func() bool { return c.members[3].Status().Lead > 1 })
				c.write(3, "during")
				c.hold(nil)
				want := 0 // Without retries the old leader's entry is truncated. That is the negative control.
				if !disable {
					want = 1
					c.waitApplied("at leader")
					c.waitApplied("at follower")
				}
				c.waitApplied("during")
				c.write(1, "last")
				c.waitApplied("last")
				for _, m := range c.members {
					if l, f, two := m.count("at leader"), m.count("at follower"), m.count("twice"); l != want || f > 1 || two > 2 {
						t.Errorf("member %d applied the proposals %d, %d and %d times, want %d, at most 1 and at most 2",
							m.id, l, f, two, want)
					}
				}
			})
		})
	}
}

func TestReadIsAnsweredAcrossLeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		m := c.members[2]
		c.partition(1)
		ctx, cancel := context.WithCancel(t.Context())
		must(t, m.ReadIndex(ctx, []byte("r")))
		cancel()
		if want := c.members[1].appliedIndex(); m.awaitRead(t, "r") < want {
			t.Errorf("the read index is below %d, the index of a completed write", want)
		}
	})
}

// A commit index need not be synced, so a restarted member may know of fewer commits than it has
// applied. Raft answers the reads of a sole voter before it has committed an entry of its own term.
func TestRestartedSoleVoterDoesNotAnswerReadWithOldCommitIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, Config{})
		m := c.members[1]
		c.write(1, "second")
		c.write(1, "third")
		written := m.appliedIndex()
		m.stop()
		hard, _, err := m.storage.InitialState()
		must(t, err)
		must(t, m.storage.SetHardState(&raftpb.HardState{Term: hard.Term, Vote: hard.Vote, Commit: new(written - 2)}))

		// The Ready with raft's answer brings only the first of the two entries.
		rc := raftConfig(1, m.storage)
		rc.MaxCommittedSizePerReady = 1
		n, err := RestartNode(rc, c.config(m))
		must(t, err)
		defer n.Stop()

		// The read reaches raft while the Ready with the new leader's first entry is outstanding.
		var answers []raft.ReadState
		for len(answers) == 0 {
			rd := <-n.Ready()
			save(m.storage, rd)
			if len(rd.CommittedEntries) > 0 && rd.CommittedEntries[0].GetIndex() == 1 {
				n.ApplyConfChange(&raftpb.ConfChange{NodeId: &m.id})
			}
			if rd.SoftState != nil && rd.RaftState == raft.StateLeader {
				must(t, n.ReadIndex(t.Context(), nil))
				_, err := call(t.Context(), n.raft, func() any { n.advanceReads(); return nil })
				must(t, err)
			}
			answers = rd.ReadStates
			n.Advance()
		}
		if got := answers[0].Index; got < written {
			t.Errorf("the read index is %d, but a write at index %d had completed", got, written)
		}
		n.Stop()
		toLearner := &raftpb.Message{Type: raftpb.MsgReadIndexResp.Enum(), Index: new(written - 1)}
		if n.raiseReadIndexes(&raft.Ready{Messages: []*raftpb.Message{toLearner}}); toLearner.GetIndex() < written {
			t.Errorf("a learner's read index is %d, but a write at index %d had completed", toLearner.GetIndex(), written)
		}
	})
}

// Raft lets a leader answer reads alone if there is one voter, even if that is another member.
func TestDemotedLeaderDoesNotAnswerReadsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2, Config{})
		old := c.members[1]
		must(t, old.ProposeConfChange(t.Context(), &raftpb.ConfChange{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: &old.id}))
		for _, m := range c.members {
			poll.Until(t, "member 1 is a learner", func() bool { return len(m.cluster.members().Learners) == 1 })
		}
		c.partition(1)
		poll.Until(t, "member 2 leads", func() bool { return c.members[2].Status().Lead == 2 })
		c.write(2, "unseen")
		must(t, old.ReadIndex(t.Context(), []byte("r")))
		if old.Status().RaftState == raft.StateLeader {
			old.awaitRead(t, "r") // It would be answered at once.
		}
		c.hold(nil)
		if got, written := old.awaitRead(t, "r"), c.members[2].appliedIndex(); got < written {
			t.Errorf("the read index is %d, but a write at index %d had completed", got, written)
		}
	})
}

// commitEarly writes through member 2 until it has committed an entry before the leader did.
func commitEarly(c *testCluster) {
	c.t.Helper()
	m := c.members[2]
	before, i := m.State().Follower.EarlyCommits, 0
	poll.Until(c.t, "member 2 commits early", func() bool {
		i++
		c.write(2, fmt.Sprint("warm-up ", before, i))
		return m.State().Follower.EarlyCommits > before
	})
}

// The transport offers both features only if it is told what is stored.
func TestPlainReadyLoopGetsEarlyCommitAndQuorumReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{EarlyCommit: true, QuorumReads: true})
		commitEarly(c)
		m, i := c.members[3], 0
		poll.Until(t, "a quorum answers a read", func() bool {
			i++
			c.write(2, fmt.Sprint(i))
			must(t, m.ReadIndex(t.Context(), fmt.Append(nil, i)))
			if got, want := m.awaitRead(t, fmt.Sprint(i)), c.members[2].appliedIndex(); got < want {
				t.Fatalf("the read index is %d, but a write at index %d had completed", got, want)
			}
			return m.State().Follower.QuorumReads > 0
		})
	})
}

// Two members are a majority of the initial three, but not of five.
func TestMinorityDoesNotCommitEarlyAfterClusterHasGrown(t *testing.T) {
	for _, stale := range []bool{false, true} {
		t.Run(fmt.Sprint("stale members=", stale), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, Config{EarlyCommit: true, DisableFastElections: true})
				c.add(4)
				c.add(5)
				c.write(2, "grown")
				c.waitApplied("grown")
				c.waitConnected()
				m := c.members[2]
				if stale { // The negative control: the transport is given the initial voters.
					poll.Until(t, "the initial voters are in effect", func() bool {
						members := m.cluster.members()
						initial := len(members.Voters) == 3
						members.Voters = members.Voters[:3]
						m.cluster.published.Store(&members)
						return initial
					})
					m.transport.MembersChanged()
				}
				c.partition(1, 2)
				must(t, m.Propose(t.Context(), []byte("minority")))
				poll.Until(t, "the majority has a new leader", func() bool { return c.members[3].Status().Lead > 2 })
				if got := m.count("minority") > 0; got != stale {
					t.Errorf("the minority committed the write: %v, want %v", got, stale)
				}
			})
		})
	}
}

// A follower commits a write while the leader hears nothing. Raft would answer the leader's read
// with the commit index at the time of the request, which is below that write.
func TestLeaderReadCoversWriteThatFollowerCommittedEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{EarlyCommit: true, DisableFastElections: true})
		leader, follower := c.members[1], c.members[2]
		commitEarly(c)
		c.hold(func(_, to uint64) bool { return to == 1 })
		must(t, leader.Propose(t.Context(), []byte("early")))
		poll.Until(t, "the follower has applied the write", func() bool { return follower.count("early") > 0 })
		written := follower.appliedIndex()

		must(t, leader.ReadIndex(t.Context(), []byte("r")))
		synctest.Wait()
		if got := leader.Status().GetCommit(); got >= written {
			t.Errorf("negative control: raft's own read index %d covers the write at index %d", got, written)
		}

		c.hold(nil)
		if got := leader.awaitRead(t, "r"); got < written {
			t.Errorf("the read index is %d, but a write at index %d had completed", got, written)
		}
	})
}

// waitSameEpoch waits until all running members have the given number of voters and the same epoch.
func waitSameEpoch(c *testCluster, voters int) {
	c.t.Helper()
	for _, m := range c.running() {
		poll.Until(c.t, fmt.Sprintf("member %d has the configuration and epoch of member 1", m.id), func() bool {
			got, want := m.cluster.members(), c.members[1].cluster.members()
			return len(got.Voters) == voters && got.Epoch != 0 && got.Epoch == want.Epoch && slices.Equal(got.Voters, want.Voters)
		})
	}
}

// Member 3 misses the entry that adds member 4, and receives a snapshot instead.
func TestEpochAndURLsSurviveSnapshotAndRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{OrderedDelivery: true})
		m := c.members[3]
		m.stop()
		added := c.add(4)
		c.write(1, "compacted")
		c.members[1].compact(t)
		added.stop() // Member 3 must not learn the URL from a connection.
		for _, step := range []string{"received a snapshot", "restarted from it"} {
			m.stop()
			c.run(m, RestartNode)
			c.waitApplied("compacted")
			waitSameEpoch(c, 4)
			m.cluster.mu.Lock()
			if got := m.cluster.urls()[4]; got != added.url {
				t.Errorf("after it %s, member 3 has the URL %q for member 4, want %q", step, got, added.url)
			}
			m.cluster.mu.Unlock()
		}
		if m.snapshots != 2 {
			t.Errorf("member 3 loaded %d snapshots, want 2", m.snapshots)
		}
		poll.Until(t, "member 3 takes part in ordered delivery", func() bool { return m.State().Order.Member })
	})
}

func TestMemberJoinsFromSnapshotThatPredatesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		c.members[1].compact(t)
		m := c.add(4)
		c.write(4, "joined")
		waitSameEpoch(c, 4)
		c.waitConnected()
		if m.count("first") != 1 || m.snapshots != 1 {
			t.Errorf("the new member has the values %q from %d snapshots, want the first write from one", m.values, m.snapshots)
		}
	})
}

func TestRemovedLeaderStopsAndItsIDIsNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		removed, m := c.members[1], c.members[2]
		must(t, m.ProposeConfChange(t.Context(), &raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: &removed.id}))
		poll.Until(t, "the removed member stops", func() bool { return removed.Err() != nil })
		if err := removed.Propose(t.Context(), []byte("x")); !errors.Is(err, ErrRemoved) {
			t.Errorf("Propose at the removed member returned %v, want ErrRemoved", err)
		}
		c.write(2, "after")
		m.compact(t)
		m.stop()
		c.run(m, RestartNode)
		if peers := m.State().Peers; len(peers) != 1 {
			t.Errorf("after a restart member 2 has %d peers, want 1", len(peers))
		}
		wantError(t,
			m.ProposeConfChange(t.Context(), &raftpb.ConfChange{NodeId: &removed.id, Context: []byte(removed.url)}),
			"use a new ID")
	})
}

func TestJointChangeUsesURLsFromAddPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, Config{})
		first, cc := c.members[1], new(raftpb.ConfChangeV2)
		for _, m := range []*testMember{c.newMember(2), c.newMember(3)} {
			cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{NodeId: &m.id})
			m.peers = c.urls()
			c.run(m, RestartNode)
		}
		wantError(t, first.ProposeConfChange(t.Context(), cc), "no valid URL")
		wantError(t, first.AddPeer(2, "localhost"), "invalid URL")
		must(t, first.AddPeer(2, c.members[2].url))
		must(t, first.AddPeer(3, c.members[3].url))
		must(t, first.ProposeConfChange(t.Context(), cc))
		c.write(3, "joined")
		waitSameEpoch(c, 3)
	})
}

func TestClusterRestartsWithAllOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{EarlyCommit: true, QuorumReads: true, Audit: true, OrderedDelivery: true})
		c.members[2].compact(t)
		for _, m := range c.members {
			m.stop()
			if err := m.Err(); !errors.Is(err, raft.ErrStopped) {
				t.Errorf("Err after Stop = %v, want raft.ErrStopped", err)
			}
		}
		for _, m := range c.members {
			c.run(m, RestartNode)
		}
		c.write(2, "after")
		c.waitApplied("after")
		waitSameEpoch(c, 3)
		for _, m := range c.members {
			if s := m.State(); m.count("first") != 1 || len(s.Rollbacks) > 0 {
				t.Errorf("member %d has the values %q and reports the rollbacks %v, want each write once and none",
					m.id, m.values, s.Rollbacks)
			}
		}
	})
}

func TestMemberThatLostItsLogFailsWithRollbackError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		m := c.members[3]
		c.write(3, "acknowledged")
		poll.Until(t, "the leader has the acknowledgement", func() bool {
			return c.members[1].Status().Progress[3].Match >= m.appliedIndex()
		})
		m.stop()
		m.storage, m.dir = raft.NewMemoryStorage(), t.TempDir()
		c.run(m, RestartNode)
		poll.Until(t, "the member stops", func() bool { return m.Err() != nil })
		if _, ok := errors.AsType[*RollbackError](m.Err()); !ok {
			t.Errorf("Err = %v, want a *RollbackError", m.Err())
		}
	})
}

// The leader is slow to reach the two restarted members, but faster than raft's election timeout.
func TestMemberWithOldLogStopsBeforeAFastElectionUsesItsVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		lagging := c.members[2]
		damaged := c.members[3]
		lagging.stop()

		damaged.compact(t)
		snapshot, err := damaged.storage.Snapshot()
		must(t, err)
		hard, _, err := damaged.storage.InitialState()
		must(t, err)
		backup := raft.NewMemoryStorage()
		save(backup, raft.Ready{Snapshot: snapshot, HardState: hard})

		c.write(1, "acknowledged")
		damaged.stop()
		damaged.storage = backup

		var logged bytes.Buffer
		c.connect = func(m *testMember, network *mesh.Config) {
			if m == damaged {
				network.Logger = slog.New(slog.NewTextHandler(&logged, nil))
			}
		}

		c.partition(1)
		c.run(damaged, RestartNode)
		c.run(lagging, RestartNode)
		time.Sleep(600 * time.Millisecond)
		if lead := lagging.Status().Lead; lead != raft.None {
			t.Fatalf("member %d was elected without the acknowledged write", lead)
		}

		c.hold(nil)
		poll.Until(t, "the member with the old log stops", func() bool { return damaged.Err() != nil })
		c.waitApplied("acknowledged")

		damaged.stop()
		if !strings.Contains(logged.String(), "the member stops") {
			t.Errorf("the failure is missing from Network.Logger:\n%s", &logged)
		}
	})
}

// Members are stopped and restarted, the leader included, while every member proposes and reads.
func TestStopUnderLoadEndsCallsAndDuplicatesNoProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{EarlyCommit: true, QuorumReads: true})
		// Work takes no virtual time, so a stop meets calls in progress only if they begin at the same
		// instant. The clients and the stops therefore follow one beat.
		const beat = 10 * time.Millisecond
		nextBeat := func() { time.Sleep(time.Until(time.Now().Truncate(beat).Add(beat))) }

		var serial atomic.Int64
		// Each client waits for its proposal, because a fixed rate would build an ever longer queue
		// without a leader. The member's stop method waits for the clients.
		load := func(m *testMember) {
			for range 4 {
				m.wg.Go(func() {
					for value := ""; m.Err() == nil; nextBeat() {
						if value == "" || m.count(value) > 0 {
							value = fmt.Sprint(serial.Add(1))
							_ = m.Propose(context.Background(), []byte(value))
							_ = m.ReadIndex(context.Background(), []byte(value))
						}
					}
				})
			}
		}
		for _, m := range c.members {
			load(m)
		}
		for round := range uint64(6) {
			m := c.members[round%3+1]
			nextBeat()
			m.stop()
			c.write(m.id%3+1, fmt.Sprint("round ", round))
			c.run(m, RestartNode)
			load(m)
			c.waitApplied(fmt.Sprint("round ", round))
		}
		for _, m := range c.members {
			m.stop()
			if distinct := len(slices.Compact(slices.Sorted(slices.Values(m.values)))); distinct != len(m.values) {
				t.Errorf("member %d applied %d values, of which only %d are distinct", m.id, len(m.values), distinct)
			}
		}
	})
}

func TestOnlyLeaderAcceptsProposalsWithoutForwarding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		for _, id := range []uint64{2, 3, 1} {
			c.members[id].stop()
			c.run(c.members[id], func(rc *raft.Config, cfg Config) (*Node, error) {
				rc.DisableProposalForwarding = true
				return RestartNode(rc, cfg)
			})
		}
		time.Sleep(5 * time.Second)

		lead := c.members[1].Status().Lead
		if err := c.members[lead%3+1].Propose(t.Context(), []byte("follower")); err != raft.ErrProposalDropped {
			t.Errorf("Propose at a follower returned %v, want ErrProposalDropped", err)
		}
		c.write(lead, "leader")
		if c.members[lead].count("follower") != 0 {
			t.Error("the follower's proposal was committed")
		}
	})
}
