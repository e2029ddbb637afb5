package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// suspect-after depends on the beat that a peer announces.
func TestSuspicionThresholdFollowsAnnouncedBeat(t *testing.T) {
	cfg := Config{Self: 1}.withDefaults()
	leader := section{claim: claim{5, 2, claimLead}, flags: flagActs}
	p := &peer{id: 2, seen: true, row: leader}
	now := time.Duration(0)
	hear := func(n int, gap time.Duration) {
		for range n {
			now += gap
			p.Alive(now, p.beat(&cfg), cfg.limits())
		}
	}
	limit := func(what string, want time.Duration) {
		t.Helper()
		if p.SetBeat(p.beat(&cfg), cfg.limits()); p.SuspectAfter != want {
			t.Errorf("%s: suspect-after %v, want %v", what, p.SuspectAfter, want)
		}
	}
	hear(3000, 21*ms)
	limit("beats that come in time", cfg.SuspectAfter)
	p.row.claim.member = 3
	limit("a follower", 3*cfg.IdleBeat)
	p.row.flags |= flagFenced
	limit("in an election", cfg.SuspectAfter)
	p.row.flags = 0
	limit("one that does not beat", cfg.MaxSuspectAfter)
	p.row = leader
	hear(3000, time.Second)
	limit("a beat in a second", cfg.MaxSuspectAfter)
}

func TestFalseSuspicionRaisesThresholdForSeconds(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	b.down[2] = true
	b.advance(3*a.cfg.IdleBeat + 20*ms)
	if !a.State().Peers[1].Suspected {
		t.Fatal("3 is not suspected after three beats")
	}
	b.down[2] = false
	b.advance(a.cfg.IdleBeat)
	if !b.has(1, EventFalseSuspicion) || a.peer(3).SuspectAfter < 6*a.cfg.IdleBeat {
		t.Errorf("3 came back: suspect-after %v", a.peer(3).SuspectAfter)
	}
	b.advance(4 * time.Second)
	if got := a.peer(3).Threshold(a.cfg.IdleBeat, a.cfg.limits()); got != 3*a.cfg.IdleBeat {
		t.Errorf("four seconds later: suspect-after %v", got)
	}
}

// A member was away for so long that no setting would have waited. That was no false suspicion, so
// the next time it is suspected as early.
func TestLongAbsenceKeepsThreshold(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	b.down[2] = true
	b.advance(a.cfg.MaxSuspectAfter + 50*ms)
	b.down[2] = false
	b.advance(100 * ms)
	if p := a.peer(3); p.suspected() || p.SuspectAfter != 3*a.cfg.IdleBeat || b.has(1, EventFalseSuspicion) {
		t.Errorf("after a second of absence: suspected %v, suspect-after %v", p.suspected(), p.SuspectAfter)
	}
}

// A sign of life that was under way when the port reported the end does not count.
func TestDownIsNotUndoneByLateFrames(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	a.Down(b.now, 1)
	a.Heard(b.now+ms, 1)
	a.Receive(b.now+ms, msg(raftpb.MsgHeartbeat, 1, 2, 5))
	if !a.peer(1).suspected() {
		t.Error("a frame that came late undid it")
	}
	a.Up(b.now+2*ms, 1)
	if a.peer(1).suspected() {
		t.Error("the port says that it is back")
	}
	a.Down(b.now+3*ms, 1)
	a.Heard(b.now+30*ms, 1)
	if a.peer(1).suspected() {
		t.Error("a sign of life of long after does not count")
	}
}

func TestStateShowsLeaderThreshold(t *testing.T) {
	b, cfg := idleCluster(t)
	want := func(when string, i int, threshold, least time.Duration) {
		t.Helper()
		if s := b.arbiters[i].State(); s.LeaderSuspectAfter != threshold || s.MinLeaderSuspectAfter != least {
			t.Errorf("%s: the threshold is %v and its minimum %v, want %v and %v", when, s.LeaderSuspectAfter, s.MinLeaderSuspectAfter, threshold, least)
		}
	}
	want("at the leader", 0, 0, cfg.SuspectAfter)
	want("with an idle leader", 1, cfg.SuspectAfter, cfg.SuspectAfter)
	b.down[0] = true
	b.down[2] = true // so that nobody is elected
	b.advance(800 * ms)
	b.down[0] = false
	b.advance(ms)
	want("after a pause of the leader", 1, cfg.MaxSuspectAfter, cfg.SuspectAfter)
	b.arbiters[1].SetMode(b.now, Off)
	want("without fast elections", 1, cfg.StallAfter, cfg.StallAfter)
}

func TestStateReportsLeaderAndSuspicion(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	s := b.arbiters[1].State()
	if s.Mode != On || s.Term != 5 || s.Claimant != 1 || !s.Leads || s.Suspects || s.Abstains != "" || len(s.Peers) != 2 || s.Peers[0].Mode != On {
		t.Errorf("%+v", s)
	}
	b.kill(0)
	if s := b.arbiters[1].State(); !s.Suspects || !s.Peers[0].Suspected {
		t.Errorf("after the leader's end %+v", s)
	}
}
