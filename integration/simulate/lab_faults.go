package simulate

import (
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/election"
)

// A labPhase is a point in an election at which a participant can be crashed. In the endorsement
// and nomination phases, members agree on one candidate before it campaigns. Raft's own elections
// have no such phases, so its pre-vote is used in their place, or its campaign if PreVote is off.
type labPhase int

const (
	phaseNone labPhase = iota
	phaseSuspicion
	phaseEndorsement
	phaseNomination
	phaseCampaign
	phaseVictory
	labPhases
)

// soonAfter is the maximum delay between reaching a phase and the crash, so the member's messages
// may or may not have been sent.
const soonAfter = time.Millisecond

// labFaults maps fault names to their implementations. A fault lasts until the end of the run
// unless documented otherwise.
var labFaults = map[string]func(s *injection, t *labTrial){
	"none":                     func(*injection, *labTrial) {},
	"crash-leader":             func(s *injection, t *labTrial) { t.crashes(s, labPhase(1+s.rng.IntN(int(labPhases)-1))) },
	"crash-at-suspicion":       func(s *injection, t *labTrial) { t.crashes(s, phaseSuspicion) },
	"crash-at-endorsement":     func(s *injection, t *labTrial) { t.crashes(s, phaseEndorsement) },
	"crash-at-nomination":      func(s *injection, t *labTrial) { t.crashes(s, phaseNomination) },
	"crash-at-campaign":        func(s *injection, t *labTrial) { t.crashes(s, phaseCampaign) },
	"crash-at-victory":         func(s *injection, t *labTrial) { t.crashes(s, phaseVictory) },
	simultaneousStartName:      simultaneousStart,
	"rejoin-higher-term":       rejoinHigherTerm,
	"flapping-after-isolation": flappingAfterIsolation,
	"simplex-leader":           func(s *injection, _ *labTrial) { deafLeader(s) },
	"quorum-loss":              func(s *injection, _ *labTrial) { quorumLoss(s) },
	"constrained":              func(s *injection, _ *labTrial) { constrained(s) },
	"chained":                  func(s *injection, _ *labTrial) { chained(s) },
	"rotating-hub":             labRotatingHub,
	"slow-disk":                slowDisk,
	sameTimeouts:               func(s *injection, _ *labTrial) { s.crash(s.leaderOr()) },
	"term-inflation":           termInflation,
	"rolling-restart":          rollingRestart,
	"asymmetric-delay":         asymmetricDelay,
}

