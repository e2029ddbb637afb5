package placement

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

const ms = time.Millisecond

// A member is a planner, and what the test pretends about its process.
type member struct {
	*Planner
	id       fabric.MemberID
	priority int
	timeout  time.Duration
	// access is the round-trip time between the member and the middle of the network.
	access time.Duration

	down   bool
	lags   bool
	unfit  bool
	stored uint64
	lie    func(*Report)
}

// A cluster is a set of planners whose transfers succeed at once. Member 1 leads at first.
type cluster struct {
	t       *testing.T
	now     time.Duration
	members []*member
	rtt     func(a, b *member) time.Duration

	leader    *member
	term      uint64
	index     uint64
	writes    uint64 // bytes per step
	chosen    bool
	busy      bool
	transfers []time.Duration
}

func newCluster(t *testing.T, members ...*member) *cluster {
	c := &cluster{t: t, members: members, leader: members[0], term: 1}
	c.rtt = func(a, b *member) time.Duration { return a.access + b.access + 100*time.Microsecond }
	for i, m := range members {
		m.id = fabric.MemberID(i + 1)
		m.timeout += time.Second
		c.start(m)
	}
	return c
}

func (c *cluster) start(m *member) {
	m.Planner = New(Config{Priority: m.priority, ElectionTimeout: m.timeout}, c.now)
	m.down = false
}

func (c *cluster) elect(m *member) {
	c.leader = m
	c.term++
}

func (c *cluster) run(d time.Duration) {
	for end := c.now + d; c.now < end; {
		c.now += minInterval
		c.index++
		for _, m := range c.members {
			if !m.down {
				c.update(m)
			}
		}
	}
}

func (c *cluster) update(m *member) {
	m.stored += c.writes
	v := View{IsVoter: true, HasLeader: true, StoredBytes: m.stored, LastIndex: c.index, Chosen: c.chosen, Busy: c.busy}
	if m == c.leader {
		v.Term = c.term
	}

	for _, o := range c.members {
		if o == m {
			continue
		}

		report := o.Report()
		if o.lie != nil {
			o.lie(&report)
		}
		p := Peer{ID: o.id, Voter: true, Fit: !o.down && !o.unfit, Report: report, ReportedAt: o.now}
		p.Rank = Rank{Priority: report.Priority, ElectionTimeout: o.timeout, Distance: report.Distance}
		if o.down {
			p.Rank.Condition = Suspected
		} else {
			m.Sample(c.now, o.id, c.rtt(m, o))
		}
		if !o.lags {
			p.Match = c.index
		}
		v.Peers = append(v.Peers, p)
	}

	if successor, _ := m.Update(c.now, &v); successor != 0 {
		c.transfers = append(c.transfers, c.now)
		c.elect(c.members[successor-1])
	}
}

func (c *cluster) expect(leader fabric.MemberID, reason Reason) {
	c.t.Helper()
	if got := c.leader.Report().Reason; c.leader.id != leader || got != reason {
		c.t.Errorf("at %v, member %d leads for reason %d, want member %d and reason %d", c.now, c.leader.id, got, leader, reason)
	}
}

// busiestHour returns the largest number of transfers within an hour.
func (c *cluster) busiestHour() (most int) {
	first := 0
	for i, at := range c.transfers {
		for c.transfers[first] <= at-time.Hour {
			first++
		}
		most = max(most, i-first+1)
	}
	return most
}

func TestLeaderHandsOverOnlyToAVoterThatIsClearlyBetter(t *testing.T) {
	const far = 30 * ms
	for name, tc := range map[string]struct {
		members []*member
		want    fabric.MemberID
		after   time.Duration
	}{
		"local network":      {members: []*member{{access: 4 * ms}, {}, {}}, want: 1},
		"equally distant":    {members: []*member{{access: far}, {access: far}, {access: far}}, want: 1},
		"not twice as fast":  {members: []*member{{access: 2 * far}, {access: far}, {access: far}}, want: 1},
		"distant leader":     {members: []*member{{access: far}, {}, {}}, want: 2, after: CalmPeriod},
		"distant minority":   {members: []*member{{}, {}, {}, {access: far}, {access: far}}, want: 1},
		"priority":           {members: []*member{{}, {priority: 1}, {priority: 2}}, want: 3, after: time.Second},
		"distant favorite":   {members: []*member{{}, {}, {priority: 1, access: far}}, want: 3, after: time.Second},
		"lowest priority":    {members: []*member{{priority: -1}, {access: far}, {}}, want: 3, after: time.Second},
		"near, but avoided":  {members: []*member{{access: far}, {priority: -1}, {priority: -1}}, want: 1},
		"unfit favorite":     {members: []*member{{}, {}, {priority: 1, unfit: true}}, want: 1},
		"lagging favorite":   {members: []*member{{}, {}, {priority: 1, lags: true}}, want: 1},
		"shorter timeout":    {members: []*member{{timeout: time.Second}, {}, {}}, want: 1},
		"near, long timeout": {members: []*member{{access: far}, {timeout: ms}, {timeout: ms}}, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, tc.members...)
			if tc.after > 0 {
				c.run(tc.after)
				c.expect(1, Moving)
				c.run(time.Second)
				c.expect(tc.want, Best)
			}

			c.run(10 * time.Minute)
			c.expect(tc.want, Best)
			if len(c.transfers) > 1 {
				t.Errorf("there were transfers at %v", c.transfers)
			}
		})
	}
}

