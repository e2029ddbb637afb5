package viewchange

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// The IDs of the members A to E in the scenarios.
const (
	idA fabric.MemberID = 1 + iota
	idB
	idC
	idD
	idE
)

// turnWorld is like settledWorld, but the members take turns. The test fails if it ends with a violated
// invariant.
func turnWorld(t *testing.T, n int) *world {
	w := newSettledWorld(n, budget{frames: 100, ballots: 100, crashes: 100}, true)
	t.Cleanup(func() {
		if w.err != nil {
			t.Error(w.err)
		}
	})
	return w
}

// sendAt makes member i send a frame when its clock reads now, and returns the frame's timestamp.
func (w *world) sendAt(t *testing.T, i int, now time.Duration) fabric.Timestamp {
	t.Helper()
	w.nodes[i].time = int64(now)
	if !w.send(i) {
		t.Fatalf("%c cannot send", 'A'+i)
	}
	return w.check.sent[len(w.check.sent)-1].stamp
}

// connect completes the writes of the given members and delivers all traffic among them, until none is
// left. Unlike settle, it proposes nothing and ends no suspicion.
func (w *world) connect(members ...int) {
	for range maxStepsPerTurn {
		busy := false
		for _, i := range members {
			busy = w.saved(i) || busy
			for _, j := range members {
				busy = w.arrive(i, j) || busy
				busy = w.publish(i, j) || busy
				busy = w.read(i, j) || busy
				busy = w.adoptView(i, j) || busy
			}
		}
		if !busy {
			return
		}
	}
	w.fail(errV2, "the traffic does not end: %v", w.describe())
}

// connectAll calls connect for all members.
func (w *world) connectAll() {
	var all []int
	for i := range w.nodes {
		all = append(all, i)
	}
	w.connect(all...)
}

// hasDelivered reports whether member i has delivered a frame with the timestamp s in its current view.
func (w *world) hasDelivered(i int, s fabric.Timestamp) bool {
	return slices.ContainsFunc(w.nodes[i].delivered, func(f testFrame) bool { return f.stamp == s })
}

// wantView checks that the view of member i consists of the given members.
func (w *world) wantView(t *testing.T, i int, want ...fabric.MemberID) {
	t.Helper()
	var got []fabric.MemberID
	for _, m := range w.nodes[i].core.view.Members {
		got = append(got, m.Member)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the view of %c has the members %v, want %v", 'A'+i, got, want)
	}
}

// wantOpensTurn checks that the frame with timestamp s, which the member from has just sent, waits at
// the member to until the rows of all members have arrived.
func (w *world) wantOpensTurn(t *testing.T, from, to int, s fabric.Timestamp) {
	t.Helper()
	w.connect(from, to)
	if w.hasDelivered(to, s) {
		t.Errorf("%c delivered %v before the third member had granted the turn", 'A'+to, s)
	}

	w.connectAll()
	for i := range w.nodes {
		if !w.hasDelivered(i, s) {
			t.Errorf("%c has not delivered %v, although all members have granted the turn", 'A'+i, s)
		}
	}
}

// wantContinuesTurn checks that the member to delivers the next frame of the member from on arrival.
func (w *world) wantContinuesTurn(t *testing.T, from, to int) {
	t.Helper()
	if !w.nodes[from].core.InTurn() {
		t.Errorf("InTurn() = false at %c", 'A'+from)
	}

	s := w.sendAt(t, from, time.Duration(w.nodes[from].time)+ms)
	w.arrive(from, to)
	if !w.hasDelivered(to, s) {
		t.Errorf("%c did not deliver %v on arrival", 'A'+to, s)
	}
}

func TestLaterFramesOfTurnAreDeliverableOnArrival(t *testing.T) {
	w := turnWorld(t, 3)
	if w.nodes[memberA].core.InTurn() {
		t.Error("InTurn() = true before the first frame")
	}
	w.wantOpensTurn(t, memberA, memberB, w.sendAt(t, memberA, time.Second))

	for range 3 {
		w.wantContinuesTurn(t, memberA, memberB)
	}
}

func TestWithoutTurnsEveryFrameWaitsForAllMembers(t *testing.T) {
	w := settledWorld(t, 3)
	for _, now := range []time.Duration{time.Second, time.Second, 2 * time.Second} {
		w.wantOpensTurn(t, memberA, memberB, w.sendAt(t, memberA, now))
		if w.nodes[memberA].core.InTurn() {
			t.Error("InTurn() = true without Settings.Turns")
		}
	}
}

