package election

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// quickFailover covers the usual threshold, the first answer to a probe, and an election.
	quickFailover = 120 * ms
	// alertWindow is the period in which etcd's alert counts changes of leader.
	alertWindow = 15 * time.Minute
)

// A pausingWorld is a world whose leaders are interrupted.
type pausingWorld struct {
	*world
	t *testing.T
}

func newPausingWorld(t *testing.T, s setup) pausingWorld {
	s.mode = On
	s.preVote = true
	s.checkQuorum = true

	w := pausingWorld{world: newWorld(s), t: t}
	w.check = func(w *world, n *node) {
		// A deaf leader that steps down stops reporting missing responses, although it has not recovered.
		if !n.leads {
			n.arb.NotLeading(w.clock(n))
		}
	}

	w.wait(5 * time.Second)
	return w
}

func (w pausingWorld) wait(d time.Duration) {
	w.t.Helper()
	w.run(w.now+d, nil)
	if err := w.err(); err != nil {
		w.t.Fatal(err)
	}
}

func (w pausingWorld) followers() (followers []*node) {
	for _, n := range w.nodes {
		if n != w.leader() {
			followers = append(followers, n)
		}
	}
	return followers
}

// write makes a request wait for the leader, so that an idle leader is probed.
func (w pausingWorld) write(follower *node) {
	_ = follower.rn.Propose([]byte("write"))
	w.pump(follower)
}

// An interruption makes the leader unavailable, and returns when it has ended after d.
type interruption func(w pausingWorld, d time.Duration)

func (w pausingWorld) pause(d time.Duration) {
	w.leader().pausedUntil = w.now + d
	w.write(w.followers()[0])
	w.wait(d)
}

func (w pausingWorld) deafen(d time.Duration) {
	for _, n := range w.followers() {
		w.severed[link{from: n.id, to: w.leader().id}] = true
	}
	w.write(w.followers()[0])
	w.wait(d)
	clear(w.severed)
}

func (w pausingWorld) isolate(d time.Duration) {
	for _, n := range w.followers() {
		w.severed[link{from: w.leader().id, to: n.id}] = true
	}
	w.deafen(d)
}

// stall makes the leader's next disk write take the time d.
func (w pausingWorld) stall(d time.Duration) {
	leader := w.leader()
	w.setup.slowDisk = map[uint64]time.Duration{leader.id: d}
	w.write(leader)
	clear(w.setup.slowDisk)
	w.wait(d)
}

// failover stops the leader, tells the given followers that it has exited, and returns the time until it has a
// successor.
func (w pausingWorld) failover(told ...*node) time.Duration {
	leader := w.leader()
	follower := w.followers()[0]
	began := w.now

	w.crash(leader, true)
	for _, n := range told {
		n.arb.Exited(w.clock(n), fabric.MemberID(leader.id))
		w.act(n)
	}
	w.write(follower)
	w.run(began+5*time.Second, func() bool { return w.leader() != nil })
	return w.now - began
}

// caution returns that of the most cautious member.
func (w pausingWorld) caution() (most Caution) {
	for _, n := range w.nodes {
		if c := n.arb.State().Caution; c.Tolerance > most.Tolerance {
			most = c
		}
	}
	return most
}

// risingInterruptions interrupts each leader for longer than the last one, and returns the number of elections.
// The interruptions are too far apart for the usual threshold to adapt.
func (w pausingWorld) risingInterruptions(interrupt interruption) (elections int) {
	before := len(w.leaders)
	for length := 55 * ms; length < 800*ms; length += w.between(ms, length/2) {
		interrupt(w, length)
		w.wait(w.between(15*time.Second, 20*time.Second))
	}
	return len(w.leaders) - before
}

func TestInterruptionsCauseAtMostTwoElections(t *testing.T) {
	for name, interrupt := range map[string]interruption{
		"pause":     pausingWorld.pause,
		"deafness":  pausingWorld.deafen,
		"isolation": pausingWorld.isolate,
	} {
		for seed := range uint64(4) {
			t.Run(fmt.Sprintf("%s/seed=%d", name, seed), func(t *testing.T) {
				w := newPausingWorld(t, setup{seed: seed, voters: 3 + 2*int(seed%2), lossy: seed >= 2})
				if n := w.risingInterruptions(interrupt); n > 2 {
					t.Errorf("there were %d elections, want at most two", n)
				}
			})
		}
	}
}

