package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
)

// This file keeps the frames of fabric.ClassFIFO in order when a route changes. Each fabric keeps
// its own order, so three rules suffice for each peer and lane:
//
//  1. The sender moves to another fabric only when every frame on the former one has been
//     acknowledged or reported lost.
//  2. An acknowledged frame may still be queued at the receiver. Frames on the new fabric therefore
//     name the last acknowledged frame of the former one, and the receiver delivers that first.
//  3. The receiver drops a frame that has been overtaken. By the first two rules, the sender has
//     reported it lost.

// A fifoTrailer follows the prefix of a FIFO frame, as three little-endian numbers.
type fifoTrailer struct {
	incarnation uint64 // of the sender
	number      uint64 // increases with every FIFO frame of that incarnation
	after       uint64 // number of a frame that must be delivered before this one, or 0
}

const fifoTrailerLen = 24

func (t fifoTrailer) append(prefix []byte) []byte {
	prefix = binary.LittleEndian.AppendUint64(prefix, t.incarnation)
	prefix = binary.LittleEndian.AppendUint64(prefix, t.number)
	return binary.LittleEndian.AppendUint64(prefix, t.after)
}

// cutTrailer removes the trailer from the prefix of f.
func cutTrailer(f *fabric.Frame) (fifoTrailer, error) {
	end := len(f.Prefix) - fifoTrailerLen
	if end < 0 {
		return fifoTrailer{}, fmt.Errorf("%w: a FIFO frame has no number", fabric.ErrMalformed)
	}

	b := f.Prefix[end:]
	f.Prefix = f.Prefix[:end]
	return fifoTrailer{
		incarnation: binary.LittleEndian.Uint64(b),
		number:      binary.LittleEndian.Uint64(b[8:]),
		after:       binary.LittleEndian.Uint64(b[16:]),
	}, nil
}

// A fifoSender numbers and tracks the FIFO frames of a Port. On the fabrics, a frame's ticket is
// MaxTicket plus its number.
type fifoSender struct {
	// mu guards the fields below and the fifoLanes of all peers. It is held while a port sends, so
	// that the port queues the frames in the order of their numbers.
	mu      sync.Mutex
	last    uint64               // the highest number so far
	pending map[uint64]fifoFrame // by number; bounded by the queues of the ports
	prefix  []byte               // reused
}

// A fifoFrame is a frame that has been neither acknowledged nor reported lost.
type fifoFrame struct {
	lane   *fifoLane
	ticket uint64 // the program's ticket
}

// fifoLanes is the sender's state for one incarnation of a peer.
type fifoLanes struct {
	incarnation uint64
	lanes       [fabric.Lanes]*fifoLane
}

// A fifoLane is the sender's state for one lane to one incarnation of a peer.
type fifoLane struct {
	fabric  *Fabric
	route   int32  // the peer's route when the router last chose fabric
	pending int    // unresolved frames, all of them on fabric
	failing bool   // the last resolved frame was lost
	acked   uint64 // number of the last acknowledged frame
	after   uint64 // the value of acked when fabric was chosen, or 0 once a later frame is acknowledged
}

// setIncarnation starts over with a new process of the peer, which must not wait for the frames that
// its predecessor has acknowledged.
func (s *fifoSender) setIncarnation(peer *fifoLanes, incarnation uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if peer.incarnation != incarnation {
		*peer = fifoLanes{incarnation: incarnation}
	}
}

// send sends a frame whose only destination is peer.
func (s *fifoSender) send(peer *portPeer, frame fabric.Outgoing) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.prefix = s.prefix[:0]
	if frame.Prefix != nil {
		s.prefix = append(s.prefix, frame.Prefix[0]...)
	}
	size := len(s.prefix) + fifoTrailerLen + len(frame.Body)

	lane := peer.sent.lanes[frame.Lane]
	if lane == nil {
		lane = new(fifoLane)
		peer.sent.lanes[frame.Lane] = lane
	}

	route := peer.route.Load()
	routed := peer.fabricFor(frame.Lane, size)
	if err := lane.choose(route, routed, size); err != nil {
		return err
	}

	s.last++
	sent := fifoFrame{lane: lane, ticket: frame.Ticket}
	trailer := fifoTrailer{incarnation: peer.port.self.Incarnation, number: s.last, after: lane.after}
	s.prefix = trailer.append(s.prefix)
	frame.Prefix = [][]byte{s.prefix}
	frame.Ticket = MaxTicket + s.last

	err := lane.fabric.Port.Send([]fabric.Outgoing{frame})
	if failed, ok := errors.AsType[*fabric.SendError](err); ok {
		return failed.Refused[0].Err
	}

	lane.pending++
	s.pending[s.last] = sent
	return nil
}

