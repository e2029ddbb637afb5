package simulate

import (
	"bytes"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Relays are connections that pass other members: streams that keep their order and lose nothing while
// there is a way, and end when there is none.

const (
	// handshake is how long a connection takes to be there, lookEvery how often its way is looked
	// at, relayLinger how long it is kept after it is needed no more.
	handshake   = 5 * time.Millisecond
	lookEvery   = 50 * time.Millisecond
	relayLinger = 2 * time.Second
)

// relayed is one end of such a connection.
type relayed struct {
	n, to   *node
	up      bool
	sent    []fabric.Resolution // what the peer has not acknowledged
	arrival time.Duration       // of the last thing sent
	needed  time.Duration       // when it was last
}

// relayPort is a node's port for them.
type relayPort struct {
	n    *node
	ends map[*node]*relayed
}

// relay has a connection to a peer opened, if that is wanted.
func (n *node) relay(peer fabric.MemberID) {
	r, ok := n.eng.Reach(peer)
	m := n.c.member(peer)
	if !ok || !r.Apart || m == nil || m.dead || n.relays.ends[m.node] != nil {
		return
	}
	a, b := &relayed{n: n, to: m.node}, &relayed{n: m.node, to: n}
	n.relays.ends[b.n], b.n.relays.ends[a.n] = a, b
	n.c.net.After(handshake+4*n.c.base.Delay, func() { a.look(b) })
}

// wanted: an end needs the connection, or did so a moment ago.
func (e *relayed) wanted() bool {
	now := e.n.c.net.Now()
	if r, _ := e.n.eng.Reach(e.to.m.id); r.Apart {
		e.needed = now
	}
	return now-e.needed < relayLinger
}

// look has both ends know whether there is a way, until nobody wants the connection.
func (e *relayed) look(o *relayed) {
	c := e.n.c
	lives := e.n.m.node == e.n && !e.n.m.dead && o.n.m.node == o.n && !o.n.m.dead
	here, there := e.wanted(), o.wanted()
	up := lives && (here || there) && c.way(e.n.m, o.n.m) && c.way(o.n.m, e.n.m)
	e.set(up)
	o.set(up)
	if lives && (here || there) {
		c.net.After(lookEvery, func() { e.look(o) })
		return
	}
	delete(e.n.relays.ends, o.n)
	delete(o.n.relays.ends, e.n)
}

func (e *relayed) set(up bool) {
	if e.up == up || e.n.m.dead || e.n.m.node != e.n {
		return
	}
	e.up = up
	if !up {
		lost := e.sent
		e.sent = nil
		for i := range lost {
			lost[i].Err = fabric.Lost(fabric.ErrLinkDown)
		}
		e.n.Resolve(lost)
	}
	e.n.link(e.to.m.id, relayRoute, fabric.LinkState{Up: up, Incarnation: e.to.inc})
}

// way reports whether what one member sends gets to another by way of others.
func (c *cluster) way(from, to *member) bool {
	seen, next := map[*member]bool{from: true}, []*member{from}
	for len(next) > 0 {
		m := next[0]
		next = next[1:]
		for _, o := range c.members {
			if seen[o] || o.dead || c.cut[[2]*member{m, o}] > 0 || m == from && o == to {
				continue
			}
			if o == to {
				return true
			}
			if o.paused == 0 {
				seen[o], next = true, append(next, o)
			}
		}
	}
	return false
}

// pass has something arrive at the other end, after what was sent before it.
func (e *relayed) pass(arrive func()) {
	c := e.n.c
	e.arrival = max(e.arrival, c.net.Now()+2*c.base.Delay)
	e.to.sim.After(e.arrival-c.net.Now(), func() {
		if e.up && e.to.m.node == e.to {
			arrive()
		}
	})
}

func (p *relayPort) Send(batch []fabric.Outgoing) error {
	se := &fabric.SendError{}
	for i := range batch {
		o := &batch[i]
		for k, to := range o.To {
			e := p.ends[p.n.c.member(to).node]
			if e == nil || !e.up {
				se.Refused = append(se.Refused, fabric.Refusal{Index: i, To: to, Ticket: o.Ticket, Err: fabric.ErrLinkDown})
				continue
			}
			f := fabric.Frame{Patch: bytes.Clone(o.Patch[k]), Body: bytes.Clone(o.Body)}
			f.Class, f.Lane, f.Stream, f.Timestamp = o.Class, o.Lane, o.Stream, o.Timestamp
			if !o.Timestamp.IsZero() {
				f.Has = fabric.HasTimestamp
			}
			r := fabric.Resolution{To: to, Ticket: o.Ticket, Lane: o.Lane}
			e.sent = append(e.sent, r)
			p.n.c.report.Relayed++
			e.pass(func() {
				e.to.deliver(p.n.m.id, []fabric.Frame{f}, relayRoute)
				p.n.sim.After(2*p.n.c.base.Delay, func() {
					if e.up && len(e.sent) > 0 { // acks keep the order
						e.sent = e.sent[1:]
						p.n.Resolve([]fabric.Resolution{r})
					}
				})
			})
		}
	}
	if len(se.Refused) > 0 {
		return se
	}
	return nil
}

func (p *relayPort) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	row.Sections = bytes.Clone(row.Sections)
	for _, to := range prompt {
		if e := p.ends[p.n.c.member(to).node]; e != nil && e.up {
			e.pass(func() { e.to.takeRow(&row, relayRoute) })
		}
	}
	return nil
}

func (p *relayPort) Capabilities() fabric.Capabilities { return p.n.sim.Capabilities() }
func (p *relayPort) Now() fabric.Time                  { return p.n.sim.Now() }
func (p *relayPort) Close() error                      { return nil }
