package simulate

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// clusterWithArbiters returns a cluster with coordinated elections whose time the test advances. A
// test can have only one cluster, because the cluster replaces rand.Reader until the test ends.
func clusterWithArbiters(t *testing.T, cfg Config) *cluster {
	cfg.Elections = election.On
	return clusterOf(t, cfg)
}

func clusterOf(t *testing.T, cfg Config) *cluster {
	t.Helper()
	t.Cleanup(seedEntropy(stream(cfg.Seed, streamRaft)))
	c, err := newCluster(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *cluster) mustLead(t *testing.T) *member {
	t.Helper()
	l := c.leader()
	if l == nil {
		t.Fatal("cluster has no leader")
	}
	return l
}

// A new cluster must elect a leader in one campaign, before raft's own election timeout.
func TestFirstElectionTakesOneRound(t *testing.T) {
	for _, members := range []int{3, 4, 5, 7} {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			c := clusterWithArbiters(t, Config{Seed: 2, Members: members})
			c.net.Advance(300 * time.Millisecond)
			if l := c.mustLead(t); l.id != 1 {
				t.Errorf("leader = %s, want the lowest ID among equal logs", l.id)
			}
			p := c.checks.elections.last
			if p == nil {
				t.Fatal("the checker saw no election")
			}
			if p.outside != "" {
				t.Errorf("the timing assumption did not hold: %s", p.outside)
			}
			if p.campaigns != 1 || p.failed != 0 {
				t.Errorf("got %d campaigns, of which %d failed, want 1 and 0", p.campaigns, p.failed)
			}
			if c.report.Failed() {
				t.Errorf("the run failed: %v", c.report.Failures)
			}
		})
	}
}

// Failover takes a few milliseconds if the connection is closed, and little more than SuspectAfter
// if the leader goes silent. Without coordinated elections it takes raft's election timeout.
func TestCoordinatedElectionsFailOverQuickly(t *testing.T) {
	for _, tc := range []struct {
		name        string
		mode        election.Mode
		told        bool
		least, most time.Duration
	}{
		{name: "told", mode: election.On, told: true, least: 0, most: 20 * time.Millisecond},
		{name: "silent", mode: election.On, told: false, least: 0, most: 100 * time.Millisecond},
		{
			name:  "without coordinated elections",
			mode:  election.Off,
			told:  false,
			least: 900 * time.Millisecond,
			most:  10 * time.Second,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := clusterOf(t, Config{Seed: 2, Members: 5, Options: Options{Elections: tc.mode}})
			c.net.Advance(4 * time.Second)

			was := c.mustLead(t)
			was.kill()
			if tc.told {
				was.notifyClosed()
			}
			c.net.Advance(10 * time.Second)

			took := c.report.MaxFailoverTime
			l := c.leader()
			replacedOnce := l != nil && l != was && c.report.Failovers == 1
			if !replacedOnce || took < tc.least || took > tc.most {
				t.Errorf("%d failovers, %v, want one within %v to %v", c.report.Failovers, took, tc.least, tc.most)
			}
		})
	}
}

// In observe mode, members publish which candidate they support but must not delay any raft
// message.
func TestObserveOnlyElectionModeDelaysNoMessages(t *testing.T) {
	r := run(t, Config{
		Seed:      4,
		Duration:  20 * time.Second,
		Proposals: 1,
		MinFaults: -1,
		Options:   Options{Elections: election.Observe},
	})
	if r.Failed() || r.Held != 0 || r.Endorsements == 0 || r.Elections == 0 {
		t.Errorf("%d delayed messages, %d candidate endorsements, %d elections, failures %v; "+
			"want no delayed messages or failures, and some of the rest",
			r.Held, r.Endorsements, r.Elections, r.Failures)
	}

	c, _, _ := idleCluster(t)
	if c.cfg.Elections != election.Off {
		t.Error("elections are enabled in the zero Config")
	}
}

