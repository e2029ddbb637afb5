package ibv

import (
	"fmt"
	"net/netip"
	"time"
)

// Active is the only port state in which a port carries traffic.
const Active = "active"

// TransportIB is the transport of InfiniBand and RoCE. Only its queue pairs can be connected by exchanging an [End].
const TransportIB = "InfiniBand"

// Port describes one port of an RDMA device.
type Port struct {
	Device string
	Number int
	// Transport is TransportIB, "iWARP" or "another transport".
	Transport string
	State     string // such as Active, "down" or "init" (no subnet manager)
	LID       uint16
	MTU       uint16
	GIDs      []GID
	// MaxRequests limits the send queue and the receive queue of a queue pair. MaxCompletions
	// limits their sum.
	MaxRequests    int
	MaxCompletions int
}

// GID is an address of a port.
type GID struct {
	Index   int
	Type    string // "RoCE v2", "RoCE v1" or "InfiniBand"
	Address netip.Addr
}

// Config configures a queue pair.
type Config struct {
	// Near is the memory that the peer writes to. Far is the source of writes to the same offsets
	// of the peer's Near. Both must be outside the Go heap and stay mapped until after Close.
	Near []byte
	Far  []byte
	// Sends limits the outstanding writes. Receives limits the incoming writes with Notify between
	// two calls of Poll, and further ones are delayed.
	Sends    int
	Receives int
	// Inline is the largest write that Post should copy. A driver may refuse that size, or grant
	// another.
	Inline int
}

// End holds the addressing information that a peer needs to connect to a queue pair.
type End struct {
	GID     [16]byte
	Address uint64 // address of Config.Near
	RKey    uint32
	Number  uint32
	PSN     uint32
	LID     uint16
	MTU     uint16
}

// Path holds the network parameters of a connection.
type Path struct {
	// Timeout applies to each attempt, and is rounded up to 4,096 ns × 2^n. The connection fails
	// after 1 + Retries attempts. Soft-RoCE treats 7 retries as unlimited.
	Timeout      time.Duration
	Retries      uint8
	TrafficClass uint8
	ServiceLevel uint8
}

// Write copies Far[Offset:Offset+Length] to the peer's Near.
type Write struct {
	ID        uint64 // any value except Received
	Offset    uint32
	Length    uint32
	Immediate uint32
	// Notify generates a completion with Immediate at the peer once this write and all earlier ones
	// have landed.
	Notify bool
	// Signal generates a local completion, which also covers all earlier writes.
	Signal bool
}

// Received is the ID of a completion caused by a peer's write with Notify.
const Received = 1<<64 - 1

// Completion reports a signaled write, a failed write, or a notification from the peer.
type Completion struct {
	ID        uint64
	Immediate uint32 // valid if ID is Received
	Status    Status
}

// Status is an ibv_wc_status value. Zero means success.
type Status uint32

const (
	// Flushed means that the write was outstanding when the connection failed for another reason.
	Flushed Status = 5
	// Forbidden means that the peer denied access to the target memory.
	Forbidden Status = 10
	// Unanswered means that the write was not acknowledged in time.
	Unanswered Status = 12
)

var statuses = map[Status]string{
	Flushed:    "discarded because the connection has failed",
	Forbidden:  "remote access denied",
	Unanswered: "timed out waiting for the peer's network card",
}

func (s Status) Error() string {
	if text := statuses[s]; text != "" {
		return "RDMA write: " + text
	}
	return fmt.Sprintf("RDMA write: status %d", uint32(s))
}
