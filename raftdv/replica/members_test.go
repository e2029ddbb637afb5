package replica

import (
	"context"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv"
)

func TestLearnerServesRequestsAndBecomesVoter(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1)
		c.put(1, 20)
		must(c, c.members[1].Add(c.Context(), 2, urlOf(2)))
		must(c, c.members[1].Add(c.Context(), 2, urlOf(2)))
		c.put(1, 1) // The majority does not depend on the learner.

		c.start(2)
		c.put(2, 1)
		c.checkMembers(2, "[1] [2]")
		must(c, c.members[2].Promote(c.Context()))
		must(c, c.members[2].Promote(c.Context()))

		c.cutPower(1, 2)
		c.start(1, 2)
		c.checkMembers(1, "[1 2] []")
		c.check(1, 2)
	})
}

func TestMemberThatWasNotAddedCannotPromoteItself(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1, 2)
		err := c.members[2].Promote(c.within(3 * time.Second))
		wantError(c.T, err, context.DeadlineExceeded, false)
		wantRefusal(c.T, err, "has no log yet")
		c.checkMembers(1, "[1] []")
	})
}

// The member that has missed commands may not know that the emptied one ever had a log.
func TestVoterThatHasLostItsDirectoryElectsNobody(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(3)
		time.Sleep(time.Second)
		c.cutPower(3)
		c.start(1, 2)
		c.put(1, 3)
		c.cutPower(1, 2)

		c.loseDirectory(2)
		c.start(2, 3)
		c.awaitFailure(2, errNoLog)

		c.start(1)
		c.check(1, 3)
	})
}

func TestMajorityThatHasLostItsDirectoriesBeginsNoCluster(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		c.put(1, 3)
		c.cutPower(1, 2, 3)

		c.loseDirectory(2)
		c.loseDirectory(3)
		c.start(2, 3)
		wantError(c.T, c.members[2].Read(c.within(5*time.Second), nil), context.DeadlineExceeded, false)
	})
}

func TestCreateRefusesUsedDirectoryAndInvalidPeers(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		wantRefusal(c.T, Create(c.config(1)), "has been used")
		c.start(1)
		c.put(1, 1)
		c.cutPower(1)
		wantRefusal(c.T, Create(c.config(1)), "has been used")
		c.start(1)
		c.check(1)

		for text, peers := range map[string]map[fabric.MemberID]string{
			"not in Network.Peers": {1: urlOf(1)},
			"positive ID":          {0: urlOf(1), 2: urlOf(2)},
			"10.0.0.1":             {1: "10.0.0.1", 2: urlOf(2)},
		} {
			cfg := c.config(2)
			cfg.Network.Peers = peers
			wantRefusal(c.T, Create(cfg), text)
		}
	})
}

func TestInvalidChangesAreRejectedAlsoInReplay(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.template.SnapshotAfter = 0
		c.start(1)
		m, ctx := c.members[1], c.Context()
		must(c, m.Add(ctx, 2, urlOf(2)))
		wantRefusal(c.T, m.Add(ctx, 3, urlOf(1)), "member 1 has the URL")
		wantRefusal(c.T, m.Add(ctx, 3, urlOf(2)), "member 2 has the URL")
		must(c, m.Remove(ctx, 2))

		wantRefusal(c.T, m.Add(ctx, 0, urlOf(3)), "positive ID")
		wantRefusal(c.T, m.Add(ctx, 3, "10.0.0.3"), "10.0.0.3")
		wantRefusal(c.T, m.Add(ctx, 1, urlOf(1)), "voter already")
		wantRefusal(c.T, m.Add(ctx, 2, urlOf(2)), "was removed")
		wantRefusal(c.T, m.Remove(ctx, 2), "not a member")
		wantError(c.T, m.Remove(ctx, 1), raftdv.ErrLastVoter, false)

		c.cutPower(1)
		c.start(1)
		c.checkMembers(1, "[1] []")
	})
}

func TestSurvivorOfTwoLeadsAfterOtherHasRemovedItself(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			inCluster(t, 2, func(c *cluster) {
				c.start(1, 2)
				leaving, survivor := c.roles()
				if role == "follower" {
					leaving, survivor = survivor, leaving
				}
				c.network.SetDelay(5 * time.Millisecond)

				must(c, c.members[leaving].Remove(c.Context(), leaving))
				c.network.Isolate(urlOf(leaving))
				c.cutPower(survivor)
				c.awaitFailure(leaving, raftdv.ErrRemoved)

				c.start(survivor)
				c.put(survivor, 1)
			})
		})
	}
}