// Runs with coordinated elections must be deterministic too.
func TestCoordinatedElectionsAreDeterministicPerSeed(t *testing.T) {
	cfg := Config{
		Seed:      3,
		Members:   5,
		Duration:  15 * time.Second,
		Proposals: 1,
		MinFaults: -1,
		Options:   Options{Elections: election.On},
		Failovers: 2,
	}
	a := run(t, cfg)
	b := run(t, cfg)
	if a.Hash != b.Hash || a.Endorsements != b.Endorsements || a.Held != b.Held {
		t.Errorf("the same seed gave hash %#x with %d endorsements and %d delayed messages, and then %#x, %d, %d",
			a.Hash, a.Endorsements, a.Held, b.Hash, b.Endorsements, b.Held)
	}

	cfg.Elections = election.Off
	if r := run(t, cfg); r.Hash == a.Hash || r.Endorsements != 0 {
		t.Errorf("without coordinated elections: hash %#x and %d endorsements, want a different hash and none",
			r.Hash, r.Endorsements)
	}
}

// Failovers are appended to the schedule without changing the regular faults.
func TestAddingFailoversLeavesOtherScheduledFaultsUnchanged(t *testing.T) {
	c := clusterWithArbiters(t, Config{Seed: 5})
	plain := c.schedule(time.Minute)
	c.cfg.Failovers = 4
	more := c.schedule(time.Minute)
	if !slices.Equal(more[:len(plain)], plain) {
		t.Errorf("regular schedule %v is not a prefix of %v", plain, more)
	}

	for i, f := range more[len(plain):] {
		endsTooLate := i%2 == 0 && f.At+f.For > faultFree
		beginsTooEarly := i%2 == 1 && f.At < faultFree
		mistimed := endsTooLate || beginsTooEarly
		if f.Kind != failovers.name || f.Number != maxScheduledFaults+i || mistimed {
			t.Errorf("failover %d has the wrong kind, number or time: %v", i, f)
		}
	}
	if slices.Contains(Kinds(), failovers.name) {
		t.Error("Kinds() includes failovers")
	}
}

// A joint configuration needs a majority in both halves.
func TestMajorityAliveHandlesJointConfiguration(t *testing.T) {
	c, a, _ := idleCluster(t)
	conf := &raftpb.ConfState{Voters: []uint64{1, 2, 3}}
	set := func() {
		for _, m := range c.members {
			m.node.conf = conf
		}
	}

	set()
	if !c.majorityAlive() {
		t.Error("majorityAlive() = false with all members alive")
	}

	a.m.dead = true
	if !c.majorityAlive() {
		t.Error("majorityAlive() = false with two of three members alive")
	}

	conf.VotersOutgoing = []uint64{1, 2}
	if c.majorityAlive() {
		t.Error("majorityAlive() = true with one of two outgoing voters alive")
	}

	conf.VotersOutgoing = nil
	c.members[1].dead = true
	if c.majorityAlive() {
		t.Error("majorityAlive() = true with one of three members alive")
	}
}

