package sim

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// Port is the simulated endpoint of one incarnation of a member. It implements [fabric.Port], but
// only the goroutine that drives the network may use it.
type Port struct {
	n    *Network
	m    *member
	rank int
	h    fabric.Handler
	inc  uint64

	known []*link // link to the latest incarnation of each peer, indexed like Network.members
	out   []*link // link that is in use for each peer, indexed like Network.members
	peers []fabric.LinkStats
	row   *fabric.Row // latest row, or nil
	// published counts the successful Publish calls.
	published uint64

	dead        bool
	paused      bool
	stalls      int
	held        []event // events buffered during a pause
	heldPackets int     // number of packets in held

	touched  []touch      // send queues used by the current Send
	accepted []*packetRun // frames of the current Send, if there is a Medium
	nic      nic
	wire     uint64 // total bytes transmitted; see WireBytes
	hostFree int64  // when the CPU finishes processing received frames
}

// touch identifies the consecutive frames that one Send adds to one lane of one link.
type touch struct {
	l     *link
	lane  int
	first uint64
}

var (
	_ fabric.Port          = (*Port)(nil)
	_ fabric.StatsReporter = (*Port)(nil)
)

func (p *Port) grow(members int) {
	for len(p.known) < members {
		p.known = append(p.known, nil)
		p.out = append(p.out, nil)
		p.peers = append(p.peers, fabric.LinkStats{})
	}
}

// ID returns the member's ID.
func (p *Port) ID() fabric.MemberID { return p.m.id }

// Incarnation returns the port's incarnation, which starts at 1.
func (p *Port) Incarnation() uint64 { return p.inc }

// Capabilities implements [fabric.Port].
func (p *Port) Capabilities() fabric.Capabilities {
	c := &p.n.cfg
	m := &p.n.cfg.Medium
	caps := fabric.Capabilities{
		Name:          "sim",
		MaxFrame:      c.MaxFrame,
		TicketTimeout: c.TicketTimeout,
	}
	if p.n.hasMedium() {
		caps.Name += "/" + m.Name
	}
	return caps
}

// Now implements [fabric.Port]. It returns the virtual time with the member's clock offset and
// drift applied.
func (p *Port) Now() fabric.Time {
	drift := float64(p.n.now) * p.m.drift
	return fabric.Time{
		Nanos:   p.n.now + int64(p.m.offset) + int64(drift),
		Error:   p.n.cfg.Faults.ClockError,
		Logical: p.n.cfg.Medium.Unsynchronised,
	}
}

// After schedules f to run after d of virtual time. The call is dropped if the member dies, and
// delayed while it is paused.
func (p *Port) After(d time.Duration, f func()) {
	ev := p.n.schedule(p.n.now+int64(d), evCall)
	ev.call = f
	ev.port = p
}

// Close implements [fabric.Port]. It sends a close notification to each peer.
func (p *Port) Close() error {
	if p.dead {
		return nil
	}

	for _, l := range p.out {
		if l == nil {
			continue
		}
		p.n.loseAll(l, fabric.ErrClosed)
		p.n.packet(l, event{kind: evBye, link: l})
	}

	p.die()
	p.n.allPathsBroken(p) // The notifications may be lost.
	return nil
}

func (p *Port) die() {
	p.dead = true
	p.paused = false
	p.held = nil
	p.nic = nic{}
}

// WireBytes returns the total bytes of frames, rows and acks that the port has transmitted. It
// includes 32 bytes of overhead for each, and counts retransmitted and lost packets.
func (p *Port) WireBytes() uint64 { return p.wire }

// Stats implements [fabric.StatsReporter].
func (p *Port) Stats(dst []fabric.LinkStats) []fabric.LinkStats {
	for r := range p.peers {
		if r == p.rank {
			continue
		}

		s := *p.stats(r)
		s.Peer = p.n.members[r].id
		if l := p.out[r]; l != nil {
			s.Up = l.up
			s.Incarnation = l.to.inc
			for i := range s.Lane {
				ln := &l.lanes[i]
				s.Lane[i].Queued = ln.queued
				s.Lane[i].QueuedBytes = ln.bytes
				s.Lane[i].CreditBytes = max(0, p.n.cfg.QueueBytes-ln.bytes)
				s.Lane[i].RTT = time.Duration(ln.rtt)
				s.RTT = max(s.RTT, time.Duration(ln.rtt))
			}
		}
		dst = append(dst, s)
	}
	return dst
}

func (p *Port) stats(rank int) *fabric.LinkStats { return &p.peers[rank] }
