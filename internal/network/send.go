package network

import (
	"errors"
	"fmt"
	"sync"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network/reach"
)

// MaxTicket is the largest ticket that [Port.Send] accepts. The port uses the others itself.
const MaxTicket = 1<<63 - 1

// maxFabrics is the number of known fabrics, plus the relay and bulk fabrics.
const maxFabrics = 6

var errTicket = fmt.Errorf("%w: the ticket exceeds mesh.MaxTicket", fabric.ErrBadFrame)

// Send implements [fabric.Port]. A destination without a route is refused with [fabric.ErrLinkDown].
// Frames in the bulk lane prefer the stream fabric to datagrams, and avoid Config.Priority.
func (p *Port) Send(batch []fabric.Outgoing) error {
	var refusals fabric.Refusals
	refusals.Check(batch, &p.caps, p.closed.Load())

	parts := partsPool.Get().(*batchParts)
	defer partsPool.Put(parts)

	for i := range batch {
		if refusals.Skip(i) {
			continue
		}
		for k, to := range batch[i].To {
			if err := p.sendTo(parts, batch, i, k); err != nil {
				refusals.Add(i, &batch[i], to, err)
			}
		}
	}

	for i, f := range p.links.fabrics {
		parts[i].flush(f.Port, &refusals)
	}
	return refusals.Err()
}

// sendTo routes batch[i] for its k-th destination. It sends a FIFO frame at once, and adds any other
// to the part for its fabric.
func (p *Port) sendTo(parts *batchParts, batch []fabric.Outgoing, i, k int) error {
	frame := &batch[i]
	peer := p.peer(frame.To[k])
	if peer == nil {
		return fmt.Errorf("%w: %s", fabric.ErrUnknownPeer, frame.To[k])
	}
	if frame.Ticket > MaxTicket {
		return errTicket
	}
	if frame.Class == fabric.ClassFIFO {
		return p.fifo.send(peer, narrow(frame, k, k+1))
	}

	size := len(frame.Body)
	if frame.Prefix != nil {
		size += len(frame.Prefix[k])
	}
	f := peer.fabricFor(frame.Lane, size)
	if f == nil {
		return fabric.ErrLinkDown
	}

	parts[f.Index].add(frame, i, k)
	return nil
}

// fabricFor returns the fabric for a frame to the peer, or nil if there is none.
func (p *portPeer) fabricFor(lane fabric.Lane, size int) *Fabric {
	fabrics := p.port.links.fabrics
	route := int(p.route.Load())
	if route == reach.None {
		return nil
	}
	if lane != fabric.LaneBulk && size <= fabrics[route].MaxFrame {
		return fabrics[route] // The usual case needs no lock.
	}

	p.port.mu.Lock()
	defer p.port.mu.Unlock()
	if lane == fabric.LaneBulk {
		route = p.port.router.BulkPort(p.port.now(), p.id, size)
	} else {
		route = p.port.router.PortFor(p.id, size)
	}

	switch {
	case route == reach.None:
		return nil
	case lane == fabric.LaneBulk:
		return p.links.BulkFabric(fabrics[route])
	}
	return fabrics[route]
}

// narrow returns frame with only the destinations frame.To[from:to].
func narrow(frame *fabric.Outgoing, from, to int) fabric.Outgoing {
	narrowed := *frame
	narrowed.To = frame.To[from:to]
	if frame.Prefix != nil {
		narrowed.Prefix = frame.Prefix[from:to]
	}
	return narrowed
}

// batchParts divides the batch of one call of Send by fabric.
type batchParts [maxFabrics]batchPart

var partsPool = sync.Pool{New: func() any { return new(batchParts) }}

// A batchPart holds the frames of a batch that go over one fabric.
type batchPart struct {
	frames  []fabric.Outgoing
	indexes []int // for each frame, its index in the batch
	first   int   // position of the last frame's first destination in the original
}

// add adds frame, which has index i in the batch, for its k-th destination. Adjacent destinations
// stay in one frame, so that the port copies the body only once.
func (b *batchPart) add(frame *fabric.Outgoing, i, k int) {
	last := len(b.frames) - 1
	continues := last >= 0 && b.indexes[last] == i && b.first+len(b.frames[last].To) == k
	if continues {
		b.frames[last] = narrow(frame, b.first, k+1)
		return
	}

	b.frames = append(b.frames, narrow(frame, k, k+1))
	b.indexes = append(b.indexes, i)
	b.first = k
}

// flush sends the frames on port, records those that it refuses, and empties b.
func (b *batchPart) flush(port fabric.Port, refusals *fabric.Refusals) {
	if len(b.frames) == 0 {
		return
	}

	if failed, ok := errors.AsType[*fabric.SendError](port.Send(b.frames)); ok {
		for _, r := range failed.Refused {
			refusals.Add(b.indexes[r.Index], &b.frames[r.Index], r.To, r.Err)
		}
	}

	clear(b.frames) // The pool must not keep the caller's buffers alive.
	b.frames = b.frames[:0]
	b.indexes = b.indexes[:0]
}
