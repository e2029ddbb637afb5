package multiraft

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// newUnbalancedCluster returns hosts that balance leaders, and one group that should be led by best but is
// led by leader. The host best is down.
func newUnbalancedCluster(t *testing.T) (c *cluster, best, leader, other fabric.MemberID) {
	c = newCluster(t, 1)
	for _, h := range c.hosts {
		h.cfg.BalanceLeaders = true
	}
	c.run(5 * time.Second)

	best, _ = c.roles(1)
	c.hosts[best].down = true
	c.run(time.Second)

	leader, other = best%3+1, (best+1)%3+1
	if c.hosts[leader].Stats().Leaders == 0 {
		leader, other = other, leader
	}
	return c, best, leader, other
}

func (c *cluster) wantHandovers(id fabric.MemberID, want uint64) {
	c.t.Helper()
	if got := c.hosts[id].Stats().Handovers; got != want {
		c.t.Fatalf("host %v has begun %d handovers, want %d", id, got, want)
	}
}

func TestNoHandoverToHostThatLacksALink(t *testing.T) {
	c, best, leader, other := newUnbalancedCluster(t)
	c.hosts[best].down = false
	c.drop = func(from fabric.MemberID, f Frame) bool { return from == best && f.To == other }
	c.run(10 * time.Second)
	c.wantHandovers(leader, 0)

	c.drop = nil
	c.run(time.Second)
	c.wantHandovers(leader, 1)
}

func TestNoHandoverToReplicaThatDoesNotRun(t *testing.T) {
	c, best, leader, _ := newUnbalancedCluster(t)
	c.hosts[best].down = false
	c.run(time.Second) // The replica catches up while its host is on probation.
	c.must(c.hosts[best].RemoveGroup(c.now, 1))
	c.run(10 * time.Second)
	c.wantHandovers(leader, 0)
}

func TestHostThatKeepsFailingStopsReceivingLeadership(t *testing.T) {
	c, best, leader, _ := newUnbalancedCluster(t)
	for range 10 {
		c.hosts[best].down = false
		c.run(6 * time.Second)
		c.hosts[best].down = true
		c.run(2 * time.Second)
	}

	// The probations last 4s and then 8s, which the host does not survive.
	c.wantHandovers(leader, 1)
}

func TestProposalsResumeAtOnceWhenSuccessorFails(t *testing.T) {
	c, best, leader, other := newUnbalancedCluster(t)
	c.hosts[best].down = false
	c.drop = func(_ fabric.MemberID, f Frame) bool {
		c.hosts[best].down = c.hosts[leader].Stats().Handovers > 0
		return c.hosts[best].down && f.To == best
	}
	for end := c.now + 10*time.Second; !c.hosts[best].down && c.now < end; {
		c.run(5 * time.Millisecond)
	}
	c.wantHandovers(leader, 1)

	c.propose(leader, 1, "a")
	c.run(600 * time.Millisecond) // Raft gives up a transfer only after a second.
	c.wantApplied(1, "a")
	c.propose(other, 1, "b")
	c.run(0)
	c.wantApplied(1, "a", "b")
}
