package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// An idleCluster has the idle leader 1, the voters 2 and 3, and the learner 4.
type idleCluster struct {
	*testCluster
	cfg      Config
	leader   *Arbiter
	follower *Arbiter
}

func newIdleCluster(t *testing.T) *idleCluster {
	t.Helper()
	members := voters(1, 2, 3)
	members.Learners = append(members.Learners, 4)
	b := steadyCluster(t, On, members, 1, 2, 3, 4)
	c := &idleCluster{testCluster: b, cfg: b.arbiters[0].cfg, leader: b.arbiters[0], follower: b.arbiters[1]}

	for _, p := range c.leader.roster.peers {
		p.rtt.nearFor = nearSamples
	}
	c.run(c.cfg.IdleAfter + 2*c.cfg.Backoff)
	if !c.leader.prober.idle {
		t.Fatal("the leader has not become idle")
	}
	return c
}

// run advances time by at least d, while the leader's raft sends heartbeats.
func (c *idleCluster) run(d time.Duration) {
	for end := c.now + d; c.now < end; {
		c.advance(100 * ms)
		c.lead(1, 5)
	}
}

// hang stops the leader, and returns the time until a successor is told to campaign.
func (c *idleCluster) hang() time.Duration {
	c.down[0] = true
	began := c.now
	for c.out[1].Inject == nil && c.out[2].Inject == nil && c.now < began+time.Second {
		c.advance(ms)
	}
	return c.now - began
}

// request makes the raft of a forward a request, whose data is "own".
func (c *idleCluster) request(a *Arbiter, kind raftpb.MessageType) {
	m := msg(kind, uint64(a.cfg.Self), 1, 0)
	m.Entries = []*raftpb.Entry{{Data: []byte("own")}}
	a.Sent(c.now, []*raftpb.Message{m})
}

func (c *idleCluster) wantNoSuspicion() {
	c.t.Helper()
	for i, a := range c.arbiters {
		if c.has(i, EventSuspected) {
			c.t.Errorf("member %v suspected the leader", a.cfg.Self)
		}
	}
}

func TestLeaderIsProbedOnlyWhileRequestIsOpen(t *testing.T) {
	appended := func(data string) *raftpb.Message {
		m := appendMsg(1, 2, 5, 5, 10, 5)
		m.Entries[0].Data = []byte(data)
		return m
	}
	committed := msg(raftpb.MsgHeartbeat, 1, 2, 5)
	committed.Commit = new(uint64(11))
	confirmed := msg(raftpb.MsgReadIndexResp, 1, 2, 5)
	confirmed.Index = committed.Commit
	confirmed.Entries = []*raftpb.Entry{{Data: []byte("own")}}

	type messages = []*raftpb.Message
	for name, tc := range map[string]struct {
		kind      raftpb.MessageType
		responses messages
		open      bool
	}{
		"unanswered write":  {kind: raftpb.MsgProp, open: true},
		"uncommitted write": {kind: raftpb.MsgProp, responses: messages{appended("own")}, open: true},
		"overtaken write":   {kind: raftpb.MsgProp, responses: messages{appended("foe"), committed}, open: true},
		"committed write":   {kind: raftpb.MsgProp, responses: messages{appended("own"), committed}},
		"unanswered read":   {kind: raftpb.MsgReadIndex, responses: messages{committed}, open: true},
		"uncommitted read":  {kind: raftpb.MsgReadIndex, responses: messages{confirmed}, open: true},
		"answered read":     {kind: raftpb.MsgReadIndex, responses: messages{committed, confirmed}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newIdleCluster(t)
			deadline := c.follower.Deadline()

			c.request(c.follower, tc.kind)
			for _, m := range tc.responses {
				c.follower.Receive(c.now, m)
			}
			if !tc.open && (!c.follower.Idle() || c.follower.Deadline() != deadline) {
				t.Error("the complete request has left a row or a timer behind")
			}

			c.advance(c.cfg.Beat)
			if probed := !c.leader.prober.idle; probed != tc.open {
				t.Errorf("leader probed = %v, want %v", probed, tc.open)
			}
		})
	}
}

func TestRequestAtLearnerMakesVotersReplaceHungLeader(t *testing.T) {
	c := newIdleCluster(t)
	c.request(c.arbiters[3], raftpb.MsgReadIndex)
	if took := c.hang(); took > c.cfg.SuspectAfter+2*ms {
		t.Errorf("the leader was replaced after %v, want %v", took, c.cfg.SuspectAfter)
	}
}

