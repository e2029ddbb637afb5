package ordered

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const visitPeriod = visitLength + visitPause

// restart restarts members one at a time, without any peers in their settings. voters must form a view after each.
func (s *site) restart(voters []fabric.MemberID, ids ...fabric.MemberID) {
	s.t.Helper()
	for _, id := range ids {
		s.stop(id)
		s.start(id)
		s.checkWorking(voters...)
	}
}

// countDials counts the dials of the members that start from now on to the present URL of a member.
func (s *site) countDials(id fabric.MemberID) *atomic.Int64 {
	var count atomic.Int64
	target := s.address(id)
	s.tune = func(cfg *Config) {
		dial := cfg.Network.Dial
		cfg.Network.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == target {
				count.Add(1)
			}
			return dial(ctx, addr)
		}
	}
	return &count
}

func TestGroupTellsARemovedMemberAfterTheVotersHaveRestarted(t *testing.T) {
	voters := []fabric.MemberID{1, 2, 4}
	returns := map[string]func(s *site){
		"before the restarts": func(s *site) {
			s.stop(1, 2)
			s.start(3)
			s.start(2)
			s.start(1)
		},
		"during a visit": func(s *site) {
			s.restart(voters, voters...)
			s.start(3)
		},
		"between visits": func(s *site) {
			s.restart(voters, voters...)
			s.restart(voters, voters...)
			time.Sleep(visitLength)
			s.start(3)
		},
	}

	for name, comeBack := range returns {
		for _, caller := range []fabric.MemberID{1, 2} {
			t.Run(fmt.Sprintf("removed by %v returns %s", caller, name), func(t *testing.T) {
				atBothSites(t, func(t *testing.T, s *site) {
					s.found(1, 2, 3)
					s.stop(3)
					mustSucceed(t, s.remove(caller, 3))
					s.join(caller, 4)
					s.checkWorking(voters...)

					comeBack(s)
					s.checkStops(3, ErrRemoved)
					s.checkWorking(voters...)
				})
			})
		}
	}
}

func TestGroupTellsARemovedMemberThroughAVoterThatMissedTheRemoval(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3, 4, 5)
		s.stop(2, 3)
		mustSucceed(t, s.remove(1, 3))
		s.start(2)
		s.checkWorking(1, 2, 4, 5)

		s.stop(1, 2, 4, 5)
		s.start(2)
		s.start(3)
		s.checkWaits(3) // One voter cannot tell whether the others still need it.

		s.start(4)
		s.start(5)
		s.checkStops(3, ErrRemoved)
	})
}

// The stale voter still takes member 3 for a former one, and has a view without it.
func TestGroupKeepsAVoterThatAStalePeerTakesForRemoved(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3, 4)
		s.wipe(3)
		mustSucceed(t, s.remove(1, 3))
		s.checkWorking(1, 2, 4)
		s.stop(4)
		s.join(1, 3)
		s.checkWorking(1, 2, 3)

		s.stop(1, 2)
		s.start(4)
		time.Sleep(2 * visitPeriod)

		s.start(1)
		s.start(2)
		s.checkWorking(1, 2, 3, 4)
	})
}

func TestGroupVisitDoesNotDisturbAnotherGroupAtTheURL(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.wipe(3)
		mustSucceed(t, s.remove(1, 3))
		s.restart([]fabric.MemberID{1, 2}, 1, 2)

		mustSucceed(t, Found(s.config(3)))
		s.start(3, 1, 2)
		time.Sleep(2 * visitPeriod)
		mustSucceed(t, s.members[3].WaitReady(deadlineContext(t)))
		s.checkWorking(1, 2)
	})
}

func TestGroupKeepsAMemberThatIsAddedDuringAVisit(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.wipe(3)
		mustSucceed(t, s.remove(1, 3))
		s.restart([]fabric.MemberID{1, 2}, 1, 2)
		if _, listed := s.members[2].Peers()[3]; listed {
			t.Error("Peers lists the visited member")
		}

		s.join(1, 3)
		time.Sleep(visitPeriod)
		for _, id := range []fabric.MemberID{1, 2} {
			if peer := s.members[id].Peers()[3]; !peer.Direct {
				t.Errorf("member %v has no direct link to the new voter: %+v", id, peer)
			}
		}
	})
}

func TestGroupDoesNotAddAProcessThatIsAboutToStop(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		mustSucceed(t, s.remove(1, 3))
		time.Sleep(time.Millisecond) // Member 3 hears of it.

		// The operator moves the member, but has not started its new process.
		s.moves[3]++
		mustFailWith(t, s.add(1, 3), ErrNotRunning)
		s.checkStops(3, ErrRemoved)
	})
}

func TestGroupStopsVisitingAFormerVoter(t *testing.T) {
	reasons := map[string]func(s *site){
		"that was running": func(s *site) {
			mustSucceed(s.t, s.remove(1, 3))
			s.checkStops(3, ErrRemoved)
		},
		"that has returned": func(s *site) {
			s.stop(3)
			mustSucceed(s.t, s.remove(1, 3))
			s.start(3)
			s.checkStops(3, ErrRemoved)
		},
		"after RemovePeer": func(s *site) {
			s.stop(3)
			mustSucceed(s.t, s.remove(1, 3))
			mustSucceed(s.t, s.members[1].RemovePeer(3))
		},
	}

	for name, remove := range reasons {
		t.Run(name, func(t *testing.T) {
			atSite(t, func(t *testing.T, s *site) {
				s.found(1, 2, 3)
				remove(s)
				time.Sleep(viewchange.ReservationLength) // The votes are written again meanwhile.

				dials := s.countDials(3)
				s.restart([]fabric.MemberID{1, 2}, 1)
				time.Sleep(visitPeriod)
				if n := dials.Load(); n != 0 {
					t.Errorf("member 1 has dialed the former voter %d times", n)
				}
			})
		})
	}
}

func TestGroupStoresTheLatestFormerVoters(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2)
		var want []fabric.MemberID
		for id := fabric.MemberID(3); id <= 3+maxFormerVoters; id++ {
			s.join(1, id)
			s.checkWorking(1, 2, id)
			s.stop(id)
			mustSucceed(t, s.remove(1, id))
			want = append(want, id)
		}
		s.stop(1)

		votes, err := os.ReadFile(filepath.Join(s.dir(1), viewFile))
		mustSucceed(t, err)
		_, addresses, err := parseVotes(votes)
		mustSucceed(t, err)

		var got []fabric.MemberID
		for _, a := range addresses[2:] {
			got = append(got, a.member)
		}
		if !slices.Equal(got, want[1:]) {
			t.Errorf("the stored former voters are %v, want %v", got, want[1:])
		}
	})
}
