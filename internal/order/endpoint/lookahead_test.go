package endpoint

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// oneWay is the one-way network delay in these tests.
const oneWay = time.Millisecond

// timed is a cluster that measures delivery latency.
type timed struct {
	*cluster
	r      *rand.Rand
	number uint64
	sentAt map[string]time.Duration
	lastAt [10]time.Duration // time of the last send, indexed by member ID
	// Maximum delivery latency at the sender, at members that have sent a message since, and at all
	// other members.
	own, senders, others time.Duration
	deliveries           int
	waited               map[fabric.MemberID]int
}

// newTimed returns a cluster in its first view. The members' clocks are offset from each other by
// up to the duration apart, in random order.
func newTimed(t *testing.T, n int, seed uint64, apart time.Duration, cfg Config) *timed {
	t.Helper()
	c := &timed{
		cluster: newCluster(t, n, sim.Config{Seed: seed, Faults: sim.Faults{Delay: oneWay}}, cfg),
		r:       rand.New(rand.NewPCG(seed, 7)),
	}
	for k, i := range c.r.Perm(n) {
		c.net.SetClock(fabric.MemberID(i+1), startTime+apart*time.Duration(k)/time.Duration(n-1), 0)
	}
	if !c.until(2*time.Second, c.allInView) {
		t.Fatalf("no view formed: %v", c.err)
	}
	c.begin()
	c.onEvent = func(m *member, e Event) {
		at, counts := c.sentAt[string(e.Body)]
		switch took := c.net.Now() - at; {
		case !counts:
		case e.From.Member == m.id:
			c.own = max(c.own, took)
		default:
			if c.lastAt[m.id] > at {
				c.senders = max(c.senders, took)
			} else {
				c.others = max(c.others, took)
			}
			c.deliveries++
			c.waited[e.WaitedFor]++
		}
	}
	return c
}

// begin resets the measurements.
func (c *timed) begin() {
	c.sentAt, c.waited, c.own, c.senders, c.others, c.deliveries = map[string]time.Duration{}, map[fabric.MemberID]int{}, 0, 0, 0, 0
}

// sendFor sends messages for the given length of time from randomly chosen members among the first
// senders, with random gaps of up to pause. A rejected send is retried, and its latency counts from
// the first attempt.
func (c *timed) sendFor(length, pause time.Duration, senders int) {
	for end := c.net.Now() + length; c.net.Now() < end; c.net.Advance(time.Duration(c.r.Int64N(int64(pause)))) {
		m := c.members[c.r.IntN(senders)]
		c.number++
		c.sentAt[name(m.core.viewChange.Self(), c.number)], c.lastAt[m.id] = c.net.Now(), c.net.Now()
		c.until(time.Second, func() bool { return m.send(fabric.ClassAgreed, c.number) == nil })
	}
	c.net.Advance(10 * oneWay)
}

