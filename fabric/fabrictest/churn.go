package fabrictest

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

var churnWorlds = flag.Int("churn", 3, "how many random worlds fabrictest.Churn runs")

// churnTime is how long a world changes, before it has to settle.
const churnTime = 2500 * time.Millisecond

// Sessions is what the users of a port do to its links. [Churn] needs it.
type Sessions struct {
	// Connect has at begin its half of a new session with to. Both members are
	// told the same number, which rises; the first session of a Cluster has 0.
	Connect func(at, to fabric.MemberID, session uint64)
	// Disconnect ends at's session with to. Nil: the port has no such call.
	Disconnect func(at, to fabric.MemberID)
	// SetGate allows at's traffic with to, or not. Nil: the port has no gates.
	SetGate func(at, to fabric.MemberID, open bool)
}

var churnCase = testCase{
	name:     "churn",
	contract: "the calls about one peer are never concurrent; reconnecting does not start the numbers over; each ticket is resolved",
	members:  2,
	// Tickets time out while a handler is slow, and the largest frames fill most of a queue.
	opt: Options{TicketTimeout: 300 * time.Millisecond, QueueBytes: 80 << 10, MaxFrame: 50 << 10},
}

// RunChurn runs random worlds: two members exchange frames and rows while their
// sessions are replaced, gates are shut and handlers are slow. The cases of [Run]
// have these one at a time; here races between them are found. Clusters of f have
// Sessions. The seed decides what is done, not how goroutines are scheduled: a
// failure may need several runs to come back (-run TestChurn/seed_2 -count 20).
func RunChurn(t *testing.T, f Factory) {
	for seed := range uint64(*churnWorlds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := churnCase
			c.fn = func(e *env) { newChurn(e, seed).run() }
			c.run(t, f)
		})
		if t.Failed() {
			return
		}
	}
}

// churn is one random world. Its fields belong to the goroutine of the test.
type churn struct {
	*env
	rng     *rand.Rand
	slow    atomic.Bool // handlers are
	session uint64
	version map[fabric.MemberID]uint64 // of the last row
}

func newChurn(e *env, seed uint64) *churn {
	e.faultsInjected = true // tickets are lost with their sessions
	c := &churn{env: e, rng: rand.New(rand.NewPCG(seed, 0)), version: make(map[fabric.MemberID]uint64)}
	c.slow.Store(true)
	for _, id := range e.ids {
		c.slowDown(e.member(id))
	}
	return c
}

// slowDown has one in ten calls about a peer take up to 40 ms.
func (c *churn) slowDown(m *member) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m.delay = func() {
		if c.slow.Load() && rand.IntN(10) == 0 {
			time.Sleep(rand.N(40 * time.Millisecond))
		}
	}
}

func (c *churn) run() {
	for end := time.Now().Add(churnTime); time.Now().Before(end) && !c.failed(); {
		at := c.ids[c.rng.IntN(2)]
		c.step(at, c.others(at)[0])
	}
	c.slow.Store(false)
	c.settle()
}

// step does one thing at one member: mostly it sends.
func (c *churn) step(at, to fabric.MemberID) {
	s := &c.c.Sessions
	switch x := c.rng.IntN(1000); {
	case x < 16:
		c.connect(at, to)
	case x < 22 && s.Disconnect != nil:
		s.Disconnect(at, to)
		c.pause(20 * time.Millisecond)
		c.connect(at, to)
	case x < 34 && s.SetGate != nil:
		s.SetGate(at, to, false)
		c.pause(20 * time.Millisecond)
		s.SetGate(at, to, true)
	case x < 80:
		c.version[at]++
		c.mustPublish(at, c.version[at], one(to)[:c.rng.IntN(2)])
	case x < 200:
		c.pause(time.Millisecond)
	case x < 201: // long enough for tickets, and links, to time out
		c.pause(400 * time.Millisecond)
	default:
		for range 1 + c.rng.IntN(8) {
			c.send(at, c.frame(to))
		}
	}
}

// connect replaces the session of two members, one of which may be late.
func (c *churn) connect(a, b fabric.MemberID) {
	c.session++
	c.c.Sessions.Connect(a, b, c.session)
	if c.rng.IntN(3) == 0 {
		c.pause(20 * time.Millisecond)
	}
	c.c.Sessions.Connect(b, a, c.session)
}

// frame is small, or one time in 20 of any size.
func (c *churn) frame(to fabric.MemberID) msg {
	size := c.rng.IntN(200)
	if c.rng.IntN(20) == 0 {
		size = c.rng.IntN(c.maxFrame())
	}
	return msg{to: one(to), lane: allLanes[c.rng.IntN(fabric.Lanes)], size: size, patch: -1}
}

func (c *churn) pause(most time.Duration) { time.Sleep(time.Duration(c.rng.Int64N(int64(most)))) }

// settle checks that the world comes to rest: links are up, the newest rows are
// everywhere, and each frame was delivered or reported missing.
func (c *churn) settle() {
	c.awaitLinks()
	for _, id := range c.ids {
		to := c.others(id)[0]
		if v := c.version[id]; v > 0 {
			c.awaitRow(id, v, to)
		}
		for _, lane := range allLanes {
			c.checkAccounted(id, to, lane)
		}
	}
	c.tb.Logf("%d frames offered, %d acked, %d sessions", len(c.sent),
		c.count(func(_ *sentFrame, d *destination) bool { return d.state == acked }), c.session+1)
}
