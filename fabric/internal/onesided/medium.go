package onesided

import (
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Medium is how the members of a port meet, wake each other, and write to each other's memory.
// All methods may be called concurrently.
type Medium interface {
	// Wakeups changes whenever somebody has rung this member. Whoever reads it, then looks for work and finds
	// none may sleep until it changes.
	Wakeups() uint32
	// Wake is for this port's own goroutines.
	Wake()
	// Sleep blocks until Rings is not seen any more, or may: it returns within a second whatever peers do.
	Sleep(seen uint32)

	// Accept waits for a member that dials. After Close it fails at once.
	Accept() (Conn, error)
	// Dial dials a member.
	Dial(address string) (Conn, error)
	// Close ends Accept.
	Close()
	// Release gives up the rest, in the end, when no goroutine of the port is left.
	Release()
}

// Conn is a meeting of two members, and lives as long as their session. Its methods but Close and SetDeadline
// are called one after the other: by who has dialled Prepare, Hello, Receive and Join, by the other one Receive, Prepare, Join and Hello.
type Conn interface {
	SetDeadline(time.Time) error
	// Prepare makes a segment for the peer to write to. details is what the peer's Join has to know of it.
	Prepare(size int) (details []byte, err error)
	// SendHello sends a message, and whatever else belongs to what Prepare has made.
	SendHello(b []byte) error
	// Send sends a message alone.
	Send(b []byte) error
	Receive() ([]byte, error)
	// Join makes a link of what both have prepared. size is that of the peer's segment.
	Join(details []byte, size int) (*Link, error)
	// Wait returns when the peer's process or port has ended, or has said what it should not.
	Wait() error
	// Close ends the connection; it may be called at any time, and more than once.
	Close() error
	// Cleanup gives up what was prepared or received and did not become a link. It is called once, in the end.
	Cleanup()
}

// Link is the memory of one session.
type Link struct {
	// Local is the segment that the peer writes to, Far the peer's.
	Local, Remote []byte
	// WakePeer has the peer look at its segment.
	WakePeer func()
	// Release is called once, when nobody here uses the memory any more.
	Release func()
	// Network is nil where Far is the peer's memory itself. Frames and rows that are given to a Network are always encrypted.
	Network Network
}

// Network brings to the peer what was written to Far, which is a copy then, in the order of the calls. What of it has arrived is not
// seen by looking at the memory: bytes may land in any order. All methods may be called concurrently.
type Network interface {
	// HasRoom reports whether so many slots can be sent now.
	HasRoom(slots int) bool
	// WriteSlot takes a slot, a part of Far, which stays as it is until the peer has taken it in.
	WriteSlot(lane fabric.Lane, b []byte)
	// WriteCredit takes the beginning of the segment, which replaces the last one.
	WriteCredit(b []byte)
	// Flush sends both. So does Link.Ring, and has the peer look.
	Flush()
	// WriteRow sends a row, which belongs to an offset of the segment, and has the peer look.
	WriteRow(at int, b []byte)
	Arrived() *Arrived
	// Stop is called when the session ends: from then on the peer writes nothing here.
	Stop()
}

// Arrived counts what is wholly there of what a peer has sent.
type Arrived struct {
	Slots [fabric.Lanes]atomic.Uint64
	Rows  atomic.Uint64
}
