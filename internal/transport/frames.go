package transport

import (
	"errors"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
)

// This file carries opaque frames for a program that does not consist of a single raft group. The
// frames use the same routes as raft's messages, including relays.

// A FrameHandler receives the opaque frames that peers send with [Transport.SendFrame], and the
// events that concern them. Its methods may be called concurrently.
type FrameHandler interface {
	// Deliver receives a frame. The body is valid only until Deliver returns. While Deliver blocks,
	// nothing else arrives from that peer.
	Deliver(from fabric.MemberID, body []byte)
	// Settled reports that the frame with the given ticket has reached the peer's memory, or may
	// have been lost. It must not block.
	Settled(to fabric.MemberID, ticket uint64, acked bool)
	// Exited reports that a process of the peer has exited. It must not block.
	Exited(peer fabric.MemberID)
}

const (
	// MaxFrameTicket is the largest ticket that SendFrame accepts.
	MaxFrameTicket = 1<<59 - 1
	// frameTickets is added to the tickets of opaque frames. The resulting range lies above the
	// tickets of package snapshot and below those of package peerhttp.
	frameTickets = 3 << 59
	// frameMarker is the prefix of an opaque frame.
	frameMarker = 0x85
)

var framePrefix = [][]byte{{frameMarker}}

var errNoFrameHandler = errors.New("the peer runs many raft groups, but this member runs a single one: give each cluster its own cluster ID")

func isOpaque(f *fabric.Frame) bool { return len(f.Prefix) == 1 && f.Prefix[0] == frameMarker }

func isFrameTicket(ticket uint64) bool { return ticket&^MaxFrameTicket == frameTickets }

// Incarnation returns the number that identifies this run of the member. It increases with every
// start.
func (t *Transport) Incarnation() uint64 { return t.incarnation }

// SendFrame sends a copy of body to a peer over its current route, and reports whether the frame
// was accepted. It never blocks. A frame is refused if the peer is unknown or unreachable, if the
// lane's queue is full, or if no fabric carries frames of that size.
//
// If the frame was accepted and ticket is not zero, Config.Frames.Settled is called exactly once
// with the ticket, which must not exceed MaxFrameTicket. Frames on one lane arrive in order unless
// the route changes.
func (t *Transport) SendFrame(to fabric.MemberID, lane fabric.Lane, body []byte, ticket uint64) bool {
	p := t.peers.get(types.ID(to))
	if p == nil || p.paused.Load() || ticket > MaxFrameTicket {
		return false
	}
	port := t.driver.port(p, func(e *engine.Engine, id fabric.MemberID) int { return e.Router().PortFor(id, len(body)+1) })
	if port == nil {
		p.metrics.SendFailed()
		return false
	}
	if ticket != 0 {
		ticket += frameTickets
	}
	f := fabric.Outgoing{To: []fabric.MemberID{to}, Prefix: framePrefix, Body: body, Lane: lane, Class: fabric.ClassFIFO, Ticket: ticket}
	if err := port.port.Send([]fabric.Outgoing{f}); err != nil {
		p.metrics.SendFailed()
		return false
	}
	p.metrics.SentBytes(len(body))
	return true
}

// SendSnapshotData sends a MsgSnap in the background to a peer that has Config.Frames set, where it
// is passed to Raft.Process. The snapshot's data is sent in chunks, and must not be modified until
// done has been called with the result. Several transfers to one peer may run at the same time.
func (t *Transport) SendSnapshotData(m *raftpb.Message, done func(error)) {
	p := t.peers.get(types.ID(m.GetTo()))
	if p == nil {
		done(errMemberNotFound)
		return
	}
	t.snapshots.sendFrames(p, splitData(m), done)
}

// deliverOpaque passes an opaque frame to the program.
func (r *receiver) deliverOpaque(p *peer, f *fabric.Frame) error {
	if r.cfg.Frames == nil {
		return errNoFrameHandler
	}
	r.cfg.Frames.Deliver(p.member, f.Body)
	return nil
}
