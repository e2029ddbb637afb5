//go:build !race

package ordered

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// newScenarioWithSpare returns a durable group of n voters. The member n+1 has not started.
func newScenarioWithSpare(t *testing.T, n int) scenario {
	w := newServiceSim(t, n+1, sim.Config{Seed: 1, Faults: sim.Faults{Delay: time.Millisecond}}, modeDurable)
	s := scenario{serviceSim: w, t: t}
	s.start(s.voters()[:n]...)
	s.grow(s.voters()[:n]...)
	s.write(1)
	return s
}

func (s scenario) add(at, member fabric.MemberID, want error) {
	s.t.Helper()
	s.change(at, member, true, want)
}

func (s scenario) remove(at, member fabric.MemberID, want error) {
	s.t.Helper()
	s.change(at, member, false, want)
}

func TestNeededVoterIsAddedWheneverThePowerFails(t *testing.T) {
	for delay := time.Duration(0); delay < 60*time.Millisecond; delay += time.Millisecond {
		s := newScenarioWithSpare(t, 1)
		s.start(2)
		s.operator.begin(s.host(1), 2, true)
		s.net.Advance(delay)

		s.restart(1, 2)
		s.add(1, 2, nil)
		s.write(2)
		s.end()
	}
}

func TestVoterIsAddedWhileAnotherIsDead(t *testing.T) {
	s := newScenarioWithSpare(t, 3)
	s.kill(3)
	s.add(1, 4, ErrRefused)
	s.write(1)

	s.start(4)
	s.add(2, 4, nil)
	s.remove(4, 3, nil)
	s.kill(1)
	s.write(4)
	s.end()
}

func TestRemovalThatCostsTheMajorityIsRefused(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	s.net.Pause(3) // The others do not suspect it yet.
	s.remove(1, 2, ErrRefused)

	s.kill(3)
	s.remove(1, 3, nil)
	s.remove(1, 1, nil)
	s.kill(1)
	s.remove(2, 2, ErrRefused)
	s.restart(2)
	s.write(2)
	s.end()
}

func TestRemovalWaitsUntilTheRemainingVoterHasTheState(t *testing.T) {
	s := newScenarioWithMode(t, 2, modeVolatile)
	s.write(1)
	s.restart(2)
	s.host(2).stuck = true

	c := s.operator.begin(s.host(1), 1, false)
	s.net.Advance(time.Second)
	if c.err != errAwaitsState {
		t.Fatalf("the removal has the result %v, want it to wait for the state", c.err)
	}

	s.host(2).stuck = false
	s.wait("the removal succeeds", func() bool { return c.err == nil })
}

func TestOneOfTwoSimultaneousChangesFails(t *testing.T) {
	s := newScenarioWithMode(t, 5, modeDurable)
	first := s.operator.begin(s.host(1), 5, false)
	second := s.operator.begin(s.host(2), 4, false)
	s.wait("both calls return", func() bool { return first.done && second.done })

	winner, loser := first, second
	if first.err != nil {
		winner, loser = second, first
	}
	if winner.err != nil || !errors.Is(loser.err, ErrConflict) || !s.operator.isVoter(loser.member) {
		t.Fatalf("the calls return %v and %v, and the voters are %v", first.err, second.err, s.operator.latest.Config)
	}
	s.remove(2, loser.member, nil)
}

func TestLatestNewcomerLearnsOfItsRemoval(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	for range 3 {
		s.remove(1, 3, nil)
		s.wait("the member stops", func() bool { return errors.Is(s.host(3).failure, ErrRemoved) })

		s.restart(3)
		s.add(1, 3, nil)
		s.write(3)
	}
}

func TestMemberLearnsOfItsRemovalWhenItReturnsAndCanBeAddedAgain(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	s.kill(3)
	s.remove(1, 3, nil)
	s.write(1)

	s.start(3)
	s.wait("the member stops", func() bool { return errors.Is(s.host(3).failure, ErrRemoved) })
	s.restart(3)
	s.add(2, 3, nil)
	s.write(3)
	s.end()
}

func TestMemberThatKeptRunningFindsVotersThatItNeverKnew(t *testing.T) {
	s := newScenarioWithSpare(t, 3)
	s.net.Pause(3)
	s.start(4)
	s.add(1, 4, nil)
	s.remove(2, 1, nil)
	s.kill(1, 2)
	s.net.Advance(time.Second)

	s.net.Resume(3)
	s.write(4)
	s.end()
}

func TestAdditionThatBlocksCommitsCanBeUndone(t *testing.T) {
	s := newScenarioWithSpare(t, 1)
	s.start(2)
	s.host(2).diskFree = time.Hour // The state cannot arrive.
	s.add(1, 2, nil)

	s.remove(1, 2, nil)
	s.kill(2)
	s.write(1)
	s.end()
}

