package simulate

import (
	"cmp"
	"math/rand/v2"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// clients generates puts and gets on registers. Each client has one call in flight, and sends it to
// a random member.
type clients struct {
	c           *cluster
	rng         *rand.Rand
	stopped     bool
	calls       []*call // all calls, in the order in which they began
	clock       int64   // logical clock of the history; every begin and end has a unique value
	size        int     // entry size in bytes
	healed      int     // number of calls before the last fault ended; -1 until then
	readBackRNG *rand.Rand
}

// A call is one operation of one client.
type call struct {
	cs         *clients
	number     uint64 // unique; the value that a put writes
	key        uint8
	put        bool
	client     int
	begun, end int64 // on clients.clock; end is zero if the outcome is unknown
	at, took   time.Duration
	by         *member // member that received the call
	got        uint64
	over       bool
	rejected   bool   // rejected immediately, so it had no effect
	minIndex   uint64 // for a get, the highest index of a previously acknowledged put
	isReadBack bool   // the call reads back a put of the same client, which does not wait for the result
	isProbe    bool   // the call measures an outage; see labLoad

	measured *timeline.Write // nil unless the latency of the call is measured
}

const (
	clientCount = 8
	// think is the mean time between two calls of a client. callTimeout is how long a client waits
	// for a response.
	think       = 100 * time.Millisecond
	callTimeout = 1500 * time.Millisecond
	// putShare is the percentage of calls that are puts.
	putShare = 60
)

func newClients(c *cluster) *clients {
	cs := &clients{
		c:           c,
		rng:         stream(c.cfg.Seed, streamClients),
		size:        commandLen,
		healed:      -1,
		readBackRNG: stream(c.cfg.Seed, streamReadBacks),
	}

	// In most seeds the entries are small.
	switch cs.rng.IntN(8) {
	case 0:
		cs.size = 64 << 10 // large enough to fill the queue of a broken link
	case 1, 2:
		cs.size = 1 << 10
	}

	if size := c.cfg.hooks.size; size > 0 {
		cs.size = size
	}
	return cs
}

func (cs *clients) start() {
	cs.stopped = false
	for i := range cmp.Or(cs.c.cfg.hooks.clients, clientCount) {
		cs.later(i)
	}
}

func (cs *clients) stop() { cs.stopped = true }

// later schedules a client's next call after a random pause.
func (cs *clients) later(client int) {
	mean := cmp.Or(cs.c.cfg.hooks.think, think)
	cs.c.net.After(time.Duration(cs.rng.ExpFloat64()*float64(mean)), func() { cs.begin(client) })
}

func (cs *clients) tick() int64 {
	cs.clock++
	return cs.clock
}

func (cs *clients) begin(client int) {
	if cs.stopped {
		return
	}

	m := cs.c.members[cs.rng.IntN(len(cs.c.members))]
	c := &call{
		cs:     cs,
		number: uint64(len(cs.calls) + 1),
		key:    uint8(cs.rng.IntN(keys)),
		put:    cs.rng.IntN(100) < putShare,
		client: client,
		begun:  cs.tick(),
		at:     cs.c.net.Now(),
	}
	cs.call(c, m)
}

// call records c and sends it to m. The client moves on if the call is rejected or times out.
func (cs *clients) call(c *call, m *member) {
	cs.calls = append(cs.calls, c)
	c.minIndex = cs.c.checks.early.acked

	if !c.send(m) {
		c.rejected = true
		c.over = true
		c.next()
		return
	}

	if !c.over {
		cs.c.net.After(callTimeout, func() {
			if !c.over {
				c.over = true
				cs.c.report.Unknown++
				c.next()
			}
		})
	}
}

// next schedules the client's next call.
func (c *call) next() {
	if !c.isReadBack {
		c.cs.later(c.client)
	}
}

// readBack immediately reads the register of a completed put from a random member. This makes stale
// reads likely to be detected.
func (cs *clients) readBack(put *call) {
	m := cs.c.members[cs.readBackRNG.IntN(len(cs.c.members))]
	cs.c.net.After(0, func() {
		get := &call{
			cs:         cs,
			number:     uint64(len(cs.calls) + 1),
			key:        put.key,
			client:     put.client,
			begun:      cs.tick(),
			at:         cs.c.net.Now(),
			isReadBack: true,
		}
		cs.call(get, m)
	})
}

// sendBallast sends m a put of the given size for which no client waits. It writes no register, because hundreds
// of concurrent writes would make the history too costly to check.
func (cs *clients) sendBallast(m *member, size int) {
	put := cs.newBallast(m)
	cmd := command{number: put.number, key: put.key}
	m.node.propose(put, cmd.encode(size))
}

// newBallast records a call at m for which no client waits.
func (cs *clients) newBallast(m *member) *call {
	put := &call{
		cs:     cs,
		number: uint64(len(cs.calls) + 1),
		key:    noKey,
		put:    true,
		at:     cs.c.net.Now(),
		by:     m,
		over:   true,
	}
	cs.calls = append(cs.calls, put)
	return put
}

// send passes the call to m, and reports whether m accepted it.
func (c *call) send(m *member) bool {
	c.by = m
	switch {
	case !m.running():
		return false
	case c.put:
		cmd := command{number: c.number, key: c.key}
		if !m.node.propose(c, cmd.encode(c.cs.size)) {
			return false
		}
		c.cs.c.report.Proposals++
		return true
	}
	return m.node.read(c)
}

// done completes the call. A response after the timeout is ignored.
func (c *call) done(value uint64) {
	if c.over {
		return
	}

	c.over = true
	c.got = value
	c.end = c.cs.tick()
	c.took = c.cs.c.net.Now() - c.at

	r := &c.cs.c.report
	if c.put {
		r.Acked++
	} else {
		r.Reads++
	}

	if t := c.cs.c.trial; t != nil {
		t.load.answered(c)
		return
	}

	if c.put && c.cs.c.cfg.hasFastFollowers() && c.cs.readBackRNG.IntN(2) == 0 {
		c.cs.readBack(c)
	}
	c.next()
}
