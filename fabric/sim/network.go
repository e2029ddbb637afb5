package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Network is a simulated fabric.
//
// Invariant: every event is handled by the goroutine that calls Step, and an
// event is only ever scheduled at or after now.
type Network struct {
	cfg    Config
	rng    *rand.Rand
	q      queue
	now    int64
	hash   uint64
	events uint64

	members []*member // indexed by rank, which is the order of first Join
	rank    map[fabric.MemberID]int
	cut     map[[2]int]int // number of Cut calls in effect, by the indexes of sender and receiver
	faults  map[[2]fabric.MemberID]*Faults

	arena    []byte
	freeRuns []*packetRun // packetRun values kept for reuse
	wire     []byte       // scratch buffer for the encoder
	healed   bool         // Heal was called
}

type member struct {
	id   fabric.MemberID
	inc  uint64
	port *Port // port of the latest incarnation
	// Clock offset and drift, as set by SetClock.
	offset time.Duration
	drift  float64
}

// New returns a network without members, or an error if cfg is invalid.
func New(cfg Config) (*Network, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	n := &Network{
		cfg:    cfg.withDefaults(),
		rng:    rand.New(rand.NewPCG(cfg.Seed, 0x9e37_79b9_7f4a_7c15)),
		rank:   make(map[fabric.MemberID]int),
		cut:    make(map[[2]int]int),
		faults: make(map[[2]fabric.MemberID]*Faults),
	}
	n.mix(cfg.Seed)
	n.startNemesis()
	return n, nil
}

// Seed returns the seed of the run.
func (n *Network) Seed() uint64 { return n.cfg.Seed }

// Now returns the virtual time since the network was created.
func (n *Network) Now() time.Duration { return time.Duration(n.now) }

// Events returns the number of events processed so far.
func (n *Network) Events() uint64 { return n.events }

// At schedules f for virtual time t, or for now if t has passed.
func (n *Network) At(t time.Duration, f func()) {
	ev := n.schedule(int64(t), evCall)
	ev.call = f
}

// After schedules f to run after d of virtual time.
func (n *Network) After(d time.Duration, f func()) { n.At(n.Now()+d, f) }

func (n *Network) schedule(at int64, k kind) *event {
	ev := n.q.push(max(at, n.now))
	ev.kind = k
	return ev
}

// Step handles the next event. It reports whether there was one.
func (n *Network) Step() bool {
	if len(n.q.keys) == 0 {
		return false
	}

	at, ev := n.q.pop()
	n.now = at
	n.handle(&ev)
	return true
}

// Run processes all events up to virtual time until, and advances the clock to that time.
func (n *Network) Run(until time.Duration) {
	for len(n.q.keys) > 0 && n.q.keys[0].at <= int64(until) {
		n.Step()
	}
	n.now = max(n.now, int64(until))
}

// Advance runs the network for d of virtual time.
func (n *Network) Advance(d time.Duration) { n.Run(n.Now() + d) }

func (n *Network) handle(ev *event) {
	n.events++
	n.trace(ev)

	if p := ev.owner(); p != nil {
		if p.dead {
			return
		}
		if p.paused {
			p.hold(*ev)
			return
		}
	}
	if n.cutOff(ev) {
		return
	}

	l := ev.link
	switch ev.kind {
	case evFrames:
		n.frames(l, ev)
	case evAck:
		n.ack(l, ev)
	case evTimer:
		n.timer(l, ev.lane)
	case evRow:
		n.rowArrives(l, ev)
	case evRowAck:
		n.rowAck(l, ev)
	case evRowTimer:
		n.rowTimer(l)
	case evDrain:
		l.draining = false
		n.drain(l)
	case evUp:
		n.tryUp(l)
	case evCheck:
		n.check(l, ev.gen)
	case evBye:
		n.bye(l)
	case evCall:
		ev.call()
	case evNIC:
		ev.port.woken()
	}
}

// cutOff reports whether an arriving packet must be dropped because its link has been cut.
func (n *Network) cutOff(ev *event) bool {
	switch ev.kind {
	case evFrames, evRow, evBye:
		return n.isCut(ev.link.from, ev.link.to)
	case evAck, evRowAck:
		return n.isCut(ev.link.to, ev.link.from)
	}
	return false
}

// owner returns the port at which an event occurs, or nil.
func (ev *event) owner() *Port {
	switch ev.kind {
	case evFrames, evRow, evDrain, evBye:
		return ev.link.to
	case evAck, evTimer, evRowAck, evRowTimer, evUp, evCheck:
		return ev.link.from
	}
	return ev.port
}

// Join adds a member, or restarts one that was killed or closed, and connects it to all others. A
// member's incarnations are numbered from 1.
func (n *Network) Join(id fabric.MemberID, h fabric.Handler) (*Port, error) {
	if id == 0 || h == nil {
		return nil, fmt.Errorf("sim: cannot add member %s with handler %v: "+
			"the ID must not be 0 and the handler must not be nil", id, h)
	}

	r, known := n.rank[id]
	if !known {
		if m := &n.cfg.Medium; m.scheduled() && len(n.members) == m.slots() {
			return nil, fmt.Errorf("sim: member %s cannot join: network %s has only %d slots of %v in a cycle of "+
				"%v, and all time slots are assigned", id, m.Name, m.slots(), m.Slot, m.Cycle)
		}

		// A member keeps its rank and its clock across restarts.
		r = len(n.members)
		n.rank[id] = r
		n.members = append(n.members, &member{id: id, offset: n.drawOffset()})
	}

	m := n.members[r]
	if m.port != nil && !m.port.dead {
		return nil, fmt.Errorf("sim: member %s has joined already: kill or close it first", id)
	}
	m.inc++
	m.port = &Port{n: n, m: m, rank: r, h: h, inc: m.inc}

	for _, peer := range n.members {
		m.port.grow(len(n.members))
		peer.port.grow(len(n.members))
		if peer != m && !peer.port.dead {
			n.connect(m.port, peer.port)
		}
	}
	return m.port, nil
}

func (n *Network) drawOffset() time.Duration {
	if n.cfg.Faults.ClockError == 0 {
		return 0
	}
	return time.Duration((2*n.rng.Float64() - 1) * float64(n.cfg.Faults.ClockError))
}

// Port returns a member's latest port, or nil if the member never joined.
func (n *Network) Port(id fabric.MemberID) *Port {
	if r, ok := n.rank[id]; ok {
		return n.members[r].port
	}
	return nil
}

// port is like Port, but panics if the member never joined.
func (n *Network) port(id fabric.MemberID) *Port {
	p := n.Port(id)
	if p == nil {
		panic(fmt.Sprintf("sim: member %s never joined", id))
	}
	return p
}
