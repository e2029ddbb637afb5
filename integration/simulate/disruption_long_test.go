//go:build long

package simulate

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/core/engine"
)

// maxLeaderChanges bounds the changes of leader that one member causes in five minutes, by cluster size.
var maxLeaderChanges = map[int]int{3: 10, 5: 20}

// A disruption is a run in which one member tries to cause an election at every interval.
type disruption struct {
	attack   string
	members  int
	interval time.Duration
	// obeysRequests lets requests for transfers reach raft, whereas etcd-dv drops them.
	obeysRequests bool
}

// A disruptedCluster is a cluster under a disruption.
type disruptedCluster struct {
	*cluster
	// followed holds the terms in which an honest member had a leader, even one that only pretended to lead.
	followed map[uint64]bool
}

func (d disruption) start(t *testing.T) *disruptedCluster {
	t.Helper()
	a, err := byzantine.Find(d.attack)
	if err != nil {
		t.Fatal(err)
	}

	cfg := Config{Seed: *firstSeed, Members: d.members, Options: engine.Defaults()}
	cfg.hooks.size = commandLen
	cfg.hooks.member = func(c *engine.Config) { c.DropTransferRequests = !d.obeysRequests }
	t.Cleanup(seedEntropy(stream(cfg.Seed, streamRaft)))

	c, err := prepareAttack(a, cfg)
	if err != nil {
		t.Fatal(err)
	}
	c.member(attackerID).node.attacker.Interval = d.interval
	c.beginAttack()
	return &disruptedCluster{cluster: c, followed: map[uint64]bool{}}
}

// observe runs the cluster for the given time, and returns the changes of leader since the attack began.
func (c *disruptedCluster) observe(duration time.Duration) int {
	for range duration / time.Millisecond {
		for _, m := range c.members {
			if s := m.node.rn.BasicStatus(); m.id != attackerID && s.Lead != 0 {
				c.followed[s.GetTerm()] = true
			}
		}
		c.net.Advance(time.Millisecond)
	}
	return len(c.followed) - 1
}

// named returns the members that any honest member suspects of causing elections.
func (c *disruptedCluster) named() []fabric.MemberID {
	var ids []fabric.MemberID
	for _, m := range c.members {
		if m.id == attackerID {
			continue
		}
		for _, p := range m.node.eng.Arbiter().State().Peers {
			if p.Disruptive != "" && !slices.Contains(ids, p.ID) {
				ids = append(ids, p.ID)
			}
		}
	}
	return ids
}

func (d disruption) check(t *testing.T) {
	c := d.start(t)

	changes := 0
	for minute := 1; minute <= 5; minute++ {
		acked := c.report.Acked
		changes = c.observe(time.Minute)

		if got := c.named(); !slices.Equal(got, []fabric.MemberID{attackerID}) {
			t.Errorf("minute %d: the members %v are named, want only %d", minute, got, attackerID)
		}
		if c.report.Acked == acked {
			t.Errorf("minute %d: no write was acknowledged", minute)
		}
	}

	t.Logf("%d changes of leader, %d acknowledged writes", changes, c.report.Acked)
	if limit := maxLeaderChanges[d.members]; changes > limit {
		t.Errorf("%d changes of leader, want at most %d", changes, limit)
	}
}

// Package election tests each of the other methods. It cannot test these requests, because the engine drops them.
func TestFiveMinutesOfTransferRequestsCauseFewChangesOfLeader(t *testing.T) {
	for _, name := range []string{"endless-transfers", "endless-mix"} {
		for _, members := range []int{3, 5} {
			for _, interval := range []time.Duration{200 * time.Millisecond, 2500 * time.Millisecond} {
				d := disruption{attack: name, members: members, interval: interval}
				t.Run(fmt.Sprintf("%s/%d/%v", name, members, interval), d.check)
			}
		}
	}
}

// This is the negative control for the previous test.
func TestObeyedTransferRequestsCauseManyChangesOfLeader(t *testing.T) {
	for members, limit := range maxLeaderChanges {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			d := disruption{
				attack:        "endless-transfers",
				members:       members,
				interval:      200 * time.Millisecond,
				obeysRequests: true,
			}
			changes := d.start(t).observe(10 * time.Second)

			t.Logf("%d changes of leader", changes)
			if changes <= limit {
				t.Errorf("%d changes of leader, want more than %d", changes, limit)
			}
		})
	}
}
