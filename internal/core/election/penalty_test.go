package election

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// A busyCluster is a world in which the first member has been elected, and every leader proposes
// entries at a steady rate.
type busyCluster struct {
	*world
	t *testing.T
}

const (
	proposeEvery = 50 * ms
	attackEvery  = 50 * ms
)

func newBusyCluster(t *testing.T, s setup) *busyCluster {
	s.mode = On
	s.checkQuorum = true
	c := &busyCluster{world: newWorld(s), t: t}
	t.Cleanup(func() {
		if err := c.err(); err != nil {
			t.Error(err)
		}
	})

	c.at(100*ms, func() {
		must(c.nodes[0].rn.Campaign())
		c.pump(c.nodes[0])
	})
	c.repeat(proposeEvery, func() {
		for _, n := range c.nodes {
			if n.up && n.leads && n.pausedUntil <= c.now {
				_ = n.rn.Propose([]byte("x"))
				c.pump(n)
			}
		}
	})
	c.wait(time.Second)
	return c
}

// repeat calls do at the given interval, until the returned function is called.
func (c *busyCluster) repeat(interval time.Duration, do func()) (stop func()) {
	stopped := false

	var next func()
	next = func() {
		if !stopped {
			do()
			c.at(c.now+interval, next)
		}
	}
	c.at(c.now, next)
	return func() { stopped = true }
}

func (c *busyCluster) wait(d time.Duration) {
	c.run(c.now+d, nil)
}

// timeUntil returns how long it takes until done reports true, or limit if it takes longer.
func (c *busyCluster) timeUntil(limit time.Duration, done func() bool) time.Duration {
	start := c.now
	if !c.run(start+limit, done) {
		return limit
	}
	return c.now - start
}

// forceCampaign makes a member's raft campaign without the knowledge of its arbiter. Only a follower obeys.
func (c *busyCluster) forceCampaign(n *node) {
	_ = n.rn.Step(msg(raftpb.MsgTimeoutNow, n.id, n.id, n.rn.BasicStatus().GetTerm()))
	c.pump(n)
}

// penalizeLast makes the last member force one campaign, and returns it once it serves its penalty.
func (c *busyCluster) penalizeLast() *node {
	c.t.Helper()
	offender := c.nodes[len(c.nodes)-1]
	c.forceCampaign(offender)
	c.wait(2 * time.Second)

	if c.follows(offender) || len(c.leaders) != 1 {
		c.t.Fatalf("the offender was not left out: the leaders by term are %v", c.leaders)
	}
	return offender
}

// follows reports whether n is the working leader or follows it.
func (c *busyCluster) follows(n *node) bool {
	leader := c.leader()
	return leader != nil && n.rn.BasicStatus().Lead == leader.id
}

// commitsAgain returns a condition that holds once a later leader than the present one has committed an entry.
func (c *busyCluster) commitsAgain() func() bool {
	term := c.highest()
	return func() bool { return c.highest() > term && c.leader() != nil }
}

// hasRecord reports whether any arbiter has a record of n.
func (c *busyCluster) hasRecord(n *node) bool {
	return slices.ContainsFunc(c.nodes, func(observer *node) bool {
		p := observer.arb.roster.peer(fabric.MemberID(n.id))
		return p != nil && observer.arb.penalizer.hasRecord(p)
	})
}

func (c *busyCluster) isolate(n *node) {
	for _, other := range c.nodes {
		c.severed[link{from: n.id, to: other.id}] = true
		c.severed[link{from: other.id, to: n.id}] = true
	}
}

// forgetRecords plants a bug that removes all penalties.
func forgetRecords(a *Arbiter) {
	for _, p := range a.roster.peers {
		p.record = record{}
	}
}

// electionsUnderAttack returns the number of elections while the last member forces campaigns.
func electionsUnderAttack(t *testing.T, s setup, interval, duration time.Duration) int {
	c := newBusyCluster(t, s)
	attacker := c.nodes[len(c.nodes)-1]
	before := len(c.leaders)

	c.repeat(interval, func() { c.forceCampaign(attacker) })
	c.wait(duration)
	return len(c.leaders) - before
}