func TestVoterThatHasFoundedAnotherGroupIsNotReportedAsAdded(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeStateless)
	s.kill(3)
	s.operator.found(3, 2*simGroupID)
	s.start(3)
	s.wait("member 1 has noticed", s.host(1).warned("is ignored"))
	s.add(1, 3, ErrRefused)
}

func TestSurvivorOfTwoCrashesDoesNotStop(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	s.kill(2, 3)
	s.net.Advance(20 * time.Second)
	s.start(2)
	s.write(1)
	s.end()
}

func (d *simDisk) clone() *simDisk {
	c := *d
	c.log.Records = slices.Clone(d.log.Records)
	c.files = maps.Clone(d.files)
	c.synced = maps.Clone(d.synced)
	return &c
}

// forgetHistory lets the checkers accept a history that contradicts what they have seen.
func (s scenario) forgetHistory() {
	s.serviceChecker = newServiceChecker(modeDurable)
	clear(s.operator.views)
}

// wantDiverged starts a member, and requires that it stops without changing its log.
func (s scenario) wantDiverged(id fabric.MemberID) {
	s.t.Helper()
	before := s.disks[id-1].clone()

	// The second start shows that the first has not destroyed the evidence.
	for range 2 {
		s.start(id)
		h := s.host(id)
		for end := s.net.Now() + time.Minute; h.failure == nil && s.net.Now() < end; {
			s.net.Advance(10 * time.Millisecond)
		}
		if !errors.Is(h.failure, ErrDiverged) {
			s.t.Fatalf("member %v has the failure %v, want ErrDiverged", id, h.failure)
		}
		s.kill(id)
	}

	if !reflect.DeepEqual(before.log, s.disks[id-1].log) {
		s.t.Errorf("member %v has changed its log", id)
	}
}

// Member 2 is restored from a backup while member 1, which has the only other copy of a message, is down.
func TestRollbackStopsTheMemberThatKnowsBetter(t *testing.T) {
	for _, views := range []int{0, 1, 4} {
		for _, messages := range []int{1, 150} { // The larger number leads to snapshots.
			for _, isLiveBackup := range []bool{false, true} {
				t.Run(fmt.Sprintf("views=%d,messages=%d,live=%t", views, messages, isLiveBackup), func(t *testing.T) {
					testRollback(t, views, messages, isLiveBackup)
				})
			}
		}
	}
}

func testRollback(t *testing.T, views, messages int, isLiveBackup bool) {
	s := newScenarioWithMode(t, 3, modeDurable)
	backup := s.disks[1].clone()
	s.kill(3)
	s.write(1)
	if isLiveBackup {
		backup = s.disks[1].clone() // It has the view of the message that will be lost.
	}
	s.write(1)
	s.net.Advance(2 * commitWriteDelay)

	s.kill(1, 2)
	s.disks[1] = backup
	s.forgetHistory()
	s.start(2, 3)
	for range views {
		s.write(2)
		s.restart(3)
	}
	for range messages {
		s.write(2)
	}

	s.wantDiverged(1)
	if err := errors.Join(s.host(2).failure, s.host(3).failure); err != nil {
		t.Errorf("the majority has stopped too: %v", err)
	}
}

func TestLastCopyOutlivesAnotherGroupAndIsRecovered(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	s.write(1)
	original := s.serviceChecker
	wipeOthers := func() {
		s.kill(2, 3)
		s.disks[1] = newSimDisk()
		s.disks[2] = newSimDisk()
	}

	s.kill(1)
	wipeOthers()
	s.forgetHistory()
	s.operator.found(2, 2*simGroupID)
	s.start(2, 3)
	s.grow(3)
	s.write(2)
	s.wantDiverged(1)

	wipeOthers()
	s.serviceChecker = original
	s.operator.found(1, 3*simGroupID)
	s.start(1, 2, 3)
	s.grow(2, 3)
	s.write(3)
	s.end()
}

func TestLineageIsBoundedAndRefusesWhatItCannotCompare(t *testing.T) {
	var l lineage
	for number := range uint64(maxLineage + 1) {
		l = l.plus(viewStart{number: number + 1, after: position{view: number}})
	}

	if err := l.checkIncludes(l[:1], position{view: 2}); err != nil || len(l) != maxLineage {
		t.Errorf("the lineage has %d views, and the check of the oldest yields %v", len(l), err)
	}
	if err := l.checkIncludes(lineage{{number: 1}}, position{view: 1}); !errors.Is(err, ErrDiverged) {
		t.Errorf("the check of a forgotten view yields %v, want ErrDiverged", err)
	}
}