func TestTurnOutlastsPromisesAndReservations(t *testing.T) {
	w := turnWorld(t, 3)
	w.sendAt(t, memberA, time.Second)
	w.connectAll()

	for range 10 {
		for i := range w.nodes {
			w.promise(i, ReservationLength/3, time.Second)
		}
		w.connectAll()
	}
	w.wantContinuesTurn(t, memberA, memberB)
}

func TestAnotherMemberTakesTurnBySending(t *testing.T) {
	for name, clock := range map[string]time.Duration{
		"its clock is behind": 0,
		"its clock is equal":  time.Second,
		"its clock is ahead":  2 * time.Second,
	} {
		t.Run(name, func(t *testing.T) {
			w := turnWorld(t, 3)
			old := w.sendAt(t, memberA, time.Second)
			w.connectAll()

			s := w.sendAt(t, memberB, clock)
			if !endOfTurn(old).Before(s) {
				t.Errorf("B used %v, which is not after the block of %v", s, old)
			}
			w.wantOpensTurn(t, memberB, memberC, s)
			if w.nodes[memberA].core.InTurn() {
				t.Error("InTurn() = true at A after B has sent")
			}
			w.wantContinuesTurn(t, memberB, memberC)
		})
	}
}

func TestFrameInFlightPrecedesTurnThatItsSenderHasNotSeen(t *testing.T) {
	w := turnWorld(t, 3)
	first := w.sendAt(t, memberA, time.Second)
	w.connectAll()

	taken := w.sendAt(t, memberB, 2*time.Second)
	late := w.sendAt(t, memberA, 3*time.Second)
	w.connect(memberB, memberC)
	w.connectAll()

	want := []fabric.Timestamp{first, late, taken}
	for i, n := range w.nodes {
		same := func(f testFrame, s fabric.Timestamp) bool { return f.stamp == s }
		if !slices.EqualFunc(n.delivered, want, same) {
			t.Errorf("%c delivered %v, want the timestamps %v", 'A'+i, n.delivered, want)
		}
	}
}

func TestSenderOpensNewTurnWhenItsBlockIsUsedUp(t *testing.T) {
	for _, tc := range []struct {
		name string
		now  time.Duration
		want fabric.Timestamp
	}{
		{name: "the clock does not advance", now: time.Second, want: fabric.Timestamp{Time: 1e9, Logical: 1 << 20}},
		{name: "the clock has advanced", now: 2 * time.Second, want: fabric.Timestamp{Time: 2e9}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := turnWorld(t, 3)
			w.sendAt(t, memberA, time.Second)
			w.connectAll()

			// Skip all but the last timestamp of the block.
			a := w.nodes[memberA].core
			a.clock.Logical = turnMask - 1
			a.streams[a.rank].lastTimestamp = a.clock
			w.wantContinuesTurn(t, memberA, memberB)
			if a.InTurn() {
				t.Error("InTurn() = true after the last timestamp of the block")
			}

			s := w.sendAt(t, memberA, tc.now)
			if s != tc.want {
				t.Errorf("the next timestamp is %v, want %v", s, tc.want)
			}
			w.wantOpensTurn(t, memberA, memberB, s)
			w.wantContinuesTurn(t, memberA, memberB)
		})
	}
}

// After all members have restarted, timestamps begin at the end of their reservations, and Time does
// not advance until the clocks get there. Logical has room for 4,096 turns. The next one moves Time
// beyond what is reserved.
func TestTurnsNeedFewDiskWritesWhileTimeDoesNotAdvance(t *testing.T) {
	w := turnWorld(t, 3)
	for i := range w.nodes {
		w.crash(i, true)
	}
	w.settle()
	floor := w.nodes[memberA].core.view.Floor
	if floor.Time < reservationNanos {
		t.Fatalf("test is ineffective: the floor %v is not ahead of the clocks", floor)
	}

	// The checker of the world cannot follow this many frames, so they go straight to the Cores.
	const turns = 2*4096 + 10
	var last fabric.Timestamp
	writes := 0
	for turn := range turns {
		sender := w.nodes[turn%len(w.nodes)].core
		seq, s, err := sender.AssignTimestamp(0)
		if err != nil {
			t.Fatalf("turn %d after %v: %v", turn, last, err)
		}

		for i, n := range w.nodes {
			if _, err := n.core.Frame(sender.self, sender.viewID, seq, s); err != nil {
				t.Fatal(err)
			}
			w.drive(i)
			if w.saved(i) {
				writes++
			}
		}

		w.connectAll()
		for i, n := range w.nodes {
			if n.core.Barrier().Before(s) {
				t.Fatalf("turn %d: %c cannot deliver %v", turn, 'A'+i, s)
			}
		}
		last = s
	}

	if want := floor.Time + 2; last.Time != want {
		t.Errorf("the last turn has the timestamp %v, want the time %d", last, want)
	}
	if most := 3 * len(w.nodes); writes > most {
		t.Errorf("%d turns took %d disk writes, want at most %d", turns, writes, most)
	}
}