const maxElectionsUnderAttack = 5

func TestFiveMinutesOfForcedCampaignsCauseAtMostFiveElections(t *testing.T) {
	for _, tt := range []struct {
		setup    setup
		interval time.Duration
	}{
		{setup: setup{voters: 3, preVote: true}, interval: attackEvery},
		{setup: setup{voters: 3, preVote: true, slowdown: 10}, interval: attackEvery},
		{setup: setup{voters: 3, preVote: true}, interval: 7 * time.Second},
		{setup: setup{voters: 5, preVote: true, lossy: true}, interval: attackEvery},
	} {
		for seed := range sweep.Size[uint64](1, 20) {
			tt.setup.seed = seed
			got := electionsUnderAttack(t, tt.setup, tt.interval, 5*time.Minute)
			if got > maxElectionsUnderAttack {
				t.Errorf("%d voters, pre-vote %v, a campaign every %v, seed %d: %d elections, want at most %d",
					tt.setup.voters, tt.setup.preVote, tt.interval, seed, got, maxElectionsUnderAttack)
			}
		}
	}
}

// This is the negative control for the previous test.
func TestForcedCampaignsCauseManyElectionsWithoutPenalties(t *testing.T) {
	s := setup{voters: 3, preVote: true, tamper: forgetRecords}
	if got := electionsUnderAttack(t, s, attackEvery, 30*time.Second); got <= maxElectionsUnderAttack {
		t.Errorf("%d elections, want more than %d", got, maxElectionsUnderAttack)
	}
}

func TestPenaltyGrowsAcrossLeadersUpToItsBoundAndIsForgotten(t *testing.T) {
	c := newBusyCluster(t, setup{voters: 3, preVote: true})
	offender := c.nodes[2]

	check := func(want time.Duration) {
		t.Helper()
		c.forceCampaign(offender)

		const rejoinTime = 3 * time.Second
		got := c.timeUntil(2*maxPenalty, func() bool { return c.follows(offender) })
		if got < want || got > want+rejoinTime {
			t.Fatalf("the offender rejoined after %v, want %v", got, want)
		}
		c.wait(time.Second)
	}

	for _, want := range []time.Duration{15 * time.Second, time.Minute, 4 * time.Minute, 4 * time.Minute} {
		check(want)
	}
	c.wait(recordMemory)
	check(15 * time.Second)
}

func TestPenaltyIsReportedOnceByEachMember(t *testing.T) {
	c := newBusyCluster(t, setup{voters: 3, preVote: true})
	c.penalizeLast()
	c.wait(5 * time.Second)

	if got := c.seen[EventDisruptive]; got != 2 {
		t.Errorf("%d events, want 2", got)
	}
}

func TestRestartedOffenderRejoinsAtOnce(t *testing.T) {
	c := newBusyCluster(t, setup{voters: 3, preVote: true})
	offender := c.penalizeLast()
	c.crash(offender, false)
	c.wait(100 * ms)
	c.start(offender)

	const limit = 3 * time.Second
	if c.timeUntil(limit, func() bool { return c.follows(offender) }) == limit {
		t.Errorf("the offender has not rejoined %v after its restart", limit)
	}
}

