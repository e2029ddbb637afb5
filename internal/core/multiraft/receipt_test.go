package multiraft

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// countCopies makes the cluster count how often a host sends each of the given proposals. The frames
// for which lose returns true are lost.
func (c *cluster) countCopies(host fabric.MemberID, lose func(Frame) bool, proposals ...string) map[string]int {
	copies := map[string]int{}
	c.drop = func(from fabric.MemberID, f Frame) bool {
		if from != host {
			return false
		}
		for _, p := range proposals {
			copies[p] += bytes.Count(f.Body, []byte(p))
		}
		return lose(f)
	}
	return copies
}

func TestProposalIsSentOnceWhileLeaderIsSlowToCommit(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	c.hosts[leader].batchTime = 1500 * time.Millisecond
	copies := c.countCopies(follower, func(Frame) bool { return false }, "first", "second")

	c.propose(follower, 1, "first")
	c.run(10 * time.Millisecond)
	c.propose(follower, 1, "second")
	c.run(10 * time.Second)

	c.wantApplied(1, "first", "second")
	if copies["first"] != 1 || copies["second"] != 1 {
		t.Errorf("the proposals were sent %v times, want once each", copies)
	}
}

func TestOnlyLostProposalAndItsSuccessorsAreSentAgain(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	c.hosts[leader].batchTime = time.Second // The first proposal stays outstanding.

	losing := true
	lose := func(f Frame) bool { return losing && bytes.Contains(f.Body, []byte("lost")) }
	proposals := []string{"before", "lost", "after"}
	copies := c.countCopies(follower, lose, proposals...)
	for _, p := range proposals {
		c.propose(follower, 1, p)
		c.run(0)
	}
	losing = false
	c.run(10 * time.Second)

	c.wantApplied(1, proposals...)
	if copies["before"] != 1 || copies["lost"] != 2 || copies["after"] != 2 {
		t.Errorf("the proposals were sent %v times, want the first once and the others twice", copies)
	}
	if got := c.hosts[follower].Stats().Resends; got != 2 {
		t.Errorf("Resends is %d, want 2", got)
	}
}

// The network acknowledges such a proposal, so only the receipt shows that it is lost.
func TestProposalThatRaftDropsDuringTransferIsSentAgain(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	absent := 6 - leader - follower
	c.hosts[absent].down = true
	c.must(c.hosts[leader].TransferLeadership(c.now, 1, absent))

	c.propose(follower, 1, "a")
	c.run(500 * time.Millisecond)
	c.wantApplied(1)
	c.run(3 * time.Second)
	c.wantApplied(1, "a")
}

func TestProposalsKeepTheirOrderAcrossChangeOfLeader(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	successor := 6 - leader - follower
	for _, h := range c.hosts {
		h.batchTime = 10 * time.Millisecond
	}

	// The leader refuses the proposals that arrive during the transfer.
	c.must(c.hosts[leader].TransferLeadership(c.now, 1, successor))
	var want []string
	for i := range 30 {
		want = append(want, fmt.Sprint(i))
		c.propose(follower, 1, want[i])
		c.run(5 * time.Millisecond)
	}

	c.run(time.Second)
	c.wantApplied(1, want...)
	if c.hosts[follower].Stats().Retries == 0 {
		t.Error("no proposal was retried")
	}
}