func TestHungLeaderIsReplacedWithoutRequests(t *testing.T) {
	c := newIdleCluster(t)
	if took := c.hang(); took < 2*c.cfg.IdleBeat || took > 3*c.cfg.IdleBeat+2*ms {
		t.Errorf("the leader was replaced after %v, want two to three idle heartbeats", took)
	}
}

func TestHungLeaderIsProbedAfterHalfAnElectionTimeout(t *testing.T) {
	c := newIdleCluster(t)
	timeout := 3 * c.cfg.IdleBeat
	for _, a := range c.arbiters {
		a.cfg.StallAfter = timeout
	}

	if took, want := c.hang(), timeout/2+c.cfg.SuspectAfter; took > want {
		t.Errorf("the leader was replaced after %v, want at most %v", took, want)
	}
}

func TestIdleLeaderThatExitsIsReplacedAtOnce(t *testing.T) {
	c := newIdleCluster(t)
	c.kill(0)
	if took := c.hang(); took > 2*ms {
		t.Errorf("the leader was replaced after %v", took)
	}
}

func TestDroppedRequestCausesNoSuspicionAndExpires(t *testing.T) {
	c := newIdleCluster(t)
	c.request(c.follower, raftpb.MsgProp)
	c.run(maxRequestAge + c.cfg.Backoff)

	c.wantNoSuspicion()
	if c.leader.prober.neededAt > c.now-c.cfg.IdleAfter {
		t.Error("the leader is still being probed")
	}
}

func TestSilenceBeforeProbeDoesNotCount(t *testing.T) {
	for _, leaderTimeout := range []time.Duration{0, 200 * ms} {
		c := newIdleCluster(t)
		for _, a := range c.arbiters {
			a.cfg.LeaderTimeout = leaderTimeout
		}
		c.down[0] = true
		c.advance(c.cfg.IdleBeat)

		c.request(c.follower, raftpb.MsgProp)
		want := max(c.cfg.SuspectAfter, leaderTimeout) - c.cfg.Beat/2
		if took := c.hang(); took < want || took > want+2*ms {
			t.Errorf("the leader was replaced %v after the request, want %v", took, want)
		}
	}
}

// The Byzantine member hides its probes from the leader, so that the other voter must ask for itself.
func TestLyingPeerCannotMakeVoterSuspectLeader(t *testing.T) {
	c := newIdleCluster(t)
	began := c.now
	for range 3000 {
		c.follower.roster.peer(3).row.flags |= flagWantsBeats | flagSuspects
		c.advance(ms)
		c.leader.Sent(c.now, nil)
	}

	c.wantNoSuspicion()
	if c.leader.prober.neededAt < began {
		t.Error("the voter has not probed the leader")
	}
}

func TestHeavilyLoadedLeaderIsNotIdle(t *testing.T) {
	c := newIdleCluster(t)
	for _, p := range c.leader.roster.peers {
		m := appendMsg(1, uint64(p.id), 5, 5, 10, 5)
		m.Entries[0].Data = make([]byte, heavyLoad)
		c.leader.Sent(c.now, []*raftpb.Message{m})
	}

	c.advance(ms)
	if c.leader.prober.idle {
		t.Error("the leader is idle")
	}
}

func TestProbeAndAnswerAreUrgent(t *testing.T) {
	c := newIdleCluster(t)
	c.request(c.follower, raftpb.MsgProp)

	c.now += c.cfg.Beat
	c.follower.Advance(c.now)
	if !c.follower.Take().Urgent {
		t.Error("the probe is not urgent")
	}

	c.publish(1)
	if !c.leader.Take().Urgent {
		t.Error("the answer is not urgent")
	}
}

func TestIdleLeaderMeasuresStallsOnlyUntilTheGivenTime(t *testing.T) {
	c := newIdleCluster(t)
	for c.leader.publisher.publishedAt != c.now {
		c.advance(ms) // No heartbeat may be due during the test.
	}

	until := c.now + 2*c.cfg.Beat
	c.leader.MeasureStallsUntil(until)

	for c.now <= until {
		if got, want := c.leader.Deadline() <= c.now+c.cfg.Beat, c.now < until; got != want {
			t.Errorf("%v before the end: measuring = %v, want %v", until-c.now, got, want)
		}
		c.advance(c.cfg.Beat)
	}
}