func TestPenaltyIsSuspendedWhenClusterNeedsOffender(t *testing.T) {
	const leader, follower = 0, 1

	for _, tt := range []struct {
		name   string
		voters int
		fault  func(c *busyCluster)
		limit  time.Duration
	}{
		{
			name:   "the leader crashes",
			voters: 3,
			fault:  func(c *busyCluster) { c.crash(c.nodes[leader], false) },
			limit:  300 * ms,
		},
		{
			name:   "the leader falls silent",
			voters: 3,
			fault:  func(c *busyCluster) { c.isolate(c.nodes[leader]) },
			limit:  700 * ms,
		},
		{
			name:   "the leader's disk stalls",
			voters: 3,
			fault:  func(c *busyCluster) { c.stallDisk(c.nodes[leader]) },
			limit:  2 * time.Second,
		},
		{
			name:   "the other follower crashes",
			voters: 3,
			fault:  func(c *busyCluster) { c.crash(c.nodes[follower], false) },
			limit:  2500 * ms, // A deposed leader is elected again only by raft's timer.
		},
		{
			name:   "the other follower's disk stalls",
			voters: 3,
			fault:  func(c *busyCluster) { c.stallDisk(c.nodes[follower]) },
			limit:  4 * time.Second,
		},
		{
			name:   "two other followers' disks stall",
			voters: 5,
			fault: func(c *busyCluster) {
				c.stallDisk(c.nodes[follower])
				c.stallDisk(c.nodes[follower+1])
			},
			limit: 4 * time.Second,
		},
	} {
		for seed := range sweep.Size[uint64](3, 50) {
			t.Run(fmt.Sprintf("%s/%d", tt.name, seed), func(t *testing.T) {
				c := newBusyCluster(t, setup{seed: seed, voters: tt.voters, preVote: true})
				c.penalizeLast()

				tt.fault(c)
				got := c.timeUntil(10*time.Second, c.commitsAgain())
				if got > tt.limit {
					t.Errorf("the next commit took %v, want at most %v", got, tt.limit)
				}
			})
		}
	}
}

// stallDisk stops a member's Ready loop for good, while its arbiter keeps running.
func (c *busyCluster) stallDisk(n *node) {
	c.run(c.now+time.Second, func() bool { return !n.busy })
	n.busy = true
}

// A follower that answers heartbeats keeps raft's quorum check satisfied, even if it stores no entries,
// as while it waits for a snapshot.
func TestPenaltyIsSuspendedWhenLeaderCannotCommit(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	leader := b.arbiters[0]
	leader.Receive(b.now, forcedVote(3, 1, 6))

	uncommitted := msg(raftpb.MsgApp, 1, 2, 5)
	uncommitted.Entries = []*raftpb.Entry{{Term: new(uint64(5)), Index: new(uint64(1000))}}
	leader.Sent(b.now, []*raftpb.Message{uncommitted})

	b.advance(leader.cfg.Backoff / 2)
	b.lead(1, 5)
	if got := leader.Receive(b.now, msg(raftpb.MsgAppResp, 3, 1, 6)); got != Discard {
		t.Fatalf("the verdict after half a Backoff is %v, want Discard", got)
	}

	b.advance(leader.cfg.Backoff/2 + 10*ms)
	if !leader.detector.leaderHealthy() {
		t.Fatal("the followers suspect the leader, which would suspend the penalty too")
	}
	if got := leader.Receive(b.now, msg(raftpb.MsgAppResp, 3, 1, 6)); got != Pass {
		t.Errorf("the verdict after a Backoff is %v, want Pass", got)
	}
}

// rejoinTimes isolates a follower without pre-vote several times, and returns how long it takes to rejoin.
// The arbiters assume pre-vote, or they would penalize nobody anyway.
func rejoinTimes(t *testing.T, s setup) (times []time.Duration) {
	c := newBusyCluster(t, s)
	for _, n := range c.nodes {
		n.arb.cfg.PreVote = true
		n.arb.base.PreVote = true
	}
	away := c.nodes[len(c.nodes)-1]

	for range 5 {
		c.isolate(away)
		c.wait(4 * time.Second)
		clear(c.severed)

		times = append(times, c.timeUntil(time.Minute, func() bool { return c.follows(away) }))
		c.wait(time.Second)
	}
	return times
}

func TestPenaltiesDoNotDelayMemberThatKeepsReturningWithHigherTerm(t *testing.T) {
	for _, voters := range []int{3, 5} {
		for seed := range sweep.Size[uint64](2, 20) {
			got := rejoinTimes(t, setup{seed: seed, voters: voters})
			want := rejoinTimes(t, setup{seed: seed, voters: voters, tamper: forgetRecords})
			if !slices.Equal(got, want) {
				t.Errorf("%d voters, seed %d: the member rejoined after %v, want %v as without penalties",
					voters, seed, got, want)
			}
		}
	}
}

// A framing is an attempt of a Byzantine member to have the victim penalized. It returns the messages
// that the attacker sends, given the victim's term.
type framing func(attacker, victim, term uint64) []*raftpb.Message

