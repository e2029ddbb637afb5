package simulate

import (
	"bytes"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A relay is modeled as an ordered, lossless stream through other members. It stays up while a path
// exists and fails when none does.

const (
	// handshake is the time to establish a relay connection. lookEvery is the interval at which its
	// path is checked. relayLinger is how long an unneeded connection stays open.
	handshake   = 5 * time.Millisecond
	lookEvery   = 50 * time.Millisecond
	relayLinger = 2 * time.Second
)

// A relayEnd is one end of a relay connection.
type relayEnd struct {
	n, to   *node
	up      bool
	sent    []fabric.Resolution // unacknowledged frames
	arrival time.Duration       // arrival time of the last data sent on this connection
	needed  time.Duration       // last time at which the connection was needed
}

// A relayPort is a node's port for relay connections.
type relayPort struct {
	n    *node
	ends map[*node]*relayEnd
}

// relay opens a relay connection to peer if the engine needs one.
func (n *node) relay(peer fabric.MemberID) {
	if !n.options.Relays {
		return
	}

	r, ok := n.eng.Router().Status(peer)
	if !ok || !r.NeedsRelay {
		return
	}
	m := n.c.member(peer)
	if m == nil || m.dead || n.relays.ends[m.node] != nil {
		return
	}

	a := &relayEnd{n: n, to: m.node}
	b := &relayEnd{n: m.node, to: n}
	n.relays.ends[b.n] = a
	b.n.relays.ends[a.n] = b
	n.c.net.After(handshake+2*n.c.relayDelay(n.m, m), func() { a.look(b) })
}

// wanted reports whether this end needs the connection or needed it within relayLinger.
func (e *relayEnd) wanted() bool {
	now := e.n.c.net.Now()
	if r, _ := e.n.eng.Router().Status(e.to.m.id); r.NeedsRelay {
		e.needed = now
	}
	return now-e.needed < relayLinger
}

// look periodically updates the link state at both ends, until neither needs the connection.
func (e *relayEnd) look(o *relayEnd) {
	c := e.n.c

	// Both ends must be asked, because each records when it last needed the connection.
	here := e.wanted()
	there := o.wanted()
	lives := e.n.alive() && o.n.alive()
	keep := lives && (here || there)

	up := keep && c.hasRelayPath(e.n.m, o.n.m) && c.hasRelayPath(o.n.m, e.n.m)
	e.set(up)
	o.set(up)
	if keep {
		c.net.After(lookEvery, func() { e.look(o) })
		return
	}

	delete(e.n.relays.ends, o.n)
	delete(o.n.relays.ends, e.n)
}

// set reports a change of the link state to the node. A link that fails loses its unacknowledged frames.
func (e *relayEnd) set(up bool) {
	if e.up == up || !e.n.alive() {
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

// hasRelayPath reports whether from can reach to through other members.
func (c *cluster) hasRelayPath(from, to *member) bool {
	seen := map[*member]bool{from: true}
	next := []*member{from}
	for len(next) > 0 {
		m := next[0]
		next = next[1:]

		for _, o := range c.members {
			reachable := !o.dead && c.cut[[2]*member{m, o}] == 0
			isDirectLink := m == from && o == to
			if seen[o] || !reachable || isDirectLink {
				continue
			}
			if o == to {
				return true
			}
			if o.paused == 0 {
				seen[o] = true
				next = append(next, o)
			}
		}
	}
	return false
}

// pass calls arrive at the receiving end after the relay's delay, and after everything that was
// sent earlier has arrived.
func (e *relayEnd) pass(arrive func()) {
	c := e.n.c
	e.arrival = max(e.arrival, c.net.Now()+c.relayDelay(e.n.m, e.to.m))
	e.to.sim.After(e.arrival-c.net.Now(), func() {
		if e.up && e.to.m.node == e.to {
			arrive()
		}
	})
}

// send passes o to the other end, and acknowledges it after the way back.
func (e *relayEnd) send(o *fabric.Outgoing, prefix []byte) {
	f := fabric.Frame{Prefix: bytes.Clone(prefix), Body: bytes.Clone(o.Body)}
	f.Class = o.Class
	f.Lane = o.Lane
	f.Stream = o.Stream
	f.Timestamp = o.Timestamp
	if !o.Timestamp.IsZero() {
		f.Has = fabric.HasTimestamp
	}

	n := e.n
	r := fabric.Resolution{To: e.to.m.id, Ticket: o.Ticket, Lane: o.Lane}
	e.sent = append(e.sent, r)
	n.c.report.Relayed++

	acknowledge := func() {
		if e.up && len(e.sent) > 0 {
			e.sent = e.sent[1:] // Acknowledgements arrive in order.
			n.Resolve([]fabric.Resolution{r})
		}
	}
	e.pass(func() {
		e.to.deliver(n.m.id, []fabric.Frame{f}, relayRoute)
		n.sim.After(n.c.relayDelay(e.to.m, n.m), acknowledge)
	})
}

func (p *relayPort) Send(batch []fabric.Outgoing) error {
	se := &fabric.SendError{}
	for i := range batch {
		o := &batch[i]
		for k, to := range o.To {
			e := p.ends[p.n.c.member(to).node]
			if e == nil || !e.up {
				se.Refused = append(se.Refused, fabric.Refusal{
					Index:  i,
					To:     to,
					Ticket: o.Ticket,
					Err:    fabric.ErrLinkDown,
				})
				continue
			}
			e.send(o, o.Prefix[k])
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