func TestIdleLeaderMeasuresStallsOnRequest(t *testing.T) {
	c := newIdleCluster(t)
	c.leader.cfg.MeasuresStalls = true

	for range c.cfg.IdleBeat / ms {
		c.advance(ms)
		if late := c.leader.Late(c.now + c.cfg.SuspectAfter); late < c.cfg.SuspectAfter-c.cfg.Beat {
			t.Fatalf("a stall of %v is measured as %v", c.cfg.SuspectAfter, late)
		}
	}
}

// tick lets the leader's raft send heartbeats at the given interval, without advancing the other arbiters.
func (c *idleCluster) tick(interval time.Duration) {
	for end := c.now + interval; c.leader.Deadline() < end; {
		c.leader.Advance(c.leader.Deadline())
	}
	c.now += interval
	c.leader.Sent(c.now, []*raftpb.Message{msg(raftpb.MsgHeartbeat, 1, 2, 5), msg(raftpb.MsgHeartbeat, 1, 3, 5)})
}

func (c *idleCluster) answer(from ...uint64) {
	for _, id := range from {
		c.leader.Receive(c.now+ms, msg(raftpb.MsgHeartbeatResp, id, 1, 5))
	}
}

func TestIdleLeaderAwaitsOnlyMissingAnswersAndRaftsNextHeartbeat(t *testing.T) {
	for _, interval := range []time.Duration{65 * ms, 70 * ms, 80 * ms} {
		c := newIdleCluster(t)
		c.tick(interval)
		c.answer(2, 3, 4)
		c.tick(interval)

		c.answer(2)
		if got := c.leader.Deadline() - c.now; got != c.cfg.SuspectAfter {
			t.Errorf("interval %v: with an answer missing, the deadline is in %v, want %v", interval, got, c.cfg.SuspectAfter)
		}
		c.answer(3)
		if got, want := c.leader.Deadline()-c.now, interval+c.cfg.Beat/tickMarginsPerBeat; got != want {
			t.Errorf("interval %v: with all answers, the deadline is in %v, want %v", interval, got, want)
		}
	}
}

func TestIdleLeaderAwaitsTheAnswersToAnAppend(t *testing.T) {
	c := newIdleCluster(t)
	for range 2 {
		c.tick(90 * ms)
		c.answer(2, 3, 4)
	}

	c.now += 5 * ms
	c.leader.Sent(c.now, []*raftpb.Message{msg(raftpb.MsgApp, 1, 2, 5), msg(raftpb.MsgApp, 1, 3, 5)})
	if got := c.leader.Deadline() - c.now; got != c.cfg.SuspectAfter {
		t.Errorf("the deadline is in %v, want %v", got, c.cfg.SuspectAfter)
	}
}

func TestShortHeartbeatIntervalMakesNoLeaderNoticeMorePauses(t *testing.T) {
	c := newIdleCluster(t)
	var longest time.Duration
	for range 15 {
		c.tick(10 * ms)
		c.answer(2, 3, 4)
		longest = max(longest, c.leader.Deadline()-c.now)
	}
	if longest < c.cfg.IdleBeat/2 {
		t.Errorf("the deadline is never more than %v away, want at least %v", longest, c.cfg.IdleBeat/2)
	}
}

func TestIdleLeaderTellsItsPauseFromLateRaft(t *testing.T) {
	for _, paused := range []bool{true, false} {
		c := newIdleCluster(t)
		for range 2 {
			c.tick(70 * ms)
			c.answer(2, 3, 4)
		}

		if paused {
			c.leader.Advance(c.now + 100*ms)
		} else {
			c.tick(100 * ms)
		}
		if got := c.leader.prober.wantsBeats(); got != paused {
			t.Errorf("paused = %v, but wantsBeats() = %v", paused, got)
		}
	}
}

// In these elections the leader is idle when it crashes, and a write at one follower reveals that.
func TestElectionAfterProbeKeepsTheBoundOnRounds(t *testing.T) {
	probed := 0
	for i := range uint64(*trials) {
		seed := *firstSeed + i
		k := batchScenario(seed, 3+2*int(seed%3), On)
		k.unequal = false
		k.silent = true
		k.calm = time.Second
		k.before = func(w *world, leader *node, at time.Duration) {
			follower := w.nodes[int(leader.id)%len(w.nodes)]
			w.at(at+ms, func() {
				_ = follower.rn.Propose([]byte("write"))
				w.pump(follower)
			})
		}

		sawProbe := false
		k.check = func(_ *world, n *node) { sawProbe = sawProbe || n.arb.prober.probing() }
		if _, err := k.run(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if sawProbe {
			probed++
		}
	}

	if probed < *trials/4 {
		t.Errorf("only %d of %d elections began with a probe", probed, *trials)
	}
}