func tellToCampaign(attacker, victim, term uint64) []*raftpb.Message {
	return []*raftpb.Message{msg(raftpb.MsgTimeoutNow, attacker, victim, term)}
}

func poseAsLeaderAndTell(attacker, victim, term uint64) []*raftpb.Message {
	return []*raftpb.Message{
		msg(raftpb.MsgHeartbeat, attacker, victim, term+1),
		msg(raftpb.MsgTimeoutNow, attacker, victim, term+1),
	}
}

// isFramed reports whether any member has a record of the victim after one of several attempts.
func isFramed(t *testing.T, s setup, attackerIndex int, attempt framing) bool {
	c := newBusyCluster(t, s)
	attacker := c.nodes[attackerIndex]
	victim := c.nodes[len(c.nodes)-1]

	for range 5 {
		for _, m := range attempt(attacker.id, victim.id, victim.rn.BasicStatus().GetTerm()) {
			c.route(attacker, m)
		}
		c.wait(300 * ms)
		if c.hasRecord(victim) {
			return true
		}
	}
	return false
}

// This test checks invariant E5.
func TestNobodyCanEarnPenaltyForAnotherMember(t *testing.T) {
	for name, attempt := range map[string]framing{
		"a secret transfer":             tellToCampaign,
		"a transfer by a forged leader": poseAsLeaderAndTell,
		"a higher term for the victim": func(attacker, victim, term uint64) []*raftpb.Message {
			return poseAsLeaderAndTell(attacker, victim, term)[:1]
		},
		"a forwarded message in the victim's name": func(_, victim, term uint64) []*raftpb.Message {
			return []*raftpb.Message{msg(raftpb.MsgTransferLeader, victim, 1, term+1)}
		},
	} {
		for attacker := range 2 {
			for _, voters := range []int{3, 5} {
				if isFramed(t, setup{voters: voters, preVote: true}, attacker, attempt) {
					t.Errorf("%s, from member %d of %d: the victim has a record", name, attacker+1, voters)
				}
			}
		}
	}
}

// This is the negative control for the previous test.
func TestMemberIsFramedIfItsRowExplainsNothing(t *testing.T) {
	s := setup{voters: 5, preVote: true, tamper: func(a *Arbiter) { a.raft.explainedTerm = 0 }}
	if !isFramed(t, s, 0, tellToCampaign) {
		t.Error("the victim has no record")
	}
}

func TestRowThatFalselyNamesCandidateEarnsItNoPenalty(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	victim := b.arbiters[2]
	observer := b.arbiters[1]

	lie := b.arbiters[0].publisher.last
	lie.claim = campaignClaim(6, 3)
	must(victim.Row(b.now, &fabric.Row{Owner: 1, Incarnation: 1, Version: 1 << 40, Sections: lie.append(nil)}))
	b.exchange()

	if got := observer.roster.peer(3).row.claim; got != lie.claim {
		t.Fatalf("the victim's row has the claim %v, want %v", got, lie.claim)
	}
	if observer.penalizer.hasRecord(observer.roster.peer(3)) {
		t.Error("the victim has a record")
	}
}

func TestVoteRequestThatOvertakesItsExplanationLeavesNoRecord(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	observer := b.arbiters[1]
	candidate := observer.roster.peer(3)

	observer.Receive(b.now, forcedVote(3, 2, 6))
	if !observer.penalizer.isPenalized(candidate) {
		t.Fatal("the unexplained campaign is not penalized")
	}

	b.arbiters[2].Receive(b.now, msg(raftpb.MsgTimeoutNow, 1, 3, 5))
	b.advance(10 * ms)
	if observer.penalizer.hasRecord(candidate) {
		t.Error("the record remains after the row has explained the campaign")
	}
	if b.has(1, EventDisruptive) {
		t.Error("the candidate was reported as disruptive")
	}
}

// The offender's row announces its campaign. Its response comes next, and its vote request last.
func TestResponseThatOvertakesVoteRequestOfOffenderIsRefused(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	leader := b.arbiters[0]

	b.arbiters[2].Sent(b.now, []*raftpb.Message{forcedVote(3, 1, 6)})
	b.exchange()
	if got := leader.Receive(b.now, msg(raftpb.MsgAppResp, 3, 1, 6)); got != Discard {
		t.Errorf("the verdict is %v, want Discard", got)
	}
}

