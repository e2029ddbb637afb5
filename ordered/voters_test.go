package ordered

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestGroupOfOneAddsAVoter(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1)
		s.write(1, messagesPerSnapshot)

		s.join(1, 2)
		s.checkVoters(1, 2)
		s.checkWorking(1, 2)
	})
}

func TestGroupAddsAVoterWhoseVoteItNeeds(t *testing.T) {
	for name, peers := range map[string][]fabric.MemberID{"knows the caller": {1}, "knows all": {1, 2, 3}} {
		t.Run(name, func(t *testing.T) {
			atBothSites(t, func(t *testing.T, s *site) {
				s.found(1, 2, 3, 5)
				mustSucceed(t, s.remove(1, 5))
				s.stop(3, 5)

				s.start(4, peers...)
				mustSucceed(t, s.add(1, 4))
				s.checkVoters(1, 2, 3, 4)
				s.checkWorking(1, 2, 4)
			})
		})
	}
}

func TestGroupRefusesAnAbsentVoterAndKeepsWorking(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.stop(3)
		mustFailWith(t, s.add(1, 4), ErrNotRunning)
		s.checkWorking(1, 2)

		s.stop(2)
		s.start(2)
		s.checkWorking(1, 2)
		s.checkVoters(1, 2, 3)
	})
}

func TestGroupRefusesInvalidChangesAndIgnoresRepeatedOnes(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(5)
		s.found(1, 2, 3)
		s.stop(3, 5)
		s.start(5, 1)
		s.durable = false
		s.start(4, 1)

		ctx := deadlineContext(t)
		mustFailWith(t, s.remove(1, 2), ErrNotRunning) // The rest has no majority.
		mustFailWith(t, s.remove(5, 5), ErrRefused)    // It is the last voter.
		mustFailWith(t, s.add(1, 0), ErrRefused)
		mustFailWith(t, s.add(1, 4), ErrRefused) // It is volatile.
		mustFailWith(t, s.add(1, 5), ErrRefused) // It has its own group.
		mustFailWith(t, s.members[1].AddVoter(ctx, 6, "no URL"), ErrRefused)
		mustFailWith(t, s.members[1].AddVoter(ctx, 2, s.url(6)), ErrOtherURL)

		mustSucceed(t, s.add(1, 1))
		mustSucceed(t, s.add(1, 2))
		mustSucceed(t, s.remove(1, 6))
		s.checkVoters(1, 2, 3)
		s.checkWorking(1, 2)
	})
}

// excludeTwice cuts member 3 off twice in quick succession, so that the others delay its next return. It ends the
// second cut, and returns when they hear the member again.
func (s *site) excludeTwice() {
	s.t.Helper()
	flap := func() {
		for _, id := range []fabric.MemberID{1, 2} {
			mustSucceed(s.t, s.members[3].RemovePeer(id))
		}
		s.checkWorking(1, 2)
		for _, id := range []fabric.MemberID{1, 2} {
			mustSucceed(s.t, s.members[3].AddPeer(id, s.url(id)))
		}
	}

	time.Sleep(longEnough) // Member 3 learns all URLs, which would undo RemovePeer.
	flap()
	s.checkWorking(1, 2, 3)
	flap()
	time.Sleep(time.Second)
	s.checkWorking(1, 2)
}

func TestGroupWaitsForARunningVoterThatARemovalNeeds(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.excludeTwice()

		mustSucceed(t, s.remove(1, 2))
		s.checkWorking(1, 3)
	})
}

func TestGroupReportsTheOutcomeOfConflictingChanges(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3, 4, 5)

		var fourth, fifth error
		var calls sync.WaitGroup
		calls.Go(func() { fourth = s.remove(1, 4) })
		calls.Go(func() { fifth = s.remove(2, 5) })
		calls.Wait()
		if fourth != nil && fifth != nil {
			t.Fatalf("both calls failed: %v", errors.Join(fourth, fifth))
		}

		// Both calls succeed if one happens to follow the other.
		voters := []fabric.MemberID{1, 2, 3}
		for id, err := range map[fabric.MemberID]error{4: fourth, 5: fifth} {
			if err != nil {
				mustFailWith(t, err, ErrConflict)
				voters = append(voters, id)
			}
		}
		time.Sleep(longEnough)
		s.checkVoters(voters...)

		mustSucceed(t, s.remove(1, 4))
		mustSucceed(t, s.remove(2, 5))
		s.checkWorking(1, 2, 3)
	})
}