func TestRisingInterruptionsCatchPlantedBugs(t *testing.T) {
	for name, bug := range map[string]func(*Arbiter){
		"forgets short pauses": func(a *Arbiter) { a.detector.pauses.short = pause{} },
		"forgets long pauses":  func(a *Arbiter) { a.detector.pauses.long = pause{} },
		"forgets the absence of a replaced leader": func(a *Arbiter) {
			for _, p := range a.roster.peers {
				if p != a.leader.claimant() {
					p.absence = absence{}
				}
			}
		},
	} {
		w := newPausingWorld(t, setup{voters: 3, tamper: bug})
		if n := w.risingInterruptions(pausingWorld.pause); n <= 2 {
			t.Errorf("a member that %s caused only %d elections", name, n)
		}
	}
}

// lateElections interrupts the leader 30 times, and returns the number of elections during the last ten.
func (w pausingWorld) lateElections(interrupt interruption, length time.Duration) int {
	var before int
	for i := range 30 {
		if i == 20 {
			before = len(w.leaders)
		}
		interrupt(w, length)
		w.wait(4 * time.Second)
	}
	return len(w.leaders) - before
}

// Plain raft stops electing once all followers have drawn timeouts that outlast the interruptions.
func TestInterruptionsThatRaftLearnsToTolerateStopCausingElections(t *testing.T) {
	forget := func(a *Arbiter) { a.detector.pauses = recentPauses{} }
	for name, tc := range map[string]struct {
		interrupt interruption
		most      int
	}{
		"pause": {interrupt: pausingWorld.pause},
		// Raft's quorum check still deposes some stalled leaders.
		"stall": {interrupt: pausingWorld.stall, most: 5},
	} {
		w := newPausingWorld(t, setup{voters: 3})
		if n := w.lateElections(tc.interrupt, 1200*ms); n > tc.most {
			t.Errorf("%s: %d of the last ten caused an election, want at most %d", name, n, tc.most)
		}

		w = newPausingWorld(t, setup{voters: 3, tamper: forget})
		if n := w.lateElections(tc.interrupt, 1200*ms); n < 10 {
			t.Errorf("%s: without caution, only %d of the last ten caused an election", name, n)
		}
	}
}

// No follower's timer fires while a deaf leader sends heartbeats, but raft's quorum check deposes that leader.
func TestCautiousMembersReplaceDeafLeaderWhenItStepsDown(t *testing.T) {
	for seed := range uint64(10) {
		w := newPausingWorld(t, setup{seed: seed, voters: 3})
		w.pause(600 * ms)
		w.wait(5*time.Second + w.between(0, time.Second))

		leader := w.leader()
		for _, n := range w.followers() {
			w.severed[link{from: n.id, to: leader.id}] = true
		}
		w.run(w.now+3*time.Second, func() bool { return !leader.leads })
		w.wait(150 * ms)
		if w.leader() == nil {
			t.Errorf("seed %d: the leader has stepped down, but has no successor 150ms later", seed)
		}
	}
}

func TestStuckDiskIsDetectedPromptlyAfterCalmPeriod(t *testing.T) {
	w := newPausingWorld(t, setup{voters: 3})
	w.stall(1200 * ms)
	w.wait(alertWindow + time.Second)

	leader := w.leader()
	w.stall(1050 * ms)
	if w.leader() == leader {
		t.Error("the leader was not replaced within an election timeout")
	}
}

// Cautious members wait for raft's timer, which may fire first at the damaged member.
func TestCautiousMembersDoNotElectDamagedMember(t *testing.T) {
	for seed := range uint64(20) {
		w := newPausingWorld(t, setup{seed: seed, voters: 3})
		w.pause(600 * ms)
		w.wait(5 * time.Second)

		damaged := w.followers()[0]
		damaged.arb.SetHealth(Health{ShouldNotLead: true})
		w.wait(time.Second)
		w.failover()
		if leader := w.leader(); leader == nil || leader == damaged {
			t.Errorf("seed %d: the damaged member leads, or none does", seed)
		}
	}
}

// A leader that returns while the votes are being written is replaced all the same.
func TestPauseThatEndsDuringTheElectionCounts(t *testing.T) {
	replaced := 0
	for length := 50 * ms; length < 90*ms; length += ms {
		w := newPausingWorld(t, setup{voters: 3, fixedDelay: 3 * ms})
		leader := w.leader()
		w.pause(length)
		w.wait(time.Second)
		if w.leader() == leader {
			continue
		}

		replaced++
		if w.caution().Tolerance == 0 {
			t.Errorf("nobody is cautious after the election that a pause of %v caused", length)
		}
	}
	if replaced == 0 || replaced == 40 {
		t.Errorf("%d of 40 pauses caused an election, want lengths on both sides of the threshold", replaced)
	}
}

