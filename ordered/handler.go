package ordered

import (
	"bytes"
	"errors"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network"
)

// handler implements fabric.Handler by queuing the port's callbacks as inputs to the group.
type handler struct {
	loop     *loop
	events   *eventQueue
	refusals *peerSet
}

var _ network.ProcessWatcher = handler{}

// Deliver implements fabric.Handler. It blocks while the queues are full.
func (h handler) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	l := h.loop
	l.mu.Lock()
	for i := range frames {
		// The port reuses the body's memory when Deliver returns.
		f := fabric.Frame{Header: frames[i].Header, Body: bytes.Clone(frames[i].Body)}
		if f.Class < fabric.ClassAgreed {
			// No window limits these frames, so blocking the port is their only back-pressure.
			h.waitNotFull(from)
			l.unordered++
		}
		l.add(input{kind: inputFrame, from: from, frame: f})
	}
	l.workIfFree()
	l.mu.Unlock()
}

// waitNotFull blocks until the event queue can accept another FIFO or unordered frame. The caller
// must hold the loop's mutex.
func (h handler) waitNotFull(from fabric.MemberID) {
	l := h.loop
	for h.events.isFull(l.unordered) && !l.stopped {
		l.workIfFree()
		if l.stopped {
			return // workIfFree may have released mu, and nothing would wake this goroutine any more.
		}

		// The peer's heartbeats may be stuck behind this call, which must not get it suspected.
		l.blocked[from]++
		if l.unordered > 0 {
			l.progress.Wait() // wait for the queued frames to reach the event queue
		} else {
			l.mu.Unlock()
			h.events.wait()
			l.mu.Lock()
		}

		l.blocked[from]--
		if l.blocked[from] == 0 {
			delete(l.blocked, from)
		}
	}
}

// Gap implements fabric.Handler. It does nothing, because the port also reports each loss to the
// sender, which handles it.
func (h handler) Gap(fabric.MemberID, fabric.Gap) {}

// Row implements fabric.Handler.
func (h handler) Row(from fabric.MemberID, row fabric.Row) {
	row.Owner = from
	row.Sections = bytes.Clone(row.Sections)
	h.loop.input(input{kind: inputRow, row: row})
}

// Resolve implements fabric.Handler.
func (h handler) Resolve(settled []fabric.Resolution) {
	l := h.loop
	l.mu.Lock()
	for _, r := range settled {
		l.add(input{kind: inputSettled, settled: r})
	}
	l.workIfFree()
	l.mu.Unlock()
}

// Link implements fabric.Handler.
func (h handler) Link(peer fabric.MemberID, state fabric.LinkState) {
	h.loop.input(input{kind: inputLink, from: peer, up: state.Up})
}

// Exited implements network.ProcessWatcher. It does nothing, because the peer's link goes down too.
func (h handler) Exited(fabric.MemberID) {}

// Unavailable implements network.ProcessWatcher.
func (h handler) Unavailable(peer fabric.MemberID, why error) {
	if errors.Is(why, network.ErrUnknownMember) {
		h.refusals.add(peer)
	}
}
