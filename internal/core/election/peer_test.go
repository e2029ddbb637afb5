package election

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func TestSuspicionTimeoutFollowsPeersHeartbeatInterval(t *testing.T) {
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
			t.Errorf("%s: threshold = %v, want %v", what, p.SuspectAfter, want)
		}
	}
	hear(3000, 21*ms)
	limit("leader with punctual heartbeats", cfg.SuspectAfter)
	p.row.claim.member = 3
	limit("follower", 3*cfg.IdleBeat)
	p.row.flags |= flagFenced
	limit("member in an election", cfg.SuspectAfter)
	p.row.flags = 0
	limit("member without heartbeats", cfg.MaxSuspectAfter)
	p.row = leader
	hear(3000, time.Second)
	limit("leader with one heartbeat per second", cfg.MaxSuspectAfter)
}

func TestFalseSuspicionTemporarilyRaisesSuspicionTimeout(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	b.down[2] = true
	b.advance(3*a.cfg.IdleBeat + 20*ms)
	if !a.State().Peers[1].Suspected {
		t.Fatal("member 3 is not suspected after three missed heartbeats")
	}
	b.down[2] = false
	b.advance(a.cfg.IdleBeat)
	if !b.has(1, EventFalseSuspicion) || a.roster.peer(3).SuspectAfter < 6*a.cfg.IdleBeat {
		t.Errorf("after member 3 resumed, its threshold is %v, want a false suspicion to have doubled it", a.roster.peer(3).SuspectAfter)
	}
	b.advance(4 * time.Second)
	if got := a.roster.peer(3).Threshold(a.cfg.IdleBeat, a.cfg.limits()); got != 3*a.cfg.IdleBeat {
		t.Errorf("four seconds later the threshold is %v, want three idle beats", got)
	}
}

// A silence longer than MaxSuspectAfter is not a false suspicion, so it must not raise the
// threshold.
func TestLongPeerOutageDoesNotRaiseSuspicionTimeout(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	b.down[2] = true
	b.advance(a.cfg.MaxSuspectAfter + 50*ms)
	b.down[2] = false
	b.advance(100 * ms)
	if p := a.roster.peer(3); p.suspected() || p.SuspectAfter != 3*a.cfg.IdleBeat || b.has(1, EventFalseSuspicion) {
		t.Errorf("after a long absence, suspected = %v and threshold = %v, want false and three idle beats", p.suspected(), p.SuspectAfter)
	}
}

// A frame that was in flight when the port reported the peer down must not clear the suspicion.
func TestPeerReportedDownStaysSuspectedDespiteInFlightFrames(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	a.Down(b.now, 1)
	must(a.Row(b.now+ms, &fabric.Row{Owner: 1, Incarnation: 1, Version: b.rowNum + 1}))
	a.Receive(b.now+ms, msg(raftpb.MsgHeartbeat, 1, 2, 5))
	if !a.roster.peer(1).suspected() {
		t.Error("a late frame cleared the suspicion")
	}
	a.Up(b.now+2*ms, 1)
	if a.roster.peer(1).suspected() {
		t.Error("the peer is still suspected after Up")
	}
	a.Down(b.now+3*ms, 1)
	a.Receive(b.now+30*ms, msg(raftpb.MsgHeartbeat, 1, 2, 5))
	if a.roster.peer(1).suspected() {
		t.Error("a frame that arrived an attempt timeout after Down did not clear the suspicion")
	}
}

func TestStateReportsTimeoutForSuspectingLeader(t *testing.T) {
	b := newIdleCluster(t)
	cfg := b.cfg
	want := func(when string, i int, threshold, least time.Duration) {
		t.Helper()
		if s := b.arbiters[i].State(); s.LeaderSuspectAfter != threshold || s.MinLeaderSuspectAfter != least {
			t.Errorf("%s: the threshold is %v and its minimum %v, want %v and %v",
				when, s.LeaderSuspectAfter, s.MinLeaderSuspectAfter, threshold, least)
		}
	}
	want("at the leader", 0, 0, cfg.SuspectAfter)
	want("with an idle leader", 1, cfg.SuspectAfter, cfg.SuspectAfter)
	b.down[0] = true
	b.down[2] = true // Stop member 3 too, so that no election can succeed.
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
	want := State{Mode: On, Term: 5, Claimant: 1, Leads: true}
	ignored := cmpopts.IgnoreFields(State{},
		"LeaderSuspectAfter", "BaseLeaderSuspectAfter", "MinLeaderSuspectAfter", "Peers")
	if diff := cmp.Diff(want, s, ignored); diff != "" {
		t.Errorf("State() differs (-want +got):\n%s", diff)
	}
	if len(s.Peers) != 2 || s.Peers[0].Mode != On {
		t.Errorf("Peers = %+v, want two, the first in mode %v", s.Peers, On)
	}

	b.kill(0)
	if s := b.arbiters[1].State(); !s.Suspects || !s.Peers[0].Suspected {
		t.Errorf("state after the leader crashed = %+v, want the leader suspected", s)
	}
}