func TestToleratedPausesRenewOnlyTheToleranceThatTheyNeed(t *testing.T) {
	w := newPausingWorld(t, setup{voters: 3})
	w.pause(600 * ms)
	w.wait(time.Second)
	leader := w.leader()
	term := w.highest()

	for range 2 {
		w.wait(10 * time.Minute)
		w.pause(120 * ms)
	}
	w.wait(time.Second)

	if w.highest() != term {
		t.Error("a later pause caused an election")
	}
	c := w.caution()
	if c.Tolerance != 400*ms {
		t.Errorf("Tolerance = %v, want 400ms", c.Tolerance)
	}
	if want := fabric.MemberID(leader.id); c.Member != want {
		t.Errorf("Member = %s, want the leader %s, which renewed the caution", c.Member, want)
	}
	if c.Pause < 110*ms {
		t.Errorf("Pause = %v, want about 120ms", c.Pause)
	}
	if c.Age < 10*time.Minute {
		t.Errorf("Age = %v, want at least 10m, because an earlier pause began the caution", c.Age)
	}
}

func TestFailoverAfterPause(t *testing.T) {
	for _, tc := range []struct {
		name        string
		pause, calm time.Duration
		told        int // the number of followers that see the leader exit
		least, most time.Duration
	}{
		{name: "exit", pause: 600 * ms, calm: time.Minute, told: 4, most: 30 * ms},
		{name: "exit that one follower sees", pause: 600 * ms, calm: time.Minute, told: 1, most: quickFailover},
		{name: "hang after a short pause", pause: 120 * ms, calm: time.Minute, least: 300 * ms, most: 430 * ms},
		{
			name:  "hang after a long pause",
			pause: 600 * ms,
			calm:  alertWindow - 2*time.Second,
			least: 800 * ms,
			most:  2 * time.Second, // The members wait for raft's timer.
		},
		{name: "hang after a calm period", pause: 600 * ms, calm: alertWindow + time.Second, most: quickFailover},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newPausingWorld(t, setup{voters: 5})
			w.pause(tc.pause)
			w.wait(tc.calm)

			if took := w.failover(w.followers()[:tc.told]...); took < tc.least || took > tc.most {
				t.Errorf("the failover took %v, want %v to %v", took, tc.least, tc.most)
			}
		})
	}
}

func TestLowerToleranceGivesStalledLeaderNoMoreTime(t *testing.T) {
	w := newPausingWorld(t, setup{voters: 3})
	w.pause(120 * ms)
	w.wait(time.Minute)

	w.leader().busy = true
	w.wait(800 * ms)
	if took := w.failover(); took > 230*ms {
		t.Errorf("the failover took %v, want the rest of an election timeout", took)
	}
}

func TestOtherFaultsCauseNoCaution(t *testing.T) {
	for name, fault := range map[string]func(pausingWorld){
		"long pause":     func(w pausingWorld) { w.pause(2200 * ms) },
		"long deafness":  func(w pausingWorld) { w.deafen(2200 * ms) },
		"long isolation": func(w pausingWorld) { w.isolate(2200 * ms) },
		"quick restart": func(w pausingWorld) {
			leader := w.leader()
			w.failover()
			w.start(leader)
		},
		"bad link of one follower": func(w pausingWorld) {
			w.severed[link{from: w.leader().id, to: w.followers()[0].id}] = true
			w.wait(600 * ms)
			clear(w.severed)
		},
	} {
		// The phase decides when raft's quorum check deposes the leader.
		for phase := time.Duration(0); phase < time.Second; phase += 250 * ms {
			w := newPausingWorld(t, setup{voters: 3})
			w.wait(phase)
			fault(w)
			w.wait(time.Second)

			if c := w.caution(); c.Tolerance != 0 {
				t.Errorf("%s at phase %v: the caution is %+v, want none", name, phase, c)
			}
		}
	}
}

// Raft ignores the pre-vote of a timer that fires a little early, unless the voter's own timer has fired too.
func TestCautiousMemberFollowsEarlyTimersOnlyIfThereAreTwo(t *testing.T) {
	for early := 1; early <= 2; early++ {
		b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
		for _, a := range b.arbiters {
			a.detector.pauses.long = pause{member: 1, length: time.Second, endedAt: b.now}
		}
		b.lead(1, 5)
		b.down[0] = true

		voter := b.arbiters[4]
		b.advance(850 * ms)
		for id := range uint64(early) {
			voter.Receive(b.now, preVote(2+id, 5, 6))
		}
		b.advance(200 * ms)

		if want := early == 2; voter.detector.suspects != want {
			t.Errorf("after %d early pre-votes, suspects = %v, want %v", early, voter.detector.suspects, want)
		}
	}
}