func TestGroupForgetsACanceledChange(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		mustFailWith(t, s.members[1].AddVoter(ctx, 3, s.url(3)), context.Canceled)
		mustFailWith(t, s.members[1].RemoveVoter(ctx, 2), context.Canceled)

		s.start(3, 1)
		s.checkWaits(3)
		s.checkVoters(1, 2)

		mustSucceed(t, s.add(1, 3))
		s.checkWorking(1, 2, 3)
	})
}

func TestGroupCloseEndsAChange(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1)
		time.AfterFunc(time.Second, s.members[1].stop)
		mustFailWith(t, s.add(1, 2), ErrClosed)
		mustFailWith(t, s.add(1, 2), ErrClosed)
		mustFailWith(t, s.remove(1, 2), ErrClosed)
	})
}

func TestGroupTellsARemovedMember(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		mustSucceed(t, s.remove(1, 3))
		s.checkStops(3, ErrRemoved)

		mustSucceed(t, s.remove(1, 1))
		s.checkStops(1, ErrRemoved)
		s.checkWorking(2)
		s.checkVoters(2)
	})
}

func TestGroupTellsAMemberThatWasRemovedWhileDownAndAddsItAgain(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.stop(3)
		mustSucceed(t, s.remove(1, 3))
		s.write(1, messagesPerSnapshot)
		s.start(3)
		s.checkStops(3, ErrRemoved)

		s.start(3)
		s.checkWaits(3)
		mustSucceed(t, s.add(2, 3))
		s.checkWorking(1, 2, 3)
	})
}

func TestGroupReplacesEveryMachine(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		for dead := fabric.MemberID(1); dead <= 3; dead++ {
			s.write(dead, messagesPerSnapshot)
			s.checkWorking(dead, dead+1, dead+2)
			s.wipe(dead)

			mustSucceed(t, s.remove(dead+1, dead))
			s.join(dead+2, dead+3)
			s.checkWorking(dead+1, dead+2, dead+3)
		}

		s.wipe(4)
		s.start(4, 6)
		s.checkWorking(4, 5, 6)
		s.checkVoters(4, 5, 6)
	})
}

func TestGroupReadmitsAMemberThatMissedReplacements(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.stop(3)
		s.join(1, 4, 5)
		mustSucceed(t, s.remove(4, 1))
		mustSucceed(t, s.remove(5, 2))
		s.stop(1, 2)
		s.write(4, messagesPerSnapshot)

		s.start(3, 4)
		s.checkWorking(3, 4, 5)
		s.checkVoters(3, 4, 5)
	})
}

func TestGroupKeepsURLsAcrossARestart(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3, 4, 5)
		s.stop(1, 2, 3, 4, 5)

		// The only voter that they list stays down.
		s.start(3, 1)
		s.start(4, 1)
		s.start(5, 1)
		s.checkWorking(3, 4, 5)

		s.start(1)
		s.checkWorking(1, 3, 4, 5)
	})
}

func TestGroupPrefersConfiguredURLsToStoredOnes(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2)
		s.stop(1, 2)
		s.moves[1]++
		s.moves[2]++

		s.start(1, 2)
		s.start(2, 1)
		s.checkWorking(1, 2)

		// The group still passes on the old URLs.
		s.start(3, 1, 2)
		mustSucceed(t, s.add(1, 3))
		s.checkWorking(1, 2, 3)
		s.stop(1)
		s.checkWorking(2, 3)
	})
}

func TestGroupReusesAnIDAtANewURL(t *testing.T) {
	// Member 1 is in the settings of the others, and member 3 is not.
	for _, id := range []fabric.MemberID{1, 3} {
		atSite(t, func(t *testing.T, s *site) {
			s.found(1, 2, 3)
			s.wipe(id)
			mustSucceed(t, s.remove(2, id))
			s.moves[id]++
			s.join(2, id)
			s.checkWorking(1, 2, 3)

			s.stop(2)
			s.checkWorking(1, 3)

			s.stop(1, 3)
			s.start(1)
			s.start(3)
			s.checkWorking(1, 3)
		})
	}
}

