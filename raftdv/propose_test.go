package raftdv

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/poll"
)

// newSlowCluster returns a cluster without members, whose syncs take 5 ms.
func newSlowCluster(t *testing.T, cfg Config) *testCluster {
	c := newCluster(t, cfg)
	c.syncTime = 5 * time.Millisecond
	return c
}

// withAndWithoutRetries runs test in virtual time, on two results of newSlowCluster.
func withAndWithoutRetries(t *testing.T, test func(*testing.T, *testCluster)) {
	for _, disable := range []bool{false, true} {
		t.Run(fmt.Sprint("DisableRetry=", disable), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newSlowCluster(t, Config{DisableRetry: disable})) })
		})
	}
}

// numbers returns the values 0 to n-1.
func numbers(n int) []string {
	values := make([]string, n)
	for i := range values {
		values[i] = strconv.Itoa(i)
	}
	return values
}

// proposeEach proposes the values, with a pause after each.
func (m *testMember) proposeEach(t *testing.T, values []string, pause time.Duration) {
	t.Helper()
	for _, value := range values {
		must(t, m.Propose(t.Context(), []byte(value)))
		time.Sleep(pause)
	}
}

// finish commits a last value, and returns the values between that one and the one of testCluster.start.
func (c *testCluster) finish(m *testMember) []string {
	c.t.Helper()
	c.write(m.id, "last")

	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.values[slices.Index(m.values, "first")+1 : slices.Index(m.values, "last")])
}

func wantValues(t *testing.T, got, want []string) {
	t.Helper()
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("committed value %d is %.10q, want %.10q", i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%d values were committed, want %d", len(got), len(want))
	}
}

func TestProposalsKeepTheirOrderFromTheStart(t *testing.T) {
	for _, size := range []uint64{1, 3} {
		t.Run(fmt.Sprint("members=", size), func(t *testing.T) {
			withAndWithoutRetries(t, func(t *testing.T, c *testCluster) {
				c.launch(size)
				m := c.members[1]
				values := numbers(50)
				m.proposeEach(t, values, time.Millisecond)
				wantValues(t, c.finish(m), values)
			})
		})
	}
}

func TestProposalsKeepTheirOrderAtAFollower(t *testing.T) {
	// A proposal that equals one in flight cannot be retried.
	repeated := numbers(50)
	for i := 0; i < len(repeated); i += 3 {
		repeated[i] = "same"
	}

	// The port refuses large proposals while it still has room for small ones.
	mixed := numbers(20)
	for i := 0; i < len(mixed); i += 2 {
		mixed[i] += strings.Repeat(" ", 1<<20)
	}

	for name, test := range map[string]struct {
		values []string
		pause  time.Duration
	}{
		"steady":          {values: numbers(50), pause: time.Millisecond},
		"repeated":        {values: repeated, pause: time.Millisecond},
		"large and small": {values: mixed},
	} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutRetries(t, func(t *testing.T, c *testCluster) {
				c.start(3)
				m := c.members[2]
				if test.pause == 0 {
					c.partition(2) // No time passes, but the proposals pile up.
				}
				m.proposeEach(t, test.values, test.pause)
				c.hold(nil)
				wantValues(t, c.finish(m), test.values)
			})
		})
	}
}

func TestProposalsKeepTheirOrderWhenARelayTakesOver(t *testing.T) {
	withAndWithoutRetries(t, func(t *testing.T, c *testCluster) {
		c.start(3)
		m := c.members[2]
		values := numbers(100)

		c.hold(func(from, to uint64) bool { return from != 3 && to != 3 })
		m.proposeEach(t, values[:80], 10*time.Millisecond)
		poll.Until(t, "a proposal is relayed", func() bool { return m.count("0") > 0 })
		c.hold(nil)
		m.proposeEach(t, values[80:], 10*time.Millisecond)
		wantValues(t, c.finish(m), values)
	})
}

