//go:build long

package multiraft

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
)

func TestLargestProposalThroughFollowerIsCommittedWithoutElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The entry occupies each link for much longer than a host may be silent.
		c := newCluster(t, 3, func(cfg *Config) {
			limitRate(cfg, func(_, _ fabric.MemberID) int64 { return 10_000_000 })
		})
		addEverywhere(c, 1)
		c[1].lead(0)
		awaitSleep(t, c)
		before := term(t, c[1])

		value := strings.Repeat("x", MaxProposal)
		c[2].proposeAll(1, value)
		c[3].awaitAll(1, value)
		if s := c[2].Stats(); s.Resends != 0 || term(t, c[1]) != before {
			t.Errorf("the proposal was sent again %d times, and the term went from %d to %d",
				s.Resends, before, term(t, c[1]))
		}
	})
}