func TestLaggardsAreTheMembersThatHoldUpFrame(t *testing.T) {
	const memberD, memberE = 3, 4
	type ids = []fabric.MemberID

	// Each schedule follows the first frame of a turn of A.
	for _, tc := range []struct {
		name     string
		schedule func(*world)
		want     ids
	}{
		{
			name:     "all can deliver it",
			schedule: (*world).connectAll,
		},
		{
			name:     "two members lack it",
			schedule: func(w *world) { w.connect(memberA, memberB, memberD) },
			want:     ids{idC, idE},
		},
		{
			name: "one member has it but cannot reserve its timestamp",
			schedule: func(w *world) {
				w.nodes[memberC].core.reservedUntil = 0
				w.arrive(memberA, memberC)
				for i := range w.nodes {
					w.publish(memberC, i)
				}
				for i := range w.nodes {
					w.read(memberC, i)
				}
				w.connect(memberA, memberB, memberD, memberE)
			},
			want: ids{idC},
		},
		{
			name: "two members lack each other's rows",
			schedule: func(w *world) {
				w.arrive(memberA, memberC)
				w.connect(memberA, memberB, memberD, memberE)
				w.connect(memberA, memberC, memberD, memberE)
			},
			want: ids{idC},
		},
		{
			name: "one member suspects another",
			schedule: func(w *world) {
				w.suspect(memberD, idB)
				w.connectAll()
			},
			want: ids{idD},
		},
		{
			name: "two members suspect the same one",
			schedule: func(w *world) {
				w.suspect(memberB, idD)
				w.suspect(memberC, idD)
				w.connectAll()
			},
			want: ids{idD},
		},
		{
			name: "one member suspects the sender",
			schedule: func(w *world) {
				w.suspect(memberB, idA)
				w.connectAll()
			},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := turnWorld(t, 5)
			s := w.sendAt(t, memberA, time.Second)
			tc.schedule(w)
			if got := w.nodes[memberA].core.Laggards(1, s); !slices.Equal(got, tc.want) {
				t.Errorf("Laggards() = %v, want %v", got, tc.want)
			}
		})
	}
}

// wantChange checks the result of WantsChange at member i.
func (w *world) wantChange(t *testing.T, i int, want bool, wantExcluded ...fabric.MemberID) {
	t.Helper()
	excluded, got := w.nodes[i].core.WantsChange()
	if got != want || !slices.Equal(excluded, wantExcluded) {
		t.Errorf("WantsChange() = %v, %v at %c, want %v, %v", excluded, got, 'A'+i, wantExcluded, want)
	}
}

func TestOnlyExpellingMemberWantsToExclude(t *testing.T) {
	w := turnWorld(t, 3)
	w.suspect(memberA, idC)
	w.connectAll()
	w.wantChange(t, memberA, false)

	w.expel(memberA, idC)
	w.connectAll()
	w.wantChange(t, memberA, true, idC)
	w.wantChange(t, memberB, false)

	w.proposeIfWanted(memberA)
	w.connectAll()
	w.wantView(t, memberC, idA, idB)
}

// startExpulsion makes A start a ballot that expels C. B promises it, but A does not learn that.
func startExpulsion(t *testing.T) *world {
	w := turnWorld(t, 3)
	w.expel(memberA, idC)
	w.proposeIfWanted(memberA)
	w.saveAndPublish(t, memberA, memberB)
	return w
}

func TestExpulsionSurvivesBallotOfAnotherMember(t *testing.T) {
	w := startExpulsion(t)
	w.wantChange(t, memberB, true, idC)

	w.proposeIfWanted(memberB)
	w.connect(memberA, memberB)
	w.wantView(t, memberB, idA, idB)
}

