package replica

import (
	"context"
	"testing"
	"time"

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
		wantError(c.T, c.members[2].Promote(c.within(3*time.Second)), context.DeadlineExceeded, false)
		c.checkMembers(1, "[1] []")
	})
}

func TestInvalidChangesAreRejectedAlsoInReplay(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.template.SnapshotAfter = 0
		c.start(1)
		m, ctx := c.members[1], c.Context()
		must(c, m.Add(ctx, 2, urlOf(2)))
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