// choose sets l.fabric for a frame of the given size. route is the peer's current route, and routed
// is the router's choice for this frame, or nil.
func (l *fifoLane) choose(route int32, routed *Fabric, size int) error {
	switch {
	case routed == nil:
		return fabric.ErrLinkDown

	case routed == l.fabric:
		l.route = route
		return nil

	case l.pending == 0:
		l.fabric = routed
		l.route = route
		l.after = l.acked
		l.failing = false
		return nil

	case route != l.route:
		// A busy lane never drains by itself. It would stay on a slow fabric for good, or on a relay
		// until that is closed with frames in flight.
		return fabric.ErrNoCredit

	case l.failing || size > l.fabric.MaxFrame:
		return fabric.ErrNoCredit
	}

	// The lane has left the route for a large frame. It stays where it is until the next pause, or
	// frames of mixed sizes would each wait for a round trip.
	return nil
}

func isFIFOTicket(r fabric.Resolution) bool { return r.Ticket > MaxTicket }

// resolve records the outcomes of FIFO frames, and returns settled with the program's tickets.
func (s *fifoSender) resolve(settled []fabric.Resolution) []fabric.Resolution {
	if !slices.ContainsFunc(settled, isFIFOTicket) {
		return settled
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	translated := make([]fabric.Resolution, 0, len(settled))
	for _, r := range settled {
		if isFIFOTicket(r) {
			r.Ticket = s.settle(r.Ticket-MaxTicket, r.Acked())
		}
		if r.Ticket != 0 || !r.Acked() { // Without a ticket, only a loss is reported.
			translated = append(translated, r)
		}
	}
	return translated
}

// settle records the outcome of one frame, and returns the program's ticket.
func (s *fifoSender) settle(number uint64, acked bool) uint64 {
	frame := s.pending[number]
	delete(s.pending, number)

	frame.lane.pending--
	frame.lane.failing = !acked
	if acked {
		frame.lane.acked = max(frame.lane.acked, number)
		frame.lane.after = 0 // Later frames are queued behind this one.
	}
	return frame.ticket
}

// A fifoReceiver is the receiver's state for the FIFO frames of one peer.
type fifoReceiver struct {
	mu          sync.Mutex // guards the fields below, and is held while a FIFO frame is delivered
	incarnation uint64
	delivered   [fabric.Lanes]uint64 // number of the last frame
	progress    chans.Broadcast      // woken at each delivery
}

// deliverFIFO passes a FIFO frame to the handler when its turn has come.
func (p *portPeer) deliverFIFO(frame fabric.Frame) {
	trailer, err := cutTrailer(&frame)
	if err != nil {
		p.reject(err)
		return
	}

	r := p.received
	r.mu.Lock()
	defer r.mu.Unlock()

	if trailer.incarnation != r.incarnation {
		r.incarnation = trailer.incarnation
		clear(r.delivered[:])
	}
	last := &r.delivered[frame.Lane]
	isAhead := func() bool { return r.incarnation == trailer.incarnation && *last < trailer.after }
	if isAhead() {
		p.awaitFIFO(isAhead)
	}

	// The peer may have restarted during the wait. Numbers of different processes are unrelated.
	if r.incarnation == trailer.incarnation {
		if trailer.number <= *last {
			return
		}
		*last = trailer.number
	}

	p.deliver([]fabric.Frame{frame})
	r.progress.Wake()
}

// maxIdleChecks bounds the wait for a frame of the former fabric. That frame never comes if this
// member has acknowledged and then discarded it, as it does when it removes a peer. The wait ends once
// the handler has been found idle this many times, which takes at least a ticket timeout. A slow
// handler does not end it, because the frame may be queued behind the running call.
const maxIdleChecks = 100

// awaitFIFO waits while isAhead is true, up to maxIdleChecks or until the peer is removed. The caller
// must hold received.mu, which is released during the wait.
func (p *portPeer) awaitFIFO(isAhead func() bool) {
	r := p.received
	ctx := p.links.Context()

	// One ticker serves the whole wait, so that deliveries in other lanes cannot postpone the checks.
	checks := time.NewTicker(max(p.port.caps.TicketTimeout/maxIdleChecks, time.Millisecond))
	defer checks.Stop()

	for idleChecks := 0; isAhead() && idleChecks < maxIdleChecks && ctx.Err() == nil; {
		progress := r.progress.Next()

		r.mu.Unlock()
		select {
		case <-progress:
		case <-ctx.Done():
		case <-checks.C:
			if p.inHandler.Load() == 0 {
				idleChecks++
			}
		}
		r.mu.Lock()
	}
}
