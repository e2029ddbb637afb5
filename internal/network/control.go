package network

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network/bootstrap"
	"github.com/raftdv/dv/internal/network/reach"
)

// A PeerHandler receives the events of one [Peer], and connects it to the program's router. Its
// methods are called concurrently, and must not remove a peer or close Links.
type PeerHandler interface {
	// Handshake reports what a process of the peer has announced, before any frame is exchanged on
	// the new connection. Calls of Handshake are serialized.
	Handshake(Process)
	// Connected reports that a direct control stream was established or authenticated. dialed is
	// true for a new stream that this member dialed.
	Connected(dialed bool)
	// Responded reports that a server responded at one of the peer's current URLs, with or without a
	// compatible mesh.
	Responded()
	// Failed reports a dial that failed while no control stream to the peer's URL was open.
	// notRunning is true if no process serves that URL, and the peer is not connected in another way.
	Failed(err error, notRunning bool)
	// Died reports that the process that last responded has exited. It is called once per process.
	Died()
	// SessionFailed reports a new reason why udp, shm or verbs cannot be used with the peer. The
	// reason has been logged.
	SessionFailed()

	// Status returns the result of reach.Router.Status for the peer, and the time on the router's
	// clock.
	Status() (s reach.Status, now time.Duration)
	// Sample calls reach.Router.Sample for the peer.
	Sample(port int, s reach.Sample)
}

// A Process describes one incarnation of a peer, as it announced itself in a handshake.
type Process = bootstrap.Process

// PeerHandler.Failed may report errors that wrap these.
var (
	// ErrNoMesh means that the server at the peer's URL does not run a mesh.
	ErrNoMesh = bootstrap.ErrNoMesh
	// ErrUnknownMember means that the peer has not added this member yet.
	ErrUnknownMember = bootstrap.ErrUnknownMember
	// ErrRemoved means that the peer reports that this member was removed from the cluster.
	ErrRemoved = bootstrap.ErrRemoved
)

// Incompatible reports whether a dial failed because the peer runs no mesh, or none with a common
// wire version and the required features.
func Incompatible(err error) bool { return bootstrap.Incompatible(err) }

// A controlHandler applies the events of one peer's control streams to its links, and passes them on
// to the program. It implements bootstrap.Handler.
type controlHandler struct{ peer *Peer }

func (h controlHandler) Handshake(process bootstrap.Process) {
	h.peer.handler.Handshake(process)
	if process.Disowned {
		h.peer.resetPorts()
	}
}

// resetPorts makes the ports forget the peer's highest incarnation, so that they accept a lower one.
func (p *Peer) resetPorts() {
	p.disconnect()

	for _, f := range p.links.fabrics {
		if f.stream == nil {
			continue
		}

		f.stream.AddPeer(p.id)
		if p.Paused() {
			f.stream.WithholdRow(p.id, true)
			if !p.Paused() { // The peer was resumed concurrently.
				f.stream.WithholdRow(p.id, false)
			}
		}
		if p.Context().Err() != nil { // The peer was removed concurrently.
			f.stream.RemovePeer(p.id)
		}
	}
}

func (h controlHandler) Connected(dialed bool) {
	h.peer.handler.Connected(dialed)
	h.peer.wantSessions() // The keys may have changed.
}

func (h controlHandler) Responded() { h.peer.handler.Responded() }

func (h controlHandler) Died() { h.peer.handler.Died() }

func (h controlHandler) Failed(err error, notRunning bool) { h.peer.handler.Failed(err, notRunning) }

// Link is called only if relays are enabled.
func (h controlHandler) Link() bootstrap.Link {
	s, now := h.peer.timedStatus()
	udp := h.peer.links.udp
	return bootstrap.Link{
		NeedsRelay:  s.NeedsRelay,
		Direct:      s.Direct,
		For:         now - s.Since,
		Relayed:     s.Up[h.peer.links.relay.Index],
		DatagramsUp: udp != nil && s.Up[udp.Index],
	}
}

func (h controlHandler) Relays() (direct bool, relays []fabric.MemberID) {
	unusable := func(id fabric.MemberID) bool {
		via := h.peer.links.peer(id)
		return via == nil || via.Provisional()
	}

	s := h.peer.status()
	return s.Direct, slices.DeleteFunc(s.Relays, unusable)
}