func TestFullBufferLetsNoForcedCampaignPass(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	for sender := range uint64(a.cfg.MaxHeld) {
		a.Receive(b.now, msg(raftpb.MsgTimeoutNow, 100+sender, 2, 5))
	}

	if got := a.Receive(b.now, forcedVote(3, 2, 6)); got != Discard {
		t.Errorf("the verdict is %v, want Discard", got)
	}
}

func TestRestartClearsRecordEvenIfOffenderHasLostItsTerm(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	a.Receive(b.now, forcedVote(3, 2, 6))

	empty := section{flags: flagActs}
	must(a.Row(b.now, &fabric.Row{Owner: 3, Incarnation: 2, Version: 1, Sections: empty.append(nil)}))
	if a.penalizer.hasRecord(a.roster.peer(3)) {
		t.Error("the record has survived the restart")
	}
}

func TestForcedCampaignEarnsNoRecordIfItMayBeCorrect(t *testing.T) {
	for name, arrange := range map[string]func(b *testCluster){
		"the leader has announced the transfer": func(b *testCluster) {
			b.arbiters[0].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgTimeoutNow, 1, 3, 5)})
		},
		"the candidate's arbiter is off": func(b *testCluster) {
			b.arbiters[2].SetMode(b.now, Off)
		},
		"the cluster has no pre-vote": func(b *testCluster) {
			b.arbiters[1].cfg.PreVote = false
		},
	} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		arrange(b)
		b.exchange()

		observer := b.arbiters[1]
		observer.Receive(b.now, forcedVote(3, 2, 6))
		if observer.penalizer.hasRecord(observer.roster.peer(3)) {
			t.Errorf("%s: the candidate has a record", name)
		}
	}
}

func TestPenaltyEndsWhenLeaderReachesOffendersTermAndRecordWhenOffenderIsElected(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	observer := b.arbiters[1]
	offender := observer.roster.peer(3)
	observer.Receive(b.now, forcedVote(3, 2, 6))

	b.lead(1, 6)
	if observer.penalizer.isServing(offender) {
		t.Error("the penalty continues although the offender can follow the leader")
	}
	if !observer.penalizer.hasRecord(offender) {
		t.Error("the new leader has cleared the record")
	}

	b.lead(3, 7)
	if observer.penalizer.hasRecord(offender) {
		t.Error("the record remains although the offender leads")
	}
}

func TestTermsOfOtherMembersDoNotCountAgainstFormerOffender(t *testing.T) {
	c := newBusyCluster(t, setup{voters: 5, preVote: true})
	offender := c.penalizeLast()
	c.wait(firstPenalty + time.Second)
	reports := c.seen[EventDisruptive]

	for range 10 {
		leader := c.leader()
		leader.rn.TransferLeader(leader.id%4 + 1)
		c.pump(leader)
		c.wait(1200 * ms)
	}

	forger := c.node(c.leader().id%4 + 1)
	c.route(forger, msg(raftpb.MsgHeartbeat, forger.id, offender.id, c.highest()+1))
	c.wait(time.Second)
	if got := c.seen[EventDisruptive] - reports; got != 0 {
		t.Errorf("the former offender was reported %d more times, want 0", got)
	}
}

// The penalty is suspended here, so only the rate limit keeps the campaigns from resetting raft's timers forever.
func TestClusterCommitsAlthoughItNeedsMemberThatKeepsCampaigning(t *testing.T) {
	commits := 0
	for seed := range uint64(5) {
		c := newBusyCluster(t, setup{seed: seed, voters: 4, preVote: true})
		c.crash(c.nodes[2], false)
		before := len(c.committed)

		c.repeat(300*ms, func() { c.forceCampaign(c.nodes[1]) })
		c.wait(30 * time.Second)
		commits += len(c.committed) - before
	}

	if commits == 0 {
		t.Error("nothing was committed")
	}
}
