package viewchange

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Node indexes of the members A, B and C in the scenarios.
const (
	memberA = iota
	memberB
	memberC
)

// settledWorld returns a simulated group in which all members are in view 1 and no traffic is in
// flight.
func settledWorld(t *testing.T, n int) *world {
	t.Helper()
	w := newWorld(n, budget{})
	w.settle()
	if w.err != nil {
		t.Fatal(w.err)
	}
	w.budget = budget{frames: 100, ballots: 100, crashes: 100, configs: 100}
	return w
}

// saveAndPublish completes the pending writes of the member from and delivers its newest row
// to the members in to.
func (w *world) saveAndPublish(t *testing.T, from int, to ...int) {
	t.Helper()
	for w.saved(from) {
	}
	for _, i := range to {
		if !w.publish(from, i) || !w.read(from, i) {
			t.Fatalf("%c has no new row for %c", 'A'+from, 'A'+i)
		}
	}
}

// readRows delivers the newest row of the members in from to the member to.
func (w *world) readRows(to int, from ...int) {
	for _, i := range from {
		w.showRow(i, to)
	}
}

// restartWithoutA runs a schedule in which A advances its barrier to the lower bounds that B and C
// have promised for their future timestamps, and is then partitioned away. B and C restart and
// decide a view without A. saves determines whether the members' timestamp reservations reach the
// disk in time.
func restartWithoutA(t *testing.T, w *world, saves bool) {
	both := func(a, b int) {
		w.showRow(a, b)
		w.showRow(b, a)
	}
	for range 6 {
		for i := range w.nodes {
			w.wait(i, time.Duration(reservationNanos)/3)
			for saves && w.saved(i) {
			}
		}
		both(memberA, memberB)
		both(memberB, memberC)
		both(memberA, memberC)
	}
	if w.nodes[memberA].core.Barrier().Time == 0 {
		t.Fatal("A's barrier did not advance")
	}
	w.crash(memberB, true)
	w.crash(memberC, true)
	both(memberB, memberC)
	w.propose(memberB, 1<<memberA|1<<memberB|1<<memberC)
	for range 6 {
		both(memberB, memberC)
		w.saved(memberB)
		w.saved(memberC)
	}
	if v, member := w.nodes[memberC].core.View(); v.Number != 2 || !member || len(v.Members) != 2 {
		t.Fatalf("C is in view %+v, want view 2 with B and C", v)
	}
}

// A new view must start above every timestamp up to which any member has delivered, even if none of
// the members that decide the view knows that timestamp (invariant B1).
func TestNewViewStartsAboveTimestampBoundsAnnouncedBeforeRestart(t *testing.T) {
	bugs := map[bool]func(*world, *node){
		true: func(_ *world, n *node) { n.core.priorReservation = 0 },
		// The injected bug promises to skip timestamps that are not yet reserved on disk.
		false: func(_ *world, n *node) {
			if c := n.core; c.saving != nil && c.rank >= 0 {
				c.reservedUntil = max(c.reservedUntil, c.now+1)
				c.raisePromise()
			}
		},
	}
	for saves, bug := range bugs {
		w := settledWorld(t, 3)
		restartWithoutA(t, w, saves)
		if w.settle(); w.err != nil {
			t.Errorf("reservations saved in time = %v: %v", saves, w.err)
		}
		w = settledWorld(t, 3)
		w.tamper = bug
		if restartWithoutA(t, w, saves); !errors.Is(w.err, errB1) {
			t.Errorf("reservations saved in time = %v: with the planted bug, got %v, want a violation of B1", saves, w.err)
		}
	}
}

// Repeatedly restarting all members but one must not push timestamps further and further ahead of
// the clocks.
func TestRestartsDoNotAccumulateTimestampDrift(t *testing.T) {
	w := settledWorld(t, 3)
	for i := range w.nodes {
		w.wait(i, time.Hour)
		w.saved(i)
	}
	w.settle()
	for round := range 12 {
		w.budget = budget{frames: 100, ballots: 100, crashes: 100}
		off := round % 3 // This member is partitioned away during the round.
		a, b := (off+1)%3, (off+2)%3
		w.crash(a, true)
		w.crash(b, true)
		w.wait(a, 0)
		w.wait(b, 0)
		both := func() {
			w.saved(a)
			w.saved(b)
			w.showRow(a, b)
			w.showRow(b, a)
		}
		both()
		w.propose(a, 1<<off|1<<a|1<<b)
		for range 8 {
			both()
		}
		w.wait(off, 0)
		w.saved(off)
		if w.settle(); w.err != nil {
			t.Fatal(w.err)
		}
	}
	if by := time.Duration(w.nodes[0].core.view.Floor.Time - w.nodes[0].time); by > 2*ReservationLength {
		t.Errorf("the view's starting timestamp is %v ahead of all clocks", by)
	}
}

