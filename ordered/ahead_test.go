package ordered

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// oneWay is the network's delay in these tests.
const oneWay = time.Millisecond

// timed is a cluster that knows how long messages take.
type timed struct {
	*cluster
	r      *rand.Rand
	number uint64
	sentAt map[string]time.Duration
	lastAt [10]time.Duration // by member: when it sent last
	// The longest times until a message was delivered: by its sender, by others that have sent since, and by the rest.
	own, senders, others time.Duration
	deliveries           int
	waited               map[fabric.MemberID]int
}

// newTimed is a settled cluster whose clocks are up to apart from each other, in any order.
func newTimed(t *testing.T, n int, seed uint64, apart time.Duration, cfg EndpointConfig) *timed {
	t.Helper()
	c := &timed{cluster: newCluster(t, n, sim.Config{Seed: seed, Faults: sim.Faults{Delay: oneWay}}, cfg), r: rand.New(rand.NewPCG(seed, 7))}
	for k, i := range c.r.Perm(n) {
		c.net.SetClock(fabric.MemberID(i+1), startTime+apart*time.Duration(k)/time.Duration(n-1), 0)
	}
	if !c.until(2*time.Second, c.allInView) {
		t.Fatalf("there is no view: %v", c.err)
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

// begin forgets what was sent so far.
func (c *timed) begin() {
	c.sentAt, c.waited, c.own, c.senders, c.others, c.deliveries = map[string]time.Duration{}, map[fabric.MemberID]int{}, 0, 0, 0, 0
}

// sendFor has the first members send, with pauses of up to so long. What is refused is tried again, and counts from the first try.
func (c *timed) sendFor(length, pause time.Duration, senders int) {
	for end := c.net.Now() + length; c.net.Now() < end; c.net.Advance(time.Duration(c.r.Int64N(int64(pause)))) {
		m := c.members[c.r.IntN(senders)]
		c.number++
		c.sentAt[name(m.core.barrier.Self(), c.number)], c.lastAt[m.id] = c.net.Now(), c.net.Now()
		c.until(time.Second, func() bool { return m.send(fabric.ClassAgreed, c.number) == nil })
	}
	c.net.Advance(10 * oneWay)
}

// TestLookaheadDeliversAfterOneNetworkDelay: after a second with one sender the others deliver after one network delay, however often it sends. With several
// senders, or without promises ahead, it takes two at most. So it does at the sender. Who sends while a message is on its way may have to
// deliver its own one first, and waits for a majority to take that: less than one delay more.
func TestLookaheadDeliversAfterOneNetworkDelay(t *testing.T) {
	for _, n := range []int{3, 5, 9} {
		for _, v := range []struct {
			name    string
			senders int
			apart   time.Duration
			off     bool
			delays  time.Duration
		}{
			{"one sender", 1, 50 * time.Millisecond, false, 1},
			{"two senders", 2, 50 * time.Millisecond, false, 2},
			{"all send", n, 50 * time.Millisecond, false, 2},
			{"no promises ahead", 1, 0, true, 2},
		} {
			t.Run(fmt.Sprintf("%d members, %s", n, v.name), func(t *testing.T) {
				var longest time.Duration
				for seed, pause := range []time.Duration{4 * time.Millisecond, 40 * time.Millisecond, 3 * time.Second} {
					c := newTimed(t, n, uint64(seed+1), v.apart, EndpointConfig{DisableLookahead: v.off})
					c.sendFor(time.Second, pause, v.senders)
					c.begin()
					c.sendFor(max(500*time.Millisecond, 5*pause), pause, v.senders)
					if c.err != nil || c.deliveries != (n-1)*len(c.sentAt) || c.own > 2*oneWay || c.senders > 3*oneWay {
						t.Errorf("pauses of up to %v: %d deliveries of %d messages, by the sender after %v, by other senders after %v; %v", pause, c.deliveries, len(c.sentAt), c.own, c.senders, c.err)
					}
					if v.delays == 1 && c.waited[0] != c.deliveries {
						t.Errorf("pauses of up to %v: messages are said to have waited: %v", pause, c.waited)
					}
					longest = max(longest, c.others)
				}
				t.Logf("the others deliver after %v at most; one delay is %v", longest, oneWay)
				if longest != v.delays*oneWay {
					t.Errorf("want %v", v.delays*oneWay)
				}
			})
		}
	}
}

// TestSlowClockCostsRoundTripAndIsReported: a clock that is further behind than promises reach costs a round trip, and its member is named.
func TestSlowClockCostsRoundTripAndIsReported(t *testing.T) {
	c := newTimed(t, 3, 1, 0, EndpointConfig{})
	c.net.SetClock(3, startTime-time.Minute, 0)
	c.sendFor(time.Second, 20*time.Millisecond, 1)
	c.begin()
	c.sendFor(time.Second, 20*time.Millisecond, 1)
	if c.err != nil || c.others != 2*oneWay || c.waited[3] != len(c.sentAt) || c.waited[0] != len(c.sentAt) {
		t.Errorf("%d messages took up to %v, and waited for %v; %v", len(c.sentAt), c.others, c.waited, c.err)
	}
}

// TestLookaheadDoesNotAccumulate: promises reach beyond clocks, and not beyond each other, whoever sends and however often views change.
func TestLookaheadDoesNotAccumulate(t *testing.T) {
	c := newTimed(t, 3, 1, 0, EndpointConfig{})
	for range 10 {
		c.sendFor(200*time.Millisecond, 20*time.Millisecond, 3)
		c.restart(startTime, 3)
		if !c.until(2*time.Second, c.allInView) {
			t.Fatalf("there is no view: %v", c.err)
		}
	}
	most := lookaheadHeartbeats * EndpointConfig{}.withDefaults().IdleHeartbeat
	if by := time.Duration(c.members[0].core.barrier.Barrier().Time) - startTime - c.net.Now(); by > most {
		t.Errorf("the barrier is %v ahead of the clocks, want at most %v", by, most)
	}
}

// TestLookaheadShortensPauseWhenIdleMemberFails: its promise outlasts the time until it is suspected. So messages wait for the change of view only.
func TestLookaheadShortensPauseWhenIdleMemberFails(t *testing.T) {
	longest := func(off bool) time.Duration {
		c := newTimed(t, 3, 1, 0, EndpointConfig{DisableLookahead: off})
		c.sendFor(time.Second, 4*time.Millisecond, 1)
		c.begin()
		c.net.Cut(3, 1)
		c.net.Cut(3, 2)
		c.sendFor(time.Second, 4*time.Millisecond, 1)
		if v := c.members[0].core.view; c.err != nil || len(v.Members) != 2 {
			t.Fatalf("it is not left out: %v, %v", v.Members, c.err)
		}
		return max(c.others, c.own)
	}
	with, without := longest(false), longest(true)
	t.Logf("messages wait for up to %v, without promises ahead for %v", with, without)
	if 2*with > without {
		t.Error("want half of that at most")
	}
}

// TestWaitDeliveredWaitsForBarrierAndReceive: the barrier waits for the order, for Receive, and for the view that says that something was missed.
func TestWaitDeliveredWaitsForBarrierAndReceive(t *testing.T) {
	var q eventQueue
	q.init(10)
	at := func(time int64) fabric.Timestamp { return fabric.Timestamp{Time: time} }
	join := func(floor int64) Event {
		return Event{View: &barrier.Installed{Member: true, View: &barrier.View{Floor: at(floor)}}}
	}
	waits := errors.New("waits")
	want := func(when string, time int64, want error) {
		t.Helper()
		again, err := q.hasPassed(at(time))
		if again != nil {
			err = waits
		}
		if !errors.Is(err, want) {
			t.Errorf("%s, %d: %v, want %v", when, time, err, want)
		}
	}
	receive := func() {
		if _, _, err := q.take(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	want("without a view", 1, waits)
	q.add([]Event{join(10), {Class: fabric.ClassFIFO}, {Class: fabric.ClassAgreed, Timestamp: at(20)}})
	q.pass(at(30))
	want("before it joined", 10, ErrMissed)
	want("the view is not received", 15, waits)
	receive()
	want("the view is received", 15, nil)
	want("the message is not received", 20, waits)
	receive()
	receive()
	want("all is received", 30, nil)
	want("beyond the barrier", 31, waits)

	done := make(chan error)
	go func() { done <- q.waitPassed(t.Context(), at(40)) }()
	q.add([]Event{join(50)})
	q.pass(at(50))
	if err := <-done; !errors.Is(err, ErrMissed) {
		t.Errorf("left out meanwhile: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := q.waitPassed(ctx, at(60)); !errors.Is(err, context.Canceled) {
		t.Errorf("the context has ended: %v", err)
	}
	q.close()
	want("closed", 60, ErrClosed)
}

// TestGroupWaitDeliveredReturnsAfterReceive: on each fabric the barrier passes a message's stamp once that is received, and an instant without any message.
// Where nobody promises ahead, the state counts the wait.
func TestGroupWaitDeliveredReturnsAfterReceive(t *testing.T) {
	for _, name := range fabrics() {
		t.Run(name, func(t *testing.T) {
			p := newTestGroups(t, name, 2) // neither can be left out
			p.tune = func(c *GroupConfig) { c.Endpoint.DisableLookahead = true }
			gs, ctx := p.openAll(), deadlineContext(t)
			waitForView(t, gs[1], 2)
			for waitForView(t, gs[0], 2); ; waitForView(t, gs[0], 2) {
				if _, err := gs[0].Send(fabric.ClassAgreed, nil); err == nil {
					break
				}
			}
			var e Event
			for err := error(nil); e.Class != fabric.ClassAgreed; {
				if e, err = gs[0].Receive(ctx); err != nil {
					t.Fatal(err)
				}
			}
			if waited := gs[0].State().Waited; e.WaitedFor != 2 || waited[1] != 0 {
				t.Errorf("it waited for %v; the state says %v", e.WaitedFor, waited)
			}
			if again, _ := gs[1].events.hasPassed(e.Timestamp); again == nil {
				t.Error("it has passed at a member that has not received it")
			}
			go func() {
				for err := error(nil); err == nil; _, err = gs[1].Receive(ctx) {
				}
			}()
			soon := time.Now().Add(50 * time.Millisecond)
			if err := errors.Join(gs[1].WaitDelivered(ctx, e.Timestamp), gs[1].WaitDelivered(ctx, fabric.Timestamp{Time: soon.UnixNano()})); err != nil || time.Until(soon) > time.Millisecond {
				t.Errorf("%v before the instant: %v", time.Until(soon), err)
			}
			if gs[0].Close(); gs[0].State().Waited[2] != 1 {
				t.Errorf("the state says %v", gs[0].State().Waited)
			}
		})
	}
}