func TestGroupTellsTheNewURLOfAnIDToAMemberThatWasCutOff(t *testing.T) {
	for _, order := range [][]fabric.MemberID{{1, 2}, {2, 1}} {
		atSite(t, func(t *testing.T, s *site) {
			absent := order[0]
			reused := order[1]
			s.found(3, 4, 5)
			s.join(3, absent)
			s.join(absent, reused)
			s.checkWorking(1, 2, 3, 4, 5)

			s.wipe(reused)
			for _, id := range []fabric.MemberID{3, 4, 5} {
				mustSucceed(t, s.members[absent].RemovePeer(id))
			}
			mustSucceed(t, s.remove(3, reused))
			s.moves[reused]++
			s.join(3, reused)

			for _, id := range []fabric.MemberID{3, 4, 5} {
				mustSucceed(t, s.members[absent].AddPeer(id, s.url(id)))
			}
			s.checkWorking(1, 2, 3, 4, 5)

			// A member that depends on a relay would be excluded when the relay stops.
			poll.Until(t, "all members are linked directly", func() bool {
				for _, m := range s.members {
					for _, peer := range m.Peers() {
						if peer.Route != mesh.FabricStream {
							return false
						}
					}
				}
				return true
			})

			// Without the others, no member can relay between the two.
			for _, id := range []fabric.MemberID{3, 4, 5} {
				mustSucceed(t, s.remove(absent, id))
				s.stop(id)
			}
			s.checkWorking(1, 2)
		})
	}
}

func TestGroupKeepsAMovedVoterWhenTheOthersRestartWithItsOldURL(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		oldURL := s.url(3)
		s.wipe(3)
		s.moves[3]++
		s.start(3, 1, 2)

		mustFailWith(t, s.add(1, 3), ErrOtherURL)
		mustSucceed(t, s.remove(1, 3))
		mustSucceed(t, s.add(1, 3))
		s.checkWorking(1, 2, 3)

		s.tune = func(cfg *Config) { cfg.Network.Peers[3] = oldURL }
		for _, id := range []fabric.MemberID{1, 2} {
			s.stop(id)
			s.start(id)
			s.checkWorking(1, 2, 3)
		}

		// The addition can still be repeated.
		mustSucceed(t, s.add(1, 3))
	})
}

// addBadNewcomer founds a group of member 1, and adds member 2, whose Restore fails.
func (s *site) addBadNewcomer() {
	s.t.Helper()
	s.found(1)
	s.write(1, messagesPerSnapshot)

	errFormat := errors.New("unknown format")
	s.tune = func(cfg *Config) { cfg.Restore = func(io.Reader) error { return errFormat } }
	s.start(2, 1)

	// AddVoter keeps waiting if the newcomer stops before it has confirmed the change.
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
	defer cancel()
	if err := s.members[1].AddVoter(ctx, 2, s.url(2)); err != nil {
		mustFailWith(s.t, err, context.DeadlineExceeded)
	}
	s.checkStops(2, errFormat)
	s.checkVoters(1, 2)
}

func TestGroupOfOneContinuesWhenABadNewcomerIsCorrected(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.addBadNewcomer()
		time.Sleep(isolationBound)
		checkIsolated(t, s.members[1], true)

		s.tune = nil
		s.start(2)
		s.checkWorking(1, 2)
	})
}

func TestGroupOfOneRemovesABadNewcomerThatOnlyVotes(t *testing.T) {
	atBothSites(t, func(t *testing.T, s *site) {
		s.addBadNewcomer()

		// Nothing calls Receive, so Restore is not called either.
		newcomer, err := s.open(&counter{}, 2)
		mustSucceed(t, err)
		defer newcomer.Close()

		mustSucceed(t, s.remove(1, 2))
		newcomer.Close()
		s.checkVoters(1)
		s.checkWorking(1)
	})
}
