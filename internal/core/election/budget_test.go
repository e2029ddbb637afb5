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
	t    *testing.T
	idle bool // nothing is proposed
}

const (
	proposeEvery = 50 * ms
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
			if !c.idle && n.up && n.leads && n.pausedUntil <= c.now {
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

// skipTerm moves a member's raft to the next term, from which it will answer the leader.
func (c *busyCluster) skipTerm(n *node) {
	_ = n.rn.Step(msg(raftpb.MsgVoteResp, c.nodes[1].id, n.id, n.rn.BasicStatus().GetTerm()+1))
	c.pump(n)
}

// sendToAll sends a message to all peers of n, as if its raft had produced it.
func (c *busyCluster) sendToAll(n *node, typ raftpb.MessageType, term uint64) {
	for _, to := range c.nodes {
		if to != n {
			c.send(n, []*raftpb.Message{msg(typ, n.id, to.id, term)})
		}
	}
}

// pretendToLead makes a member send heartbeats of the next term, and moves its raft there.
func (c *busyCluster) pretendToLead(n *node) {
	c.sendToAll(n, raftpb.MsgHeartbeat, n.rn.BasicStatus().GetTerm()+1)
	c.skipTerm(n)
}

// orderCampaigns makes a follower tell all other members to campaign.
func (c *busyCluster) orderCampaigns(n *node) {
	if !n.leads {
		c.sendToAll(n, raftpb.MsgTimeoutNow, c.highest())
	}
}

// disruptAtRandom uses one of the four methods above.
func (c *busyCluster) disruptAtRandom(n *node) {
	methods := []func(*node){c.forceCampaign, c.skipTerm, c.pretendToLead, c.orderCampaigns}
	methods[c.rng.IntN(len(methods))](n)
}

func (c *busyCluster) moveLeader(to *node) {
	leader := c.leader()
	leader.rn.TransferLeader(to.id)
	c.pump(leader)
	c.wait(1200 * ms)
}

// leaveOutLast makes the last member exhaust its allowance and campaign again, while the first one leads.
func (c *busyCluster) leaveOutLast() *node {
	c.t.Helper()
	offender := c.nodes[len(c.nodes)-1]
	for range allowance {
		c.skipTerm(offender)
		c.wait(3 * time.Second)
		c.moveLeader(c.nodes[0])
	}

	c.forceCampaign(offender)
	c.wait(2 * time.Second)
	if c.follows(offender) || c.leader() != c.nodes[0] {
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

// reported returns the members that any member other than except shows as disruptive.
func (c *busyCluster) reported(except *node) (ids []uint64) {
	for _, observer := range c.nodes {
		for _, p := range observer.arb.State().Peers {
			if observer != except && p.Disruptive != "" && !slices.Contains(ids, uint64(p.ID)) {
				ids = append(ids, uint64(p.ID))
			}
		}
	}
	return ids
}

func (c *busyCluster) isolate(n *node) {
	for _, other := range c.nodes {
		c.severed[link{from: n.id, to: other.id}] = true
		c.severed[link{from: other.id, to: n.id}] = true
	}
}

// forgetCharges plants a bug that empties all accounts.
func forgetCharges(a *Arbiter) {
	for _, p := range a.roster.peers {
		p.account = account{}
	}
}

// maxChangesUnderAttack bounds the changes of leader that one member causes in five minutes.
const maxChangesUnderAttack = 10

// A provocation is a member's repeated attempt to end the leader's term.
type provocation struct {
	setup    setup
	method   func(*busyCluster, *node)
	interval time.Duration
	// favored gives the attacker the lowest ID and a log that never falls behind, so that it wins elections.
	favored bool
}

func (a provocation) check(t *testing.T) {
	c := newBusyCluster(t, a.setup)
	attacker := c.nodes[len(c.nodes)-1]
	if a.favored {
		attacker = c.nodes[0]
		c.moveLeader(c.nodes[1])
		c.idle = true
	}

	// A member that only pretends to lead counts too, if a correct raft follows it.
	followed := map[uint64]bool{}
	var leaderless time.Duration
	c.repeat(10*ms, func() {
		for _, n := range c.nodes {
			if s := n.rn.BasicStatus(); n != attacker && s.Lead != 0 {
				followed[s.GetTerm()] = true
			}
		}
		if c.leader() == nil {
			leaderless += 10 * ms
		}
	})
	c.repeat(a.interval, func() { a.method(c, attacker) })

	// A leader cannot campaign, so the attack may end with the attacker's election.
	c.wait(time.Minute)
	if got := c.reported(attacker); !slices.Equal(got, []uint64{attacker.id}) && !attacker.leads {
		t.Errorf("the members %v are reported after a minute, want only %d", got, attacker.id)
	}

	c.wait(4 * time.Minute)
	changes := len(followed) - 1
	t.Logf("%d changes of leader, %v without one", changes, leaderless)
	if changes > maxChangesUnderAttack {
		t.Errorf("%d changes of leader, want at most %d", changes, maxChangesUnderAttack)
	}
	if limit := 15 * time.Second; leaderless > limit {
		t.Errorf("there was no leader for %v, want at most %v", leaderless, limit)
	}
}

func TestFiveMinutesOfDisruptionCauseFewChangesOfLeader(t *testing.T) {
	for name, method := range map[string]func(*busyCluster, *node){
		"forced":   (*busyCluster).forceCampaign,
		"returns":  (*busyCluster).skipTerm,
		"pretends": (*busyCluster).pretendToLead,
		"mixed":    (*busyCluster).disruptAtRandom,
	} {
		for _, voters := range []int{3, 5} {
			for _, interval := range []time.Duration{200 * ms, 2500 * ms} {
				for seed := range sweep.Size[uint64](2, 12) {
					a := provocation{
						setup:    setup{seed: seed, voters: voters, preVote: true, lossy: seed%3 == 2},
						method:   method,
						interval: interval,
						favored:  seed%2 == 1,
					}
					t.Run(fmt.Sprintf("%s/%d/%v/%d", name, voters, interval, seed), a.check)
				}
			}
		}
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

func TestFiveMinutesOfForcedCampaignsCauseAtMostFiveElections(t *testing.T) {
	for i, tt := range []struct {
		setup    setup
		interval time.Duration
	}{
		{setup: setup{voters: 3, preVote: true}, interval: 50 * ms},
		{setup: setup{voters: 3, preVote: true, slowdown: 10}, interval: 50 * ms},
		{setup: setup{voters: 3, preVote: true}, interval: 7 * time.Second},
		{setup: setup{voters: 5, preVote: true, lossy: true}, interval: 50 * ms},
	} {
		for seed := range sweep.Size[uint64](1, 20) {
			tt.setup.seed = seed
			if got := electionsUnderAttack(t, tt.setup, tt.interval, 5*time.Minute); got > 5 {
				t.Errorf("case %d, seed %d: %d elections, want at most 5", i, seed, got)
			}
		}
	}
}

// This is the negative control for the previous tests.
func TestDisruptionCausesManyElectionsWithoutBudget(t *testing.T) {
	s := setup{voters: 3, preVote: true, tamper: forgetCharges}
	if got := electionsUnderAttack(t, s, 2500*ms, time.Minute); got <= maxChangesUnderAttack {
		t.Errorf("%d elections, want more than %d", got, maxChangesUnderAttack)
	}
}

func TestWaitGrowsAcrossLeadersUpToItsBoundAndIsForgotten(t *testing.T) {
	c := newBusyCluster(t, setup{voters: 3, preVote: true})
	offender := c.nodes[2]

	check := func(want time.Duration) {
		t.Helper()
		c.skipTerm(offender)

		// The wait begins before one election, and is followed by another.
		const tolerance = 3 * time.Second
		got := c.timeUntil(2*maxWait, func() bool { return c.follows(offender) })
		if (got - want).Abs() > tolerance {
			t.Fatalf("the offender rejoined after %v, want %v", got, want)
		}
		c.wait(time.Second)
	}

	for _, want := range []time.Duration{0, 0, 15 * time.Second, time.Minute, 4 * time.Minute, 4 * time.Minute} {
		check(want)
	}

	c.wait(maxWait + chargeMemory)
	check(0)
	check(0)
	if got := c.reported(nil); got != nil {
		t.Errorf("the members %v are still reported", got)
	}
}

func TestRestartedOffenderKeepsWaitingAndIsReportedOnce(t *testing.T) {
	c := newBusyCluster(t, setup{voters: 3, preVote: true})
	offender := c.leaveOutLast()
	c.crash(offender, false)
	c.wait(100 * ms)
	c.start(offender)

	c.wait(5 * time.Second)
	if c.follows(offender) {
		t.Error("the restart has ended the wait")
	}
	if got := c.seen[EventDisruptive]; got != 1 {
		t.Errorf("%d reports, want 1", got)
	}
}

func TestBudgetIsSuspendedWhenClusterNeedsOffender(t *testing.T) {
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
				c.leaveOutLast()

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
func TestBudgetIsSuspendedWhenLeaderCannotCommit(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	leader := b.arbiters[0]
	for range allowance {
		leader.budget.charge(leader.roster.peer(3))
	}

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
		t.Fatal("the followers suspect the leader, which would suspend the budget too")
	}
	if got := leader.Receive(b.now, msg(raftpb.MsgAppResp, 3, 1, 6)); got != Pass {
		t.Errorf("the verdict after a Backoff is %v, want Pass", got)
	}
}

func TestResponseWithHigherTermPassesAtOnceIfItsSenderMayBeCorrect(t *testing.T) {
	sends := func(typ raftpb.MessageType, from, to, term uint64) func(*testCluster) {
		return func(b *testCluster) {
			b.arbiters[from-1].Sent(b.now, []*raftpb.Message{msg(typ, from, to, term)})
		}
	}

	for name, tt := range map[string]struct {
		arrange func(*testCluster)
		want    Verdict
	}{
		"the leader has ordered its campaign":  {arrange: sends(raftpb.MsgTimeoutNow, 1, 3, 5), want: Pass},
		"the leader has ordered another's":     {arrange: sends(raftpb.MsgTimeoutNow, 1, 2, 5), want: Pass},
		"a voter has granted its pre-vote":     {arrange: sends(raftpb.MsgPreVoteResp, 2, 3, 6), want: Pass},
		"that grant was for the leader's term": {arrange: sends(raftpb.MsgPreVoteResp, 2, 3, 5), want: Hold},
		"it is its own witness":                {arrange: sends(raftpb.MsgPreVoteResp, 3, 2, 6), want: Hold},
		"the leader has no pre-vote": {
			arrange: func(b *testCluster) { b.arbiters[0].cfg.PreVote = false },
			want:    Pass,
		},
		"it has no pre-vote": {
			arrange: func(b *testCluster) { b.arbiters[2].cfg.PreVote = false },
			want:    Pass,
		},
		"it says so in a uniform cluster": {
			arrange: func(b *testCluster) {
				b.arbiters[2].cfg.PreVote = false
				b.arbiters[0].cfg.Uniform = true
			},
			want: Hold,
		},
	} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		b.arbiters[0].raft.commit = 10 // Otherwise the cluster would seem to be stuck.
		tt.arrange(b)

		// An invitation does not expire.
		for range 60 {
			b.advance(50 * ms)
			b.lead(1, 5)
		}
		if got := b.arbiters[0].Receive(b.now, msg(raftpb.MsgAppResp, 3, 1, 6)); got != tt.want {
			t.Errorf("%s: the verdict is %v, want %v", name, got, tt.want)
		}
	}
}

// A leader that resumes after a pause may read messages before the rows that show its replacement.
func TestReplacedLeaderReleasesHigherTermsWithoutCharge(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	heartbeat := msg(raftpb.MsgHeartbeat, 2, 1, 6)
	response := msg(raftpb.MsgAppResp, 3, 1, 6)
	b.arbiters[1].Sent(b.now, []*raftpb.Message{heartbeat})
	b.arbiters[2].Sent(b.now, []*raftpb.Message{response})

	b.arbiters[0].Receive(b.now, response)
	b.arbiters[0].Receive(b.now, heartbeat)
	b.exchange()
	if got := len(b.out[0].Release); got != 2 {
		t.Errorf("%d messages were released, want 2", got)
	}
	if b.has(0, EventCharged) {
		t.Error("a member was charged")
	}
}

func TestDoubtedHeartbeatIsDiscardedOnceItsTermIsLost(t *testing.T) {
	for _, wonTerm := range []uint64{6, 7} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		a := b.arbiters[1]
		pretense := msg(raftpb.MsgHeartbeat, 3, 2, 6)
		a.Receive(b.now, pretense)

		a.Sent(b.now, []*raftpb.Message{msg(raftpb.MsgHeartbeat, 2, 1, wonTerm)})
		if !slices.Contains(a.Take().Discard, pretense) {
			t.Errorf("the heartbeat for term 6 was not discarded when this member won term %d", wonTerm)
		}
	}
}

// exhaustsAllowance reports whether a correct member exhausts its allowance during five minutes of flapping
// links, pauses and transfers.
func exhaustsAllowance(t *testing.T, s setup) bool {
	c := newBusyCluster(t, s)
	pick := func() *node { return c.nodes[c.rng.IntN(len(c.nodes))] }

	for c.now < 5*time.Minute {
		n := pick()
		switch leader := c.leader(); c.rng.IntN(4) {
		case 0:
			c.isolate(n)
		case 1:
			n.pausedUntil = max(n.pausedUntil, c.now+c.between(0, time.Second))
		case 2:
			for range 2 * len(c.nodes) {
				c.severed[link{from: pick().id, to: pick().id}] = true
			}
		case 3:
			if leader != nil && leader.pausedUntil <= c.now {
				leader.rn.TransferLeader(n.id)
				c.pump(leader)
				c.isolate(n)
			}
		}

		c.wait(c.between(0, 2*time.Second))
		clear(c.severed)
		c.wait(c.between(0, 500*ms))
	}

	t.Logf("%d leaders, %d charges", len(c.leaders), c.seen[EventCharged])
	return slices.ContainsFunc(c.nodes, func(n *node) bool {
		return slices.ContainsFunc(n.arb.roster.peers, func(p *peer) bool { return p.account.charges >= allowance })
	})
}

// This test checks invariant E5.
func TestCorrectMembersOnFlappingLinksKeepTheirAllowance(t *testing.T) {
	for _, voters := range []int{3, 5} {
		for seed := range sweep.Size[uint64](2, 30) {
			if exhaustsAllowance(t, setup{seed: seed, voters: voters, preVote: true, lossy: true}) {
				t.Errorf("%d voters, seed %d: a member has exhausted its allowance", voters, seed)
			}
		}
	}
}

// This is the negative control for the previous test.
func TestCorrectMembersExhaustTheirAllowanceIfInvitationsAreForgotten(t *testing.T) {
	forget := func(a *Arbiter) { a.leader.invited = false }
	for seed := range uint64(10) {
		if exhaustsAllowance(t, setup{seed: seed, voters: 3, preVote: true, lossy: true, tamper: forget}) {
			return
		}
	}
	t.Error("no member has exhausted its allowance")
}

func TestFollowerCannotEndTermThroughAnotherFollower(t *testing.T) {
	c := newBusyCluster(t, setup{voters: 3, preVote: true})
	attacker := c.nodes[1]
	victim := c.nodes[2]

	for _, typ := range []raftpb.MessageType{
		raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow, raftpb.MsgVote,
		raftpb.MsgAppResp, raftpb.MsgReadIndexResp, raftpb.MsgTransferLeader,
	} {
		c.route(attacker, msg(typ, attacker.id, victim.id, c.highest()+1))
		c.wait(time.Second)
		if len(c.leaders) != 1 || !c.follows(victim) {
			t.Fatalf("%v has disturbed the cluster: the leaders by term are %v", typ, c.leaders)
		}
	}
}

func TestChargeIsCopiedOnlyFromLeaderAndOnlyOnce(t *testing.T) {
	for accuser, want := range map[fabric.MemberID]int{1: 1, 4: 0} {
		b := steadyCluster(t, On, voters(1, 2, 3, 4), 1, 2, 3, 4)
		observer := b.arbiters[1]

		s := b.arbiters[accuser-1].publisher.last
		s.endedBy = 3
		for i := range uint64(3) {
			s.claim = claim{term: 6 + i}
			row := fabric.Row{Owner: accuser, Incarnation: 1, Version: 1<<40 + i, Sections: s.append(nil)}
			must(observer.Row(b.now, &row))
		}
		if got := observer.budget.charges(observer.roster.peer(3)); got != want {
			t.Errorf("the rows of member %s have caused %d charges, want %d", accuser, got, want)
		}
	}
}

func TestOnlyPersistentTransferRequestsAreReported(t *testing.T) {
	for interval, want := range map[time.Duration]bool{ms: false, 2500 * ms: true, 2 * time.Minute: false} {
		b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
		leader := b.arbiters[0]
		for range maxTransferRequests {
			b.now += interval
			leader.DroppedTransferRequest(b.now, 2)
		}
		if got := leader.State().Peers[0].Disruptive == "transfers"; got != want {
			t.Errorf("a request every %v: reported = %t, want %t", interval, got, want)
		}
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

// The budget is suspended here, so only the rate limit keeps the campaigns from resetting raft's timers forever.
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

// The offender's campaign is over before it becomes the claim, but the members are starved of CPU and never
// run for long enough to see it time out.
func TestStarvedMembersElectLeaderAfterDiscardedCampaign(t *testing.T) {
	for seed := range uint64(5) {
		c := newBusyCluster(t, setup{seed: seed, voters: 3, preVote: true})
		c.idle = true
		c.wait(time.Second)
		c.forceCampaign(c.nodes[2])
		c.timeUntil(time.Second, func() bool { return c.seen[EventCharged] == 2 })
		c.wait(30 * ms)

		c.repeat(130*ms, func() {
			for _, n := range c.nodes {
				n.pausedUntil = c.now + 70*ms
			}
		})
		if got, limit := c.timeUntil(time.Minute, c.commitsAgain()), 6*time.Second; got > limit {
			t.Errorf("seed %d: the election took %v, want at most %v", seed, got, limit)
		}
	}
}

// The target of a transfer is cut off just after the order to campaign, so it returns with a higher term.
func TestOrderedCampaignDoesNotLeaveOutMemberThatIsWaiting(t *testing.T) {
	c := newBusyCluster(t, setup{voters: 3, preVote: true})
	leader := c.nodes[0]
	target := c.nodes[2]
	c.wait(proposeEvery / 2)
	for range allowance {
		leader.arb.budget.charge(leader.arb.roster.peer(fabric.MemberID(target.id)))
	}

	leader.rn.TransferLeader(target.id)
	c.pump(leader)
	c.isolate(target)
	c.wait(1500 * ms)
	if target.rn.BasicStatus().GetTerm() <= c.highest() {
		t.Fatal("the target has not campaigned")
	}

	clear(c.severed)
	got := c.timeUntil(firstWait, func() bool { return c.follows(target) })
	if limit := 3 * time.Second; got > limit {
		t.Errorf("the target rejoined after %v, want at most %v", got, limit)
	}
}

func TestChargedWinnerIsFollowedAlthoughNoClaimOfItsVotersIsAdopted(t *testing.T) {
	for name, arrange := range map[string]func(c *busyCluster, voter *node){
		"the voters' arbiters are off": func(c *busyCluster, voter *node) {
			voter.arb.SetMode(c.clock(voter), Off)
			c.repeat(20*ms, func() { c.publish(voter) }) // Other features still publish rows.
		},
		"the term is far ahead": func(c *busyCluster, voter *node) {
			_ = voter.rn.Step(msg(raftpb.MsgVoteResp, 3, voter.id, 2*MaxTermLift))
			c.pump(voter)
		},
	} {
		t.Run(name, func(t *testing.T) {
			conf := &raftpb.ConfState{Voters: []uint64{1, 2, 3}, Learners: []uint64{4}}
			c := newBusyCluster(t, setup{conf: conf, preVote: true})
			winner := c.nodes[2]
			learner := c.nodes[3]
			learner.arb.budget.charge(learner.arb.roster.peer(fabric.MemberID(winner.id)))

			for _, voter := range c.nodes[:2] {
				c.cut[link{from: voter.id, to: learner.id}] = true
				arrange(c, voter)
			}
			c.wait(5 * time.Second)
			c.moveLeader(winner)

			if c.leader() != winner || !c.follows(learner) {
				t.Errorf("the learner does not follow member %d: the leaders by term are %v", winner.id, c.leaders)
			}
		})
	}
}
