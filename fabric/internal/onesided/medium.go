package onesided

import (
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Medium is the mechanism by which members connect, wake each other and access each other's memory.
// Its methods must be safe for concurrent use.
type Medium interface {
	// Wakeups returns a counter that changes whenever this member is woken. To avoid missing a
	// wakeup, read the counter, check for work, and then pass the value to Sleep.
	Wakeups() uint32
	// Wake wakes this port's own reader.
	Wake()
	// Sleep blocks until Wakeups differs from seen. It may return early, and must return within a
	// second regardless of what peers do.
	Sleep(seen uint32)

	// Accept waits for the next incoming connection. It fails immediately after Close.
	Accept() (Conn, error)
	// Dial connects to the member at address.
	Dial(address string) (Conn, error)
	// Close stops accepting connections and unblocks Accept.
	Close()
	// Release frees the remaining resources. It is called after all goroutines of the port have
	// exited.
	Release()
}

// Conn is the connection on which two members perform the handshake. It stays open for the duration
// of their session.
//
// Only Close and SetDeadline may be called concurrently with other methods. The dialer calls
// Prepare, SendHello, Receive and Join in that order. The acceptor calls Receive, Prepare, Join and
// SendHello.
type Conn interface {
	SetDeadline(time.Time) error
	// Prepare allocates a segment for the peer to write to. It returns the details that the peer
	// must pass to Join.
	Prepare(size int) (details []byte, err error)
	// SendHello sends a handshake message, along with any handles (such as file descriptors) to the
	// resources that Prepare allocated.
	SendHello(b []byte) error
	// Send sends a message without any handles.
	Send(b []byte) error
	Receive() ([]byte, error)
	// Join combines the local and remote segments into a link. The size argument is the size of the
	// remote segment.
	Join(details []byte, size int) (*Link, error)
	// Wait blocks until the connection closes or the peer sends unexpected data.
	Wait() error
	// Close closes the connection. It may be called at any time and more than once.
	Close() error
	// Cleanup frees any prepared or received resources that did not become part of a link. It is
	// called once, after Close.
	Cleanup()
}

// Link holds the memory of one session.
type Link struct {
	// Local is the segment that the peer writes to, and Remote is the segment that this member
	// writes to.
	Local  []byte
	Remote []byte
	// WakePeer wakes the peer so that it checks its memory for new data.
	WakePeer func()
	// Release frees the memory. It is called once, when this member no longer uses the link.
	Release func()
	// Network is nil if Remote is the peer's actual memory. Otherwise, Network transfers the data
	// to the peer, and all frames and rows are encrypted first.
	Network Network
}

// Network transfers data to the peer when Link.Remote is only a local copy of the peer's segment.
// Transfers complete in the order of the calls, but their bytes may land in any order, so the
// receiver must consult Arrived instead of polling the memory. The methods must be safe for
// concurrent use.
type Network interface {
	// HasRoom reports whether the given number of slots can be sent now.
	HasRoom(slots int) bool
	// WriteSlot queues the transfer of a slot. b is part of Link.Remote and stays unchanged until
	// the peer has consumed it.
	WriteSlot(lane fabric.Lane, b []byte)
	// WriteCredit queues a flow-control record, which is written to the start of the peer's
	// segment. It replaces any record that has not been sent yet.
	WriteCredit(b []byte)
	// Flush sends the queued slots and credit. Link.WakePeer does the same and also wakes the peer.
	Flush()
	// WriteRow writes the row b to the peer's segment at the given offset and wakes the peer.
	WriteRow(at int, b []byte)
	Arrived() *Arrived
	// Stop is called when the session ends. After it returns, the peer cannot write to Link.Local.
	Stop()
}

// Arrived counts the ring buffer slots and rows that have been completely received from a peer.
type Arrived struct {
	Slots [fabric.Lanes]atomic.Uint64
	Rows  atomic.Uint64
}
