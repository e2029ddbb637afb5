package simulate

import (
	"math/rand/v2"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// In ordered mode every member sends synthetic frames to compete for turns. It sends
// syntheticBurst frames at a mean interval of syntheticInterval, and then pauses for syntheticPause
// on average.
const (
	syntheticInterval = 50 * time.Millisecond
	syntheticBurst    = 16
	syntheticPause    = 5 * time.Second
)

// A syntheticSender generates the synthetic ordered frames of one node.
type syntheticSender struct {
	n     *node
	rng   *rand.Rand
	count int
}

func newSyntheticSender(n *node) *syntheticSender {
	c := &syntheticSender{n: n, rng: stream(n.c.cfg.Seed, streamSynthetic+uint64(n.m.id)<<20+n.inc)}
	if n.c.cfg.lab == nil && !n.c.cfg.hooks.noSynthetic {
		c.later()
	}
	return c
}

func (c *syntheticSender) later() {
	mean := syntheticInterval
	c.count++
	if c.count%syntheticBurst == 0 {
		mean = syntheticPause
	}

	c.n.sim.After(time.Duration(c.rng.ExpFloat64()*float64(mean)), func() {
		c.later()
		c.send()
	})
}

// send broadcasts one test frame with totally ordered delivery. It does nothing if the node is not
// in a membership view, or if the clients have stopped.
func (c *syntheticSender) send() {
	if c.n.eng.Endpoint() == nil {
		return // The group membership protocol has not started yet.
	}
	if c.n.c.clients.stopped {
		return
	}

	class := fabric.ClassAgreed
	if c.rng.IntN(4) == 0 {
		class = fabric.ClassSafe
	}

	// A scattering without messages differs from others only in its count of bypassed messages.
	body, _ := wire.AppendScattering(nil, c.rng.Uint64(), nil, 0)
	if err := c.n.eng.SendAgreed(c.n.instant(), class, body); err == nil {
		c.n.c.report.SyntheticFrames++
	}
	c.n.settle()
}