// The bound on election campaigns applies only while a timing assumption holds. The test covers which
// elections the checker holds to the bound and which it exempts.
func TestElectionRoundLimitIsCheckedOnlyWhenNetworkIsTimely(t *testing.T) {
	vote := func(from, term uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgVote.Enum(), From: &from, Term: &term}
	}
	for _, tc := range []struct {
		name      string
		do        func(c *cluster, k *electionCheck)
		campaigns int
		failed    int
		outside   string
		breaks    bool
	}{
		{
			name:      "one campaign",
			do:        func(_ *cluster, k *electionCheck) { k.stepped(vote(1, 2)) },
			campaigns: 1,
		},
		{
			name: "duplicate vote request",
			do: func(_ *cluster, k *electionCheck) {
				k.stepped(vote(1, 2))
				k.stepped(vote(1, 2))
			},
			campaigns: 1,
		},
		{
			name: "two campaigns",
			do: func(_ *cluster, k *electionCheck) {
				k.stepped(vote(1, 2))
				k.stepped(vote(2, 2))
			},
			campaigns: 2,
			breaks:    true,
		},
		{
			name: "vote request for an old term",
			do: func(_ *cluster, k *electionCheck) {
				k.stepped(vote(1, 2))
				k.stepped(vote(2, 1))
			},
			campaigns: 1,
		},
		{
			name: "a nominee crashed",
			do: func(c *cluster, k *electionCheck) {
				k.event(&election.Event{Kind: election.EventEndorsed, Member: 3, Term: 1})
				k.stepped(vote(3, 2))
				c.members[2].dead = true
				k.stepped(vote(1, 3))
			},
			campaigns: 2,
			failed:    1,
		},
		{
			name: "a candidate restarted",
			do: func(c *cluster, k *electionCheck) {
				k.emitted(c.members[1].node, vote(2, 2))
				c.members[1].died = c.net.Now()
				k.stepped(vote(2, 2))
				k.stepped(vote(1, 3))
			},
			campaigns: 2,
			failed:    1,
		},
		{
			name: "active fault",
			do: func(_ *cluster, k *electionCheck) {
				k.faultBegins("split")
				k.stepped(vote(1, 2))
				k.stepped(vote(2, 2))
			},
			campaigns: 2,
			outside:   "split",
		},
		{
			name: "two active faults",
			do: func(_ *cluster, k *electionCheck) {
				k.faultBegins("split")
				k.faultBegins("loss")
				k.stepped(vote(1, 2))
			},
			campaigns: 1,
			outside:   "several faults",
		},
		{
			name: "recent fault",
			do: func(_ *cluster, k *electionCheck) {
				k.faultBegins("split")
				k.faultEnds("split")
				k.stepped(vote(1, 2))
			},
			campaigns: 1,
			outside:   "split",
		},
		{
			name: "a crash is allowed",
			do: func(_ *cluster, k *electionCheck) {
				k.faultBegins("crash")
				k.stepped(vote(1, 2))
			},
			campaigns: 1,
		},
		{
			name: "no majority",
			do: func(c *cluster, k *electionCheck) {
				c.members[1].dead = true
				c.members[2].dead = true
				k.checkMajority()
				k.stepped(vote(1, 2))
			},
			campaigns: 1,
			outside:   "no majority alive",
		},
		{
			name: "a slow frame",
			do: func(c *cluster, k *electionCheck) {
				k.stepped(vote(1, 2))
				k.violateUntil("slow frame", c.net.Now())
			},
			campaigns: 1,
			outside:   "slow frame",
		},
		{
			name: "positions unknown",
			do: func(_ *cluster, k *electionCheck) {
				k.event(&election.Event{Kind: election.EventStarted})
				k.event(&election.Event{Kind: election.EventAbstained, Reason: "majority unknown"})
				k.stepped(vote(1, 2))
			},
			campaigns: 1,
			outside:   "positions unknown",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, a, _ := idleCluster(t)
			c.cfg.Elections = election.On
			c.net.Advance(500 * time.Millisecond) // This is less than raft's election timeout.

			k := &c.checks.elections
			tc.do(c, k)
			a.term = 5
			k.elected(a)

			p := k.last
			recorded := p.campaigns == tc.campaigns && p.failed == tc.failed && p.outside == tc.outside
			if !recorded || c.report.Failed() != tc.breaks {
				t.Errorf("%+v, %v", p, c.report.Failures)
			}

			k.settled(k.last)
			if in := total(c.report.Inside); in != 1-total(c.report.Outside) || (in == 1) != (tc.outside == "") {
				t.Errorf("the report misclassifies the election: campaign bound applied to %v, did not apply to %v",
					c.report.Inside, c.report.Outside)
			}
		})
	}
}

// A vote request that arrives after its election has ended still counts as a campaign of that
// election.
func TestLateVoteRequestCountsAsRound(t *testing.T) {
	c, a, _ := idleCluster(t)
	c.cfg.Elections = election.On
	c.net.Advance(500 * time.Millisecond) // This is less than raft's election timeout.
	k := &c.checks.elections
	for i, candidate := range []uint64{1, 2} {
		k.stepped(&raftpb.Message{Type: raftpb.MsgVote.Enum(), From: &candidate, Term: new(uint64(3))})
		a.term = 3
		if i == 0 {
			k.elected(a)
		}
	}
	if k.last.campaigns != 2 || !c.report.Failed() || c.report.Failures[0].Check != "E1" {
		t.Errorf("%+v, %v", k.last, c.report.Failures)
	}
}