// The old leader drops no proposal before one that it appends, so the retries leave the order intact.
func TestProposalsKeepTheirOrderWhenTheLeaderChanges(t *testing.T) {
	for name, change := range map[string]func(leader *testMember){
		"leader stops":      func(leader *testMember) { leader.Stop() },
		"leader hands over": func(leader *testMember) { leader.TransferLeadership(leader.ctx, 1, 3) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSlowCluster(t, Config{})
				c.start(3)
				m := c.members[2]
				values := numbers(100)

				m.proposeEach(t, values[:20], time.Millisecond)
				go change(c.members[1])
				m.proposeEach(t, values[20:], time.Millisecond)
				wantValues(t, c.finish(m), values)
				if m.Status().Lead == 1 {
					t.Error("the leader has not changed")
				}
			})
		})
	}
}

// The leader drops all proposals until it gives up a transfer to a member that has stopped.
func TestDroppedProposalsKeepTheirOrder(t *testing.T) {
	for _, id := range []uint64{1, 2} {
		t.Run(fmt.Sprint("member=", id), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, Config{})
				c.members[3].stop()
				leader := c.members[1]
				leader.TransferLeadership(t.Context(), 1, 3)
				poll.Until(t, "a transfer begins", func() bool { return leader.Status().LeadTransferee != raft.None })

				m := c.members[id]
				values := numbers(60)
				m.proposeEach(t, values[:20], 0)
				m.proposeEach(t, values[20:], 30*time.Millisecond) // These outlast the transfer.
				wantValues(t, c.finish(m), values)
			})
		})
	}
}

func TestConfChangesAndEmptyProposalsKeepTheirOrder(t *testing.T) {
	withAndWithoutRetries(t, func(t *testing.T, c *testCluster) {
		c.start(3)
		m := c.members[2]
		next := m.appliedIndex() + 1

		cc := &raftpb.ConfChange{Type: raftpb.ConfChangeUpdateNode.Enum(), NodeId: &m.id}
		_, change, err := raftpb.MarshalConfChange(cc)
		must(t, err)
		m.proposeEach(t, []string{"before", ""}, time.Millisecond)
		must(t, m.ProposeConfChange(t.Context(), cc))
		c.write(2, "after")

		entries, err := m.storage.Entries(next, m.appliedIndex()+1, MaxProposal)
		must(t, err)
		var got []string
		for _, e := range entries {
			got = append(got, string(e.GetData()))
		}
		wantValues(t, got, []string{"before", "", string(change), "after"})
	})
}

// A follower retries a proposal that its leader has dropped only if both compute the same ID for it. The other tests
// run all members in one process, and would not notice a hash with a random seed.
func TestProposalIDIsTheSameInEveryProcess(t *testing.T) {
	const want uint64 = 0x44bc2cf5ad770999 // XXH64 of "abc"
	if got := proposalID(&raftpb.Entry{Data: []byte("abc")}); got != want {
		t.Errorf("proposalID = %#x, want %#x", got, want)
	}
}

// The calls that wait in a leader's inbox, and its held attempts, are still ahead of those that it makes as a follower.
func TestLeadersProposalsKeepTheirOrderWhenItHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSlowCluster(t, Config{})
		c.start(3)
		m := c.members[1]
		values := numbers(200)

		m.proposeEach(t, values[:20], c.syncTime/10)
		m.TransferLeadership(t.Context(), 1, 3)
		m.proposeEach(t, values[20:], c.syncTime/10)
		wantValues(t, c.finish(m), values)
		if m.Status().Lead == 1 {
			t.Error("the leader has not changed")
		}
	})
}

func TestFollowerSendsAProposalWhileItsProgramWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		leader, follower := c.members[1], c.members[2]
		s := stallDisks(func(rd raft.Ready) bool { return len(rd.Entries) > 0 }, follower)
		defer s.end()
		must(t, leader.Propose(t.Context(), []byte("stalls")))
		<-s.reached

		// Any tick would wake the follower's raft too, but it cannot follow each of several proposals.
		for _, value := range numbers(3) {
			must(t, follower.Propose(t.Context(), []byte(value)))
			time.Sleep(5 * time.Millisecond)
			if leader.count(value) != 1 {
				t.Fatalf("the leader has not applied the proposal %s", value)
			}
		}
	})
}
