package fabrictest

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// churnWorlds is the number of random scenarios that RunChurn runs.
const churnWorlds = 3

// churnTime is how long a scenario injects disturbances before it checks the final state.
const churnTime = 2500 * time.Millisecond

// Sessions holds the operations with which [RunChurn] reconfigures the links of a cluster.
type Sessions struct {
	// Connect starts a new session with member to at member at. The suite calls it for both members
	// with the same session number, which increases with each session. A cluster's initial sessions
	// have number 0.
	Connect func(at, to fabric.MemberID, session uint64)
	// Disconnect ends the session with member to at member at. It is nil if the port does not
	// support that.
	Disconnect func(at, to fabric.MemberID)
	// SetGate allows or blocks traffic with member to at member at. It is nil if the port does not
	// support that.
	SetGate func(at, to fabric.MemberID, open bool)
}

var churnCase = testCase{
	name: "churn",
	contract: "handler calls for one peer are never concurrent; " +
		"reconnecting does not reset sequence numbers; every ticket resolves",
	members: 2,
	// These limits are tight on purpose. Frames time out while a handler is slow, and the largest
	// frames fill most of a queue.
	opt: Options{
		TicketTimeout: 300 * time.Millisecond,
		IdleTimeout:   2 * time.Second,
		QueueBytes:    80 << 10,
		MaxFrame:      50 << 10,
	},
}

// RunChurn runs randomized scenarios in which two members exchange frames and rows while
// their sessions are replaced, traffic is temporarily blocked and handlers are slow. [Run] tests
// these conditions one at a time, whereas RunChurn looks for races between them. The clusters of f
// must set Sessions.
//
// The seed determines the operations but not the goroutine schedule, so reproducing a failure may
// take several runs (-run TestChurn/seed_2 -count 20).
func RunChurn(t *testing.T, f Factory) {
	for seed := range uint64(churnWorlds) {
		f.subtest(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := churnCase
			c.fn = func(e *env) { newChurn(e, seed).run() }
			c.run(t, f)
		})
		if t.Failed() {
			return
		}
	}
}

// churn holds the state of one randomized test scenario. Only the test goroutine uses its fields,
// except for slow.
type churn struct {
	*env
	rng     *rand.Rand
	slow    atomic.Bool // whether handler calls are delayed
	session uint64
	version map[fabric.MemberID]uint64 // last row version that each member published
}

func newChurn(e *env, seed uint64) *churn {
	e.faultsInjected = true // replacing a session loses its unacknowledged frames

	c := &churn{env: e, rng: rand.New(rand.NewPCG(seed, 0)), version: make(map[fabric.MemberID]uint64)}
	c.slow.Store(true)
	for _, id := range e.ids {
		c.slowDown(e.member(id))
	}
	return c
}

// slowDown delays one in ten of m's per-peer handler calls by up to 40 ms.
func (c *churn) slowDown(m *member) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Each member has one peer, but a faulty port may still make concurrent calls.
	var mu sync.Mutex
	rng := rand.New(rand.NewPCG(c.rng.Uint64(), 0))
	m.delay = func() {
		mu.Lock()
		delayed := rng.IntN(10) == 0
		delay := time.Duration(rng.Int64N(int64(40 * time.Millisecond)))
		mu.Unlock()

		if delayed && c.slow.Load() {
			time.Sleep(delay)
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

// step performs one random operation at member at, usually a send.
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
		prompt := one(to)[:c.rng.IntN(2)] // the peer or nobody
		c.mustPublish(at, c.version[at], prompt)
	case x < 200:
		c.pause(time.Millisecond)
	case x < 201: // Pause long enough for frames and links to time out.
		c.pause(400 * time.Millisecond)
	default:
		for range 1 + c.rng.IntN(8) {
			c.send(at, c.frame(to))
		}
	}
}

// connect replaces the session between two members. Sometimes the second member connects late.
func (c *churn) connect(a, b fabric.MemberID) {
	c.session++
	c.c.Sessions.Connect(a, b, c.session)
	if c.rng.IntN(3) == 0 {
		c.pause(20 * time.Millisecond)
	}
	c.c.Sessions.Connect(b, a, c.session)
}

// frame returns a random frame, which is small 19 times out of 20.
func (c *churn) frame(to fabric.MemberID) msg {
	size := c.rng.IntN(200)
	if c.rng.IntN(20) == 0 {
		size = c.rng.IntN(c.maxFrame())
	}
	return msg{to: one(to), lane: allLanes[c.rng.IntN(fabric.Lanes)], size: size, prefix: noPrefix}
}

func (c *churn) pause(most time.Duration) { time.Sleep(time.Duration(c.rng.Int64N(int64(most)))) }

// settle checks the final state: all links are up, the latest rows have arrived, and every frame
// was either delivered or reported in a gap.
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

	acks := c.count(func(_ *sentFrame, d *destination) bool { return d.state == acked })
	c.tb.Logf("%d frames offered, %d acked, %d sessions", len(c.sent), acks, c.session+1)
}