// LabFaults returns the sorted names of the faults that RunLab can inject.
func LabFaults() (names []string) {
	for name := range labFaults {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// crashes crashes the leader, and then up to t.victims members when they reach phase.
func (t *labTrial) crashes(s *injection, phase labPhase) {
	t.phase = phase
	if t.Crashes > 0 {
		s.crash(s.leaderOr())
	} else {
		s.pause(s.leaderOr()) // no crash is allowed, so pause the leader to force an election
	}
}

// reached is called when n reaches an election phase, and may schedule its crash.
func (t *labTrial) reached(n *node, phase labPhase) {
	at := t.phase
	if n.eng.Arbiter() == nil && (at == phaseEndorsement || at == phaseNomination) {
		at = phaseSuspicion
		if !t.PreVote {
			at = phaseCampaign
		}
	}
	if !t.injected || t.victims == 0 || phase != at || n.m.dead {
		return
	}
	if t.doomed[n] || !t.majorityWithout(n) {
		return
	}
	t.victims--
	t.doomed[n] = true
	t.c.net.After(rand64(t.rng, soonAfter), func() {
		delete(t.doomed, n)
		if m := n.m; m.node == n && !m.dead {
			t.c.trace("%s crashes", m.id)
			m.kill()
		}
	})
}

// majorityWithout reports whether a majority remains alive without n and the nodes that are about
// to crash.
func (t *labTrial) majorityWithout(n *node) bool {
	var gone []*member
	for _, m := range t.c.members {
		if !m.dead && (m.node == n || t.doomed[m.node]) {
			gone = append(gone, m)
			m.dead = true
		}
	}
	lives := t.c.majorityAlive()
	for _, m := range gone {
		m.dead = false
	}
	return lives
}

// electionEvent maps an event from the arbiter to an election phase.
func (t *labTrial) electionEvent(n *node, e *election.Event) {
	switch {
	case e.Kind == election.EventSuspected:
		t.reached(n, phaseSuspicion)
	case e.Kind == election.EventEndorsed && e.Member == n.m.id:
		t.reached(n, phaseEndorsement)
	case e.Kind == election.EventNominated:
		t.reached(n, phaseNomination)
	}
}

// restart restarts m if it is dead and has not been removed.
func (s *injection) restart(m *member) {
	if m.dead && !m.removed {
		s.c.report.Restarts++
		m.start()
	}
}

// simultaneousStartName names the fault that restarts all members at once, so that their raft ticks
// coincide.
const simultaneousStartName = "simultaneous-start"

// simultaneousStart crashes all members and restarts them at the same instant.
func simultaneousStart(s *injection, _ *labTrial) {
	all := s.alive()
	s.crash(all...)
	s.c.net.After(s.c.cfg.heartbeat(), func() {
		for _, m := range all {
			s.restart(m)
		}
	})
}

// rejoinHigherTerm isolates a follower for three election timeouts. Without PreVote, the follower
// rejoins with a higher term.
func rejoinHigherTerm(s *injection, t *labTrial) {
	ms := s.shuffled()
	away := ms[len(ms)-1]
	k := &cuts{c: s.c}
	k.set(between(ms, func(a, b int) bool { return ms[a] != away && ms[b] != away }))
	s.c.net.After(min(3*t.Election, s.For/2), func() { k.set(nil) })
}

// flappingAfterIsolation isolates the leader for two election timeouts and then makes its links
// flap.
func flappingAfterIsolation(s *injection, t *labTrial) {
	ms := s.shuffled()
	alone := between(ms, func(a, _ int) bool { return a != 0 })
	k := &cuts{c: s.c}
	k.set(alone)
	var flap func(cut bool)
	flap = func(cut bool) {
		if cut {
			k.set(alone)
		} else {
			k.set(nil)
		}
		s.c.net.After(t.Election/4+rand64(s.rng, t.Election), func() { flap(!cut) })
	}
	s.c.net.After(2*t.Election, func() { flap(false) })
}

// labRotatingHub cuts all links except those of one member, which changes every second.
func labRotatingHub(s *injection, _ *labTrial) {
	ms := s.shuffled()
	k := &cuts{c: s.c}
	var turn func(hub int)
	turn = func(hub int) {
		k.set(between(ms, func(a, b int) bool { return a == hub || b == hub }))
		s.c.net.After(time.Second, func() { turn((hub + 1) % len(ms)) })
	}
	turn(min(1, len(ms)-1))
}

// slowDisk makes each write of the leader take a hundred times as long.
func slowDisk(s *injection, _ *labTrial) {
	if m := s.leaderOr(); m != nil {
		m.disk.factor += 100
	}
}

// sameTimeouts names the fault in which all raft nodes have the same election timeout and tick in
// phase. Timeouts drawn after the crash are random again.
const sameTimeouts = "synchronised-timeouts"

// zerosFirst is a random source that returns zeros until over is set.
type zerosFirst struct {
	over bool
	then *rand.Rand
}

func (z *zerosFirst) Uint64() uint64 {
	if z.over {
		return z.then.Uint64()
	}
	return 0
}

// termInflation makes one member campaign repeatedly while it is not the leader. It uses
// MsgTimeoutNow, which bypasses PreVote and CheckQuorum.
func termInflation(s *injection, t *labTrial) {
	ms := s.shuffled()
	m := ms[len(ms)-1]
	var again func()
	again = func() {
		if n := m.node; !m.dead && n.rawNode().BasicStatus().RaftState != raft.StateLeader {
			term := n.rawNode().BasicStatus().GetTerm()
			_ = n.rawNode().Step(&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(uint64(m.id)), To: new(uint64(m.id)), Term: &term})
			n.settle()
		}
		s.c.net.After(max(t.Election/20, time.Millisecond), again)
	}
	again()
}

// rollingRestart crashes and restarts each member in turn, the leader last.
func rollingRestart(s *injection, t *labTrial) {
	ms := s.shuffled()
	order := append(slices.Clone(ms[1:]), ms[0])
	every := s.For / time.Duration(len(order)+1)
	for i, m := range order {
		s.c.net.After(time.Duration(i)*every, func() {
			if !m.dead {
				m.kill()
			}
			s.c.net.After(min(every/2, t.Election/2), func() { s.restart(m) })
		})
	}
}

// asymmetricDelay multiplies the delay of the leader's outgoing links by ten and adds half a
// heartbeat interval.
func asymmetricDelay(s *injection, t *labTrial) {
	ms := s.shuffled()
	f := s.c.base
	f.Delay, f.Jitter = 10*f.Delay+t.Heartbeat/2, 10*f.Jitter
	for _, m := range ms[1:] {
		if err := s.c.net.SetLink(ms[0].id, m.id, f); err != nil {
			s.c.fail("raft", "%v", err)
		}
	}
}