// The test covers which pairs of announcements violate the rule that a member supports only one
// candidate per election attempt (invariant E4).
func TestCheckerReportsSupportForTwoCandidatesInOneElectionAttempt(t *testing.T) {
	for _, tc := range []struct {
		name            string
		again           uint64        // incarnation of the member at the second declaration of support
		after           time.Duration // delay of the second declaration of support
		nominee         uint64
		term            uint64
		attempt         uint32
		breaks, counted bool
	}{
		{name: "again", again: 1, after: 0, nominee: 1, term: 2, attempt: 1, breaks: false, counted: false},
		{name: "another", again: 1, after: time.Second, nominee: 3, term: 2, attempt: 1, breaks: true, counted: false},
		{name: "another attempt", again: 1, after: 0, nominee: 3, term: 2, attempt: 2, breaks: false, counted: true},
		{name: "another term", again: 1, after: 0, nominee: 3, term: 3, attempt: 1, breaks: false, counted: true},
		{
			name:    "at once after a restart",
			again:   2,
			after:   election.RestartPause - 1,
			nominee: 3,
			term:    2,
			attempt: 1,
			breaks:  true,
			counted: true,
		},
		{
			name:    "later after a restart",
			again:   2,
			after:   election.RestartPause,
			nominee: 3,
			term:    2,
			attempt: 1,
			counted: true,
		},
		{name: "nobody", again: 1, after: 0, nominee: 0, term: 2, attempt: 1, breaks: false, counted: false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, a, _ := idleCluster(t)
			k := &c.checks.endorsements
			k.window = election.RestartPause
			say := func(inc, nominee, term uint64, attempt uint32) {
				v := make([]byte, endorsedNominee+8)
				binary.LittleEndian.PutUint64(v[endorsedTerm:], term)
				binary.LittleEndian.PutUint32(v[endorsedAttempt:], attempt)
				binary.LittleEndian.PutUint64(v[endorsedNominee:], nominee)
				a.inc = inc
				k.published(a, &fabric.Row{
					Sections: fabric.AppendSection(nil, fabric.Section{ID: sectionid.Election, Value: v}),
				})
			}

			say(1, 1, 2, 1)
			c.net.Advance(tc.after)
			say(tc.again, tc.nominee, tc.term, tc.attempt)
			if c.report.Failed() != tc.breaks || tc.counted != (c.report.Endorsements == 2) {
				t.Errorf("failures = %v, endorsements = %d", c.report.Failures, c.report.Endorsements)
			}
		})
	}
}

// The time for which a message is held back is measured on the member's own clock, from Receive
// until the message is released, and only while the member runs.
func TestCheckerReportsMessagesHeldTooLong(t *testing.T) {
	const limit = 100 * time.Millisecond
	c, a, _ := idleCluster(t)
	c.checks.holds.limit = limit
	a.eng = holdEverything{memberEngine: a.eng}
	hold := func() *raftpb.Message {
		m := message(raftpb.MsgHeartbeat, 2, 1, 1)
		a.offer(2, m)
		return m
	}

	stepped := hold()
	dropped := hold()
	c.net.Advance(limit)
	a.released(stepped)
	a.released(dropped)
	c.checks.look()
	if c.report.Failed() || len(a.held) != 0 || c.report.Held != 2 {
		t.Fatalf("failures = %v, %d still held, %d held in total; want none, 0, 2",
			c.report.Failures, len(a.held), c.report.Held)
	}

	a.m.setSkew(0.25)
	quick := hold()
	c.net.Advance(limit)
	a.released(quick)
	if len(c.report.Failures) != 1 || c.report.Failures[0].Check != "E3" {
		t.Errorf("with a fast clock: failures = %v, want one report of a message delayed too long (E3)",
			c.report.Failures)
	}

	a.m.setSkew(0)
	hold()
	a.m.paused++
	c.net.Advance(time.Second)
	c.checks.holds.look(c)
	a.m.paused--
	a.m.markRunning()
	c.checks.holds.look(c)
	if len(c.report.Failures) != 1 {
		t.Errorf("after a pause: failures = %v, want no new failure", c.report.Failures)
	}

	c.net.Advance(limit + time.Millisecond)
	c.checks.holds.look(c)
	if len(c.report.Failures) != 2 || !strings.Contains(c.report.Failures[1].Message, "so far") {
		t.Errorf("message never released: failures = %v, want a second failure", c.report.Failures)
	}
}

// holdEverything is an engine that holds every received message.
type holdEverything struct{ memberEngine }

func (holdEverything) Receive(endpoint.Instant, fabric.MemberID, *raftpb.Message) bool { return false }