func TestOperatorWins(t *testing.T) {
	c := newCluster(t, &member{}, &member{priority: 1}, &member{})
	c.busy = true
	c.run(time.Minute)
	c.expect(1, Moving)

	c.busy = false
	c.chosen = true
	c.run(time.Hour)
	c.expect(1, Chosen)
}

func TestLoadIsNoDistance(t *testing.T) {
	c := newCluster(t, &member{}, &member{}, &member{})
	c.run(time.Second)

	c.leader.access = 200 * ms
	c.writes = 10 << 10
	c.run(time.Hour)
	c.expect(1, Best)

	// The delay has outlasted the load.
	c.writes = 0
	c.run(2*window + CalmPeriod + time.Second)
	c.expect(2, Best)
}

func TestDistanceLeavesOutVotersThatAreDown(t *testing.T) {
	c := newCluster(t, &member{}, &member{}, &member{access: 60 * ms})
	expect := func(want time.Duration) {
		t.Helper()
		c.run(window + time.Second)
		if got := c.leader.Report().Distance; got != want {
			t.Errorf("the distance is %v, want %v", got, want)
		}
	}

	expect(0)
	c.members[1].down = true
	expect(60 * ms)
	c.members[2].down = true
	expect(Unknown)

	// It has moved meanwhile, which shows even under load.
	c.writes = 10 << 10
	c.members[1].access = 20 * ms
	c.start(c.members[1])
	expect(20 * ms)
}

func TestDistanceDoesNotChangeDuringAnElection(t *testing.T) {
	p := New(Config{ElectionTimeout: time.Second}, 0)
	v := View{IsVoter: true, Peers: []Peer{{ID: 2, Voter: true}}}
	p.Sample(ms, 2, 20*ms)
	for _, want := range []time.Duration{Unknown, 20 * ms} {
		if p.Update(ms, &v); p.Report().Distance != want {
			t.Errorf("with a leader: %t: the distance is %v, want %v", v.HasLeader, p.Report().Distance, want)
		}
		v.HasLeader = true
	}
}

func TestFavoriteThatKeepsCrashingStopsGettingTheLeadership(t *testing.T) {
	c := newCluster(t, &member{}, &member{}, &member{priority: 1})
	favorite := c.members[2]
	for i := range 40 {
		c.run(MaxProbation - 10*time.Second)
		if c.leader == favorite {
			c.elect(c.members[i%2])
		}
		favorite.down = true
		c.run(time.Second)
		c.start(favorite)

		// The count survives the restarts of the other members too.
		c.start(c.members[(i+1)%2])
	}

	if got := c.busiestHour(); got != maxCounted {
		t.Errorf("there were %d transfers in an hour, want %d: %v", got, maxCounted, c.transfers)
	}
	c.run(MaxProbation + time.Second)
	c.expect(favorite.id, Best)
}

func TestTransfersStayWithinTheBoundWhateverAMemberClaims(t *testing.T) {
	for seed := range uint64(2) {
		rng := rand.New(rand.NewPCG(seed, 0))
		byzantine := &member{lie: func(r *Report) {
			r.Priority = MaxPriority
			r.Transfers = rng.IntN(2) * int(seed%2)
			r.LastTransfer = time.Duration(rng.IntN(10)) * time.Second
		}}
		c := newCluster(t, &member{}, &member{}, &member{}, &member{}, byzantine)

		// That member steps down at once, and any other member may be elected.
		for c.now < 61*time.Minute {
			if c.run(minInterval); c.leader == byzantine {
				c.elect(c.members[rng.IntN(4)])
			}
		}
		if got := c.busiestHour(); got > MaxTransfersPerHour || got < MaxTransfersPerHour-5 {
			t.Errorf("seed %d: there were %d transfers in an hour, want nearly %d", seed, got, MaxTransfersPerHour)
		}
	}
}

func TestTransfersAreForgottenAfterAnHour(t *testing.T) {
	c := newCluster(t, &member{}, &member{}, &member{priority: 1})
	for _, want := range []time.Duration{minProbation, 0} {
		c.run(forgetAfter - time.Minute)
		for _, m := range c.members {
			if got := m.Probation(); got != want {
				t.Errorf("at %v, member %d has a probation of %v, want %v", c.now, m.id, got, want)
			}
		}
	}
}