func TestConfigChangeNeedsOldAndNewMajority(t *testing.T) {
	w := settledWorld(t, 3)
	c := w.nodes[memberA].core
	v := &View{
		Origin:       1,
		Number:       2,
		PreviousHash: c.viewID.Hash,
		Config:       Config{Epoch: 2, Voters: []fabric.MemberID{1, 4, 5}},
		Members:      instances(c.self, Instance{4, 9, 1}),
		Since:        []uint64{1, 2},
	}
	c.config = v.Config
	c.updatePeers()
	b := ballot{1, 1}
	accepts := func(ids ...fabric.MemberID) bool {
		for _, p := range c.peers {
			p.row = nil
			if slices.Contains(ids, p.id) {
				p.row = &section{view: c.viewID, accepted: b}
			}
		}
		return c.chosen(b, v)
	}
	for _, ids := range [][]fabric.MemberID{{2, 3}, {4, 5}, {3, 4}, {2, 4}} {
		if accepts(ids...) {
			t.Errorf("votes of %v decided the view without both majorities", ids)
		}
	}
	if !accepts(2, 3, 4, 5) {
		t.Error("votes of all other members did not decide the view")
	}
	c.savedVotes = votes{view: c.viewID, promised: b, accepted: b, value: v}
	if accepts(2) || accepts(4) || !accepts(2, 4) {
		t.Error("the local vote plus one voter of each configuration should be necessary and sufficient")
	}
}

// The group must recover when the new voter starts voting, or when the configuration change is
// reverted.
func TestNonVotingNewMemberDoesNotBlockViewsForever(t *testing.T) {
	decide := func(w *world, voters ...fabric.MemberID) {
		w.configs = grow(w.configs, Config{Epoch: uint64(len(w.configs) + 1), Voters: voters})
		clear(w.seen)
		w.err = nil
		w.settle()
	}
	for _, lost := range []bool{false, true} { // whether the new voter has lost its disk
		w := newWorld(2, budget{})
		w.configs[0].Voters = []fabric.MemberID{1}
		w.nodes, w.incarnations = []*node{{}, {}}, 0
		w.start(memberA)
		if lost {
			w.incarnations = 10
		}
		w.start(memberB)
		if w.settle(); w.err != nil {
			t.Fatal(w.err)
		}
		if decide(w, 1, 2); w.err != nil {
			t.Errorf("lost disk %v: %v", lost, w.err)
		}
	}
	w := settledWorld(t, 3)
	w.nodes[memberA].disk = nil
	w.crash(memberA, true)
	decide(w, 1, 2)
	if decide(w, 1, 2, 3); w.err != nil {
		t.Errorf("after reverting the configuration: %v", w.err)
	}
}

// A member that learns of a new view while it lacks some frames of the old one must leave and
// rejoin as a new instance.
func TestMemberThatMissedFramesRejoinsAsNewInstance(t *testing.T) {
	for what, cuts := range map[string][]uint64{"lacks a frame": {0, 1, 0}, "has all frames": {0, 0, 0}} {
		w := settledWorld(t, 3)
		c := w.nodes[memberA].core
		was := c.self
		v := &View{
			Origin:       1,
			Number:       2,
			PreviousHash: c.viewID.Hash,
			Config:       c.view.Config,
			Members:      slices.Clone(c.view.Members),
			Since:        c.view.Since,
			Cuts:         cuts,
			Floor:        fabric.Timestamp{Time: 1},
		}
		for name, change := range map[string]func(*View){
			"wrong number of cuts":           func(v *View) { v.Cuts = []uint64{0} },
			"wrong previous hash":            func(v *View) { v.PreviousHash++ },
			"no majority":                    func(v *View) { setMembers(v) },
			"member joined in a future view": func(v *View) { v.Since = []uint64{1, 3, 1} },
			"Since is too short":             func(v *View) { v.Since = []uint64{1, 1} },
			"conflicting view 1":             func(v *View) { v.Number = 1 },
		} {
			bad := *v
			change(&bad)
			if err := c.Learn(&bad); !errors.Is(err, ErrView) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := c.Learn(v); err != nil || c.viewID == v.ID() {
			t.Fatalf("A should ignore a view that the rows of B and C do not confirm (error: %v)", err)
		}
		c.SetSuspects([]fabric.MemberID{2, 3})
		if err := c.Learn(v); err != nil {
			t.Fatal(err)
		}
		in := c.Take().Installed
		if len(in) != 1 {
			t.Fatalf("%s: installed %d views, want 1", what, len(in))
		}

		stays := what == "has all frames"
		if in[0].Stayed != stays {
			t.Errorf("%s: Stayed = %v, want %v", what, in[0].Stayed, stays)
		}
		if in[0].Member != stays {
			t.Errorf("%s: Member = %v, want %v", what, in[0].Member, stays)
		}
		if same := c.self == was; same != stays {
			t.Errorf("%s: instance %v became %v: unchanged = %v, want %v", what, was, c.self, same, stays)
		}
	}
}