// While coordinated elections are on, a violation of raft safety must also be reported as a
// violation of invariant E2, which says that they preserve raft safety.
func TestRaftSafetyViolationIsAlsoAttributedToCoordinatedElections(t *testing.T) {
	for _, mode := range []election.Mode{election.Off, election.Observe, election.On} {
		for _, check := range []string{checkLeader, checkLinear, "F1"} {
			t.Run(fmt.Sprint(mode, " ", check), func(t *testing.T) {
				c, _, _ := idleCluster(t)
				c.cfg.Elections = mode
				c.fail(check, "wrong")
				want := 1
				if mode == election.On && check != "F1" {
					want = 2
				}
				if len(c.report.Failures) != want || (want == 2 && c.report.Failures[1].Check != "E2") {
					t.Errorf("%v", c.report.Failures)
				}
			})
		}
	}
}

// A member's clock follows its rate and never jumps.
func TestMemberClockFollowsSkew(t *testing.T) {
	c, a, _ := idleCluster(t)
	was := a.m.clock()
	a.m.setSkew(0.5)
	if a.m.clock() != was {
		t.Errorf("clock jumped by %v when the skew changed", a.m.clock()-was)
	}
	c.net.Advance(time.Second)
	if d := a.m.clock() - was; d != 1500*time.Millisecond {
		t.Errorf("clock advanced by %v in one second, want 1.5s", d)
	}

	a.m.setSkew(-0.9)
	if a.m.clock() != was+1500*time.Millisecond {
		t.Error("clock jumped when the skew changed")
	}
	c.net.Advance(time.Second)
	if d := a.m.clock() - was; d != 1750*time.Millisecond {
		t.Errorf("clock advanced by %v in total, want 1.75s with the minimum rate of 0.25", d)
	}
}

// The engine must be woken exactly once, at the deadline that it set last, measured on the member's
// own clock.
func TestEngineIsWokenAtDeadline(t *testing.T) {
	c, a, _ := idleCluster(t)
	w := &waker{memberEngine: a.eng, n: a}
	a.eng = w

	base := a.m.clock()
	for _, due := range []time.Duration{time.Second, 200 * time.Millisecond, 300 * time.Millisecond} {
		w.due = base + due
		a.rearm()
	}
	a.m.setSkew(1)
	c.net.Advance(149 * time.Millisecond)
	if len(w.at) != 0 {
		t.Errorf("engine woken early at %v", w.at)
	}

	c.net.Advance(2 * time.Second)
	if len(w.at) != 1 || w.at[0] < base+300*time.Millisecond || w.at[0] > base+300*time.Millisecond+10 {
		t.Errorf("woken at %v, want once at %v", w.at, base+300*time.Millisecond)
	}
}

// waker records the times at which the engine is woken.
type waker struct {
	memberEngine
	n   *node
	due time.Duration
	at  []time.Duration
}

func (w *waker) Deadline() time.Duration { return w.due }

func (w *waker) Advance(now endpoint.Instant) {
	w.at = append(w.at, now.Mono)
	w.due = math.MaxInt64
}

// A message that the arbiter discards, immediately or after holding it, must no
// longer count as held.
func TestDiscardedVoteMessagesNoLongerCountAsWithheldFromRaft(t *testing.T) {
	c := clusterWithArbiters(t, Config{Seed: 2, Members: 5})
	c.net.Advance(time.Second)
	n := c.members[3].node
	vote := &raftpb.Message{
		Type:    raftpb.MsgVote.Enum(),
		From:    new(uint64(5)),
		To:      new(uint64(4)),
		Term:    new(n.term + 1),
		Index:   new(uint64(99)),
		LogTerm: new(n.term),
	}
	n.offer(5, vote)
	if len(n.held) != 1 {
		t.Fatalf("%d messages held after a vote request under a healthy leader, want 1", len(n.held))
	}

	grant := message(raftpb.MsgPreVoteResp, 5, 4, n.term+1)
	n.offer(5, grant)
	c.net.Advance(engine.DefaultElectionTimeout + time.Millisecond)
	c.checks.look()
	if len(n.held) != 0 || c.report.Failed() {
		t.Errorf("%d messages still held, failures = %v; want none", len(n.held), c.report.Failures)
	}
	if c.mustLead(t).id != 1 {
		t.Error("the vote request deposed the leader")
	}
}
