package raftdv

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/dev/poll"
)

// restartWithPriority restarts a member, which then has the given priority.
func (c *testCluster) restartWithPriority(id uint64, priority int) {
	c.members[id].stop()
	c.cfg.LeaderPriority = priority
	c.run(c.members[id], RestartNode)
	c.cfg.LeaderPriority = 0
}

func (c *testCluster) leadsEverywhere(id uint64) bool {
	return !slices.ContainsFunc(c.running(), func(m *testMember) bool { return m.Status().Lead != id })
}

func TestPreferredNodeTakesOverWithoutLosingOrReorderingProposals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Config{PlaceLeader: true})
		c.syncTime = 3 * time.Millisecond
		c.start(3)

		// The test's own request has chosen member 1, but nobody has chosen its successor.
		c.restartWithPriority(1, -1)
		c.restartWithPriority(3, 0)
		poll.Until(t, "member 2 leads", func() bool { return c.leadsEverywhere(2) })
		c.restartWithPriority(3, 1)

		var want []string
		for deadline := time.Now().Add(placement.MaxProbation); !c.leadsEverywhere(3); time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("member 3 has not taken over")
			}
			want = append(want, fmt.Sprint(len(want)))
			must(t, c.members[1].Propose(t.Context(), []byte(want[len(want)-1])))
		}
		c.write(1, "last")

		got := c.members[1].values
		if got = got[slices.Index(got, "0") : len(got)-1]; !slices.Equal(got, want) {
			t.Errorf("%d of %d proposals were applied, or not in order", len(got), len(want))
		}

		// A follower forwards the program's choice.
		c.members[2].TransferLeadership(t.Context(), 3, 1)
		time.Sleep(time.Minute)
		if !c.leadsEverywhere(1) {
			t.Error("the member that the program has chosen does not lead")
		}
	})
}

func TestLeaderPriorityRequiresPlaceLeaderAndItsRange(t *testing.T) {
	for want, cfg := range map[string]Config{
		"no effect without PlaceLeader":                       {LeaderPriority: 1},
		"LeaderPriority=101 is out of range: use -100 to 100": {LeaderPriority: 101, PlaceLeader: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, cfg)
			m := c.newMember(1)
			_, err := StartNode(raftConfig(1, m.storage), []raft.Peer{{ID: 1}}, c.config(m))
			wantError(t, err, want)
		})
	}
}
