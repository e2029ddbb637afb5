package multiraft

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/timing"
	core "github.com/raftdv/dv/internal/core/multiraft"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// protocol is the name under which hosts run on the mesh.
const protocol = "multiraft"

// logInterval is the minimum time between two log messages about rejected frames.
const logInterval = time.Second

var groupsPrefix = [][]byte{{wire.MarkerMultiraft}}

// A hostNetwork connects a host to the mesh. It passes the frames of the groups to the inbox, and those of
// snapshots to their transfers. It is safe for concurrent use.
//
// All frames are of fabric.ClassUnordered. Raft and the transfers tolerate the reordering at a change
// of route, and must not wait for a failed route to drain.
type hostNetwork struct {
	lg         *slog.Logger
	inbox      *inbox
	transfers  *snapshot.Transfers
	fail       func(error) // stops the host
	port       *network.Port
	rejectedAt timing.Instant

	mu    sync.Mutex // guards peers
	peers map[fabric.MemberID]*snapshotPeer
}

var (
	_ network.ProcessWatcher  = (*hostNetwork)(nil)
	_ network.ListenerWatcher = (*hostNetwork)(nil)
)

// open starts the mesh. The fields up to fail must be set.
func (n *hostNetwork) open(self mesh.Identity, cfg mesh.Config) error {
	// A callback that arrives before Open has returned waits in n.peer until the port is known.
	n.mu.Lock()
	defer n.mu.Unlock()

	port, err := network.Open(network.Identity(self), network.Config(cfg), n)
	if err != nil {
		return err
	}

	n.port = port
	n.peers = map[fabric.MemberID]*snapshotPeer{}
	for id := range cfg.Peers {
		n.peers[id] = newSnapshotPeer(port, id)
	}
	return nil
}

// close closes the mesh and ends all transfers. The inbox must be closed, so that no delivery blocks.
func (n *hostNetwork) close() {
	n.port.Close()

	n.mu.Lock()
	for _, p := range n.peers {
		p.cancel()
	}
	n.mu.Unlock()

	n.transfers.Stop()
}

func (n *hostNetwork) addPeer(id fabric.MemberID, url string) error {
	n.mu.Lock()
	if n.peers[id] == nil {
		n.peers[id] = newSnapshotPeer(n.port, id)
	}
	n.mu.Unlock()

	return n.port.AddPeer(id, url)
}

func (n *hostNetwork) removePeer(id fabric.MemberID) {
	n.port.RemovePeer(id)

	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.peers[id]; p != nil {
		p.cancel()
		delete(n.peers, id)
	}
}

// peer returns the peer with the given ID, or nil.
func (n *hostNetwork) peer(id fabric.MemberID) *snapshotPeer {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.peers[id]
}

// send sends a frame of the core. It reports a refusal like a loss.
func (n *hostNetwork) send(f core.Frame) {
	out := fabric.Outgoing{To: []fabric.MemberID{f.To}, Prefix: groupsPrefix, Body: f.Body, Lane: f.Lane}

	// A ticket of 0 asks for no outcome, so it must stay 0.
	if f.Ticket != 0 {
		out.Ticket = wire.MultiraftTickets.Ticket(f.Ticket)
	}

	err := n.port.Send([]fabric.Outgoing{out})
	if err != nil && f.Ticket != 0 {
		n.inbox.addOutcome(f.To, f.Ticket, false)
	}
}

// Deliver implements fabric.Handler.
func (n *hostNetwork) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for i := range frames {
		if err := n.receive(from, &frames[i]); err != nil {
			n.reject(from, err)
		}
	}
}

func (n *hostNetwork) receive(from fabric.MemberID, f *fabric.Frame) error {
	if bytes.Equal(f.Prefix, groupsPrefix[0]) {
		n.inbox.addFrame(from, f.Body)
		return nil
	}
	if !snapshot.IsFrame(f) {
		return errors.New("the frame belongs to no group and no snapshot: give each cluster its own ClusterID")
	}

	if p := n.peer(from); p != nil {
		return n.transfers.Receive(p, f)
	}
	return nil
}

// reject logs a malformed frame.
func (n *hostNetwork) reject(from fabric.MemberID, err error) {
	if n.rejectedAt.Every(time.Now(), logInterval) {
		n.lg.Warn("rejected a frame from peer", slog.String("remote-peer-id", from.String()), slog.Any("error", err))
	}
}

// Resolve implements fabric.Handler.
func (n *hostNetwork) Resolve(settled []fabric.Resolution) {
	for _, s := range settled {
		owner, number := wire.SplitTicket(s.Ticket)
		switch owner {
		case wire.MultiraftTickets:
			n.inbox.addOutcome(s.To, number, s.Acked())
		case wire.SnapshotTickets:
			n.transfers.Settled(s.Ticket, !s.Acked())
		}
	}
}

// Link implements fabric.Handler.
func (n *hostNetwork) Link(id fabric.MemberID, state fabric.LinkState) {
	p := n.peer(id)
	if p == nil {
		return
	}

	p.up.Store(state.Up)
	if state.Up {
		// A new incarnation has none of the chunks that were sent to an earlier one.
		p.incarnation.Store(state.Incarnation)
		n.transfers.CancelSends(id, state.Incarnation, fmt.Errorf("host %s was restarted", id))
	}
}

// Gap implements fabric.Handler. The sender learns of the loss too, and handles it.
func (n *hostNetwork) Gap(fabric.MemberID, fabric.Gap) {}

// Row implements fabric.Handler. Hosts publish no rows.
func (n *hostNetwork) Row(fabric.MemberID, fabric.Row) {}

// Exited implements network.ProcessWatcher.
func (n *hostNetwork) Exited(id fabric.MemberID) {
	// The peer's snapshots must make room for those of the leaders that replace it.
	n.transfers.CancelReceives(id, fmt.Errorf("host %s exited", id))
	n.inbox.add(event{kind: eventExited, peer: id})
}

// Unavailable implements network.ProcessWatcher.
func (n *hostNetwork) Unavailable(id fabric.MemberID, why error) {
	n.transfers.CancelSends(id, 0, fmt.Errorf("host %s exited or was restarted: %w", id, why))
}

// ListenerFailed implements network.ListenerWatcher.
func (n *hostNetwork) ListenerFailed(err error) {
	n.fail(fmt.Errorf("multiraft: accept connections from other hosts: %w", err))
}
