package ordered

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// replaceDeadMember replaces member 3 by a newcomer that lists only one voter. It opens the newcomer at the given step.
func (s *site) replaceDeadMember(caller, listed, newcomer fabric.MemberID, opened string) {
	s.t.Helper()
	s.wipe(3)
	s.moves[3]++

	if opened == "first" {
		s.start(newcomer, listed)
	}
	mustSucceed(s.t, s.remove(caller, 3))
	if opened == "between" {
		s.start(newcomer, listed)
	}

	added := make(chan error, 1)
	g, url, ctx := s.members[caller], s.url(newcomer), deadlineContext(s.t)
	go func() { added <- g.AddVoter(ctx, newcomer, url) }()
	if opened == "last" {
		time.Sleep(4 * time.Second) // AddVoter has almost given up.
		s.start(newcomer, listed)
	}
	mustSucceed(s.t, <-added)
}

func TestGroupReplacesADeadMemberAtAnyVoter(t *testing.T) {
	for _, tc := range []struct{ caller, listed, newcomer fabric.MemberID }{
		{caller: 1, listed: 1, newcomer: 4},
		{caller: 1, listed: 2, newcomer: 4},
		{caller: 2, listed: 1, newcomer: 4},
		{caller: 2, listed: 2, newcomer: 4},
		{caller: 1, listed: 2, newcomer: 3},
		{caller: 2, listed: 1, newcomer: 3},
	} {
		for _, opened := range []string{"first", "between", "last"} {
			t.Run(fmt.Sprintf("%v adds %v via %v opened %s", tc.caller, tc.newcomer, tc.listed, opened), func(t *testing.T) {
				atBothSites(t, func(t *testing.T, s *site) {
					s.found(1, 2, 3)
					s.replaceDeadMember(tc.caller, tc.listed, tc.newcomer, opened)
					s.checkVoters(1, 2, tc.newcomer)
					s.checkWorking(1, 2, tc.newcomer)

					s.stop(tc.listed)
					s.checkWorking(3-tc.listed, tc.newcomer)
				})
			})
		}
	}
}

func TestGroupAddsAListedNewcomerThatDoesNotListTheCaller(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.tune = func(cfg *Config) { cfg.Network.Peers[3] = s.url(3) }
		s.found(1, 2)
		s.start(3, 1)
		mustSucceed(t, s.members[2].AddVoter(deadlineContext(t), 3, ""))
		s.checkWorking(1, 2, 3)
	})
}

func TestGroupAddsARemovedMemberAtAVoterThatItHasNeverKnown(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		mustSucceed(t, s.remove(1, 3))
		s.checkStops(3, ErrRemoved)
		s.join(1, 4)
		for _, id := range []fabric.MemberID{1, 2} {
			mustSucceed(t, s.members[id].RemovePeer(3))
		}

		s.start(3)
		mustSucceed(t, s.add(4, 3))
		s.checkWorking(1, 2, 3, 4)
	})
}

func TestGroupSaysWhyItCannotReachANewcomer(t *testing.T) {
	mustMention := func(t *testing.T, err, want error, text string) {
		t.Helper()
		mustFailWith(t, err, want)
		if !strings.Contains(err.Error(), text) {
			t.Errorf("the error %q does not mention %q", err, text)
		}
	}

	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.stop(3)
		mustMention(t, s.add(1, 4), ErrNotRunning, "connection refused")

		s.start(4, 3)
		mustMention(t, s.add(1, 4), ErrNotRunning, "list this member in its Network.Peers")

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		mustMention(t, s.members[2].AddVoter(ctx, 4, s.url(4)), context.DeadlineExceeded, "has not added this member")

		s.tune = func(cfg *Config) { cfg.Network.ClusterID = 7 }
		s.start(5, 1)
		mustMention(t, s.add(1, 5), ErrNotRunning, "cluster ID")
		s.checkWorking(1, 2)

		mustSucceed(t, s.members[4].AddPeer(2, s.url(2)))
		mustSucceed(t, s.add(1, 4))
		s.checkWorking(1, 2, 4)
	})
}