func TestExpulsionIsGivenUpIfNoMajorityWouldRemain(t *testing.T) {
	w := startExpulsion(t)
	w.suspect(memberB, idA)
	w.suspect(memberC, idA)
	w.connect(memberB, memberC)
	w.wantChange(t, memberB, true, idA)

	w.proposeIfWanted(memberB)
	w.connect(memberB, memberC)
	w.wantView(t, memberB, idB, idC)
}

// worldWithoutC returns a group of three whose view lacks C, and in which C could join.
func worldWithoutC(t *testing.T) *world {
	w := startExpulsion(t)
	w.connectAll()
	w.wantView(t, memberC, idA, idB)
	w.suspectGone(memberA)
	w.connectAll()
	return w
}

func TestMemberAtOddsWithOneInViewCannotJoin(t *testing.T) {
	for _, tc := range []struct {
		name    string
		accuser int
		accused fabric.MemberID
	}{
		{name: "a member suspects it", accuser: memberA, accused: idC},
		{name: "it suspects a member", accuser: memberC, accused: idA},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := worldWithoutC(t)
			w.suspect(tc.accuser, tc.accused)
			w.connectAll()
			for i := range w.nodes {
				w.wantChange(t, i, false)
			}

			// A view change for another reason does not let it in either.
			w.propose(memberB, 0)
			w.connectAll()
			w.wantView(t, memberB, idA, idB)

			w.suspect(tc.accuser)
			w.connectAll()
			w.proposeIfWanted(memberB)
			w.connectAll()
			w.wantView(t, memberB, idA, idB, idC)
		})
	}
}

// Rows of an earlier view do not count, so a member of the view may object without it being known.
func TestMemberCannotJoinBeforeAllInViewHavePublishedTheirSuspicions(t *testing.T) {
	w := startExpulsion(t)
	w.saveAndPublish(t, memberB, memberA)
	w.saveAndPublish(t, memberA, memberB, memberC)
	w.connect(memberB, memberC)
	w.wantView(t, memberC, idA, idB)
	if w.nodes[memberB].core.KnowsView(idA) {
		t.Fatal("test is ineffective: B has a row of A in the new view")
	}
	w.wantChange(t, memberB, false)
}

func TestMemberAtOddsJoinsIfNoViewCanFormWithoutIt(t *testing.T) {
	w := worldWithoutC(t)
	w.suspect(memberC, idA)
	w.connectAll()

	w.propose(memberA, 1<<memberB)
	w.connect(memberA, memberC)
	w.wantView(t, memberA, idA, idC)
}

func TestWithTurnsFramesAreForwardedOnlyForExcludedOrigin(t *testing.T) {
	// A frame of C has reached A, but not B, which does not hear C.
	start := func(w *world) (a, b *Core) {
		for i, hears := range [][]fabric.MemberID{{idB, idC}, {idA}, {idA}} {
			w.nodes[i].core.SetHears(hears)
			w.drive(i)
		}
		w.connectAll()
		w.sendAt(t, memberC, time.Second)
		w.connect(memberA, memberC)
		return w.nodes[memberA].core, w.nodes[memberB].core
	}
	repair := []Repair{{To: idB, Origin: memberC, First: 1, Last: 1}}
	check := func(when string, a, b *Core, want []Repair) {
		t.Helper()
		if got := a.Repairs(); !slices.Equal(got, want) {
			t.Errorf("%s: Repairs() = %v at A, want %v", when, got, want)
		}
		if got := b.AcceptsForwarded(idC); got != (want != nil) {
			t.Errorf("%s: AcceptsForwarded() = %v at B", when, got)
		}
	}

	a, b := start(settledWorld(t, 3))
	check("without turns", a, b, repair)

	w := turnWorld(t, 3)
	a, b = start(w)
	check("outside a view change", a, b, nil)

	w.propose(memberA, 0)
	w.connect(memberA, memberC)
	w.connect(memberA, memberB)
	if a.cut == nil {
		t.Fatal("test is ineffective: the ballot has no cut")
	}
	check("in a ballot that keeps C", a, b, nil)

	w.propose(memberA, 1<<memberC)
	w.connect(memberA, memberB)
	check("in a ballot that excludes C", a, b, repair)
	if b.AcceptsForwarded(idA) {
		t.Error("AcceptsForwarded() = true for a member that stays")
	}

	w.forward(memberA, memberB)
	w.connect(memberA, memberB)
	w.wantView(t, memberB, idA, idB)
	check("in the next view", a, b, nil)
}