// With lookahead, idle members promise in advance not to use upcoming timestamps. After one second
// with a single sender, the other members therefore deliver after one network delay, at any send
// rate. With several senders or without lookahead, delivery takes at most two delays, as it always
// does at the sender. A member that sends while another message is in flight may have to deliver
// its own message first. That requires a majority to receive it, which adds less than one delay.
func TestDeliveryTakesOneNetworkDelayIfIdleMembersPromiseNotToSend(t *testing.T) {
	for _, n := range sweep.Size([]int{3, 5}, []int{3, 5, 9}) {
		for _, v := range []struct {
			name    string
			senders int
			apart   time.Duration
			off     bool
			delays  time.Duration
		}{
			{"one sender", 1, 50 * time.Millisecond, false, 1},
			{"two senders", 2, 50 * time.Millisecond, false, 2},
			{"all members send", n, 50 * time.Millisecond, false, 2},
			{"no lookahead", 1, 0, true, 2},
		} {
			t.Run(fmt.Sprintf("%d members, %s", n, v.name), func(t *testing.T) {
				var longest time.Duration
				for seed, pause := range []time.Duration{4 * time.Millisecond, 40 * time.Millisecond, 3 * time.Second} {
					c := newTimed(t, n, uint64(seed+1), v.apart, Config{DisableLookahead: v.off})
					c.sendFor(time.Second, pause, v.senders)
					c.begin()
					c.sendFor(max(500*time.Millisecond, 5*pause), pause, v.senders)
					if c.err != nil || c.deliveries != (n-1)*len(c.sentAt) || c.own > 2*oneWay || c.senders > 3*oneWay {
						t.Errorf(
							"gaps up to %v: %d deliveries of %d messages; max latency %v at the sender, %v at other senders; error: %v",
							pause,
							c.deliveries,
							len(c.sentAt),
							c.own,
							c.senders,
							c.err,
						)
					}
					if v.delays == 1 && c.waited[0] != c.deliveries {
						t.Errorf("gaps up to %v: WaitedFor counts = %v, want no waiting", pause, c.waited)
					}
					longest = max(longest, c.others)
				}
				t.Logf("max latency at the other members is %v with a one-way delay of %v", longest, oneWay)
				if longest != v.delays*oneWay {
					t.Errorf("want a max latency of %v", v.delays*oneWay)
				}
			})
		}
	}
}

// If a member's clock lags so far that the period in which it has promised not to send does not
// cover the sender's timestamps, delivery takes a round trip, and Event.WaitedFor identifies that
// member.
func TestSlowClockDelaysDeliveryByRoundTripAndIsReported(t *testing.T) {
	c := newTimed(t, 3, 1, 0, Config{})
	c.net.SetClock(3, startTime-time.Minute, 0)
	c.sendFor(time.Second, 20*time.Millisecond, 1)
	c.begin()
	c.sendFor(time.Second, 20*time.Millisecond, 1)
	if c.err != nil || c.others != 2*oneWay || c.waited[3] != len(c.sentAt) || c.waited[0] != len(c.sentAt) {
		t.Errorf("%d messages: max latency %v, WaitedFor counts %v, error %v; want one round trip spent waiting for member 3",
			len(c.sentAt), c.others, c.waited, c.err)
	}
}

// Idle members promise not to send until a fixed time ahead of their own clocks, not ahead of each
// other's promises. Timestamps therefore do not drift further ahead with changing senders or
// repeated view changes.
func TestTimestampsDoNotDriftAheadAcrossViewChanges(t *testing.T) {
	c := newTimed(t, 3, 1, 0, Config{})
	for range 10 {
		c.sendFor(200*time.Millisecond, 20*time.Millisecond, 3)
		c.restart(startTime, 3)
		if !c.until(2*time.Second, c.allInView) {
			t.Fatalf("no view formed: %v", c.err)
		}
	}
	most := lookaheadHeartbeats * Config{}.withDefaults().IdleHeartbeat
	if by := time.Duration(c.members[0].core.viewChange.Barrier().Time) - startTime - c.net.Now(); by > most {
		t.Errorf("the barrier is %v ahead of the clocks, want at most %v", by, most)
	}
}

// An idle member has promised not to send for longer than it takes to suspect it. If it fails,
// messages therefore wait only for the view change and not for the failure detector.
func TestPromiseNotToSendShortensPauseWhenIdleMemberFails(t *testing.T) {
	longest := func(off bool) time.Duration {
		c := newTimed(t, 3, 1, 0, Config{DisableLookahead: off})
		c.sendFor(time.Second, 4*time.Millisecond, 1)
		c.begin()
		c.net.Cut(3, 1)
		c.net.Cut(3, 2)
		c.sendFor(time.Second, 4*time.Millisecond, 1)
		if v := c.members[0].core.view; c.err != nil || len(v.Members) != 2 {
			t.Fatalf("member 3 was not excluded: members %v, error %v", v.Members, c.err)
		}
		return max(c.others, c.own)
	}
	with, without := longest(false), longest(true)
	t.Logf("max latency is %v with lookahead and %v without", with, without)
	if 2*with > without {
		t.Error("lookahead did not halve the max latency")
	}
}
