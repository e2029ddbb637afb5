package fabric

import (
	"fmt"
	"strconv"
	"time"
)

// MemberID identifies a member of the cluster across restarts. Zero is not a valid ID.
type MemberID uint64

// String returns the ID as people know it. An ID of up to eight decimal digits was chosen by a programmer, and
// is returned in decimal. Any other is returned in hexadecimal with at least nine digits, which is how etcd
// prints the hashes that it uses as IDs. No two IDs have the same text.
func (id MemberID) String() string {
	const firstHexadecimal = 100_000_000
	if id < firstHexadecimal {
		return strconv.FormatUint(uint64(id), 10)
	}
	return fmt.Sprintf("%09x", uint64(id))
}

// MarshalText implements [encoding.TextMarshaler]. The encoding is hexadecimal for every ID, except that
// zero, which stands for no member, is encoded as empty text. The error is always nil.
func (id MemberID) MarshalText() ([]byte, error) {
	if id == 0 {
		return []byte{}, nil
	}
	return strconv.AppendUint(nil, uint64(id), 16), nil
}

// UnmarshalText implements [encoding.TextUnmarshaler]. It accepts a 64-bit hexadecimal number
// without a prefix, and decodes empty text as zero. For any other text, it returns an error and
// leaves the ID unchanged.
func (id *MemberID) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*id = 0
		return nil
	}

	n, err := strconv.ParseUint(string(text), 16, 64)
	if err != nil {
		return fmt.Errorf("fabric: invalid member ID %q: use up to 16 hexadecimal digits without a prefix", text)
	}
	*id = MemberID(n)
	return nil
}

// Lane is a priority level with its own queue and flow control. Frames are ordered within a lane,
// but not across lanes.
type Lane uint8

const (
	// LaneControl carries small, urgent messages such as votes, heartbeats and rejections.
	LaneControl Lane = iota
	// LaneAppend carries log entries.
	LaneAppend
	// LaneBulk carries snapshots.
	LaneBulk
	// Lanes is the number of lanes.
	Lanes = 3
)

var laneNames = [Lanes]string{"control", "append", "bulk"}

// String returns the lane's name as it appears in metrics and error messages.
func (l Lane) String() string {
	if l < Lanes {
		return laneNames[l]
	}
	return fmt.Sprintf("lane(%d)", uint8(l))
}

// Class is the delivery guarantee of a frame, such as FIFO or total order. The package named
// "ordered" enforces it. Ports carry it without interpreting it.
type Class uint8

// The delivery classes, named as in the Totem protocol.
const (
	ClassUnordered Class = iota
	ClassFIFO
	ClassAgreed
	ClassSafe
	classes
)

var classNames = [classes]string{"unordered", "fifo", "agreed", "safe"}

// String returns the name of the class.
func (c Class) String() string {
	if c < classes {
		return classNames[c]
	}
	return fmt.Sprintf("class(%d)", uint8(c))
}

// Port is one member's endpoint on a fabric. Its methods are safe for concurrent use. Each
// implementation has its own API for connecting to peers.
type Port interface {
	// Send queues a batch of frames without blocking. It returns nil if every frame was accepted
	// for every destination. Otherwise it returns a *SendError that lists the refusals.
	// [Handler.Resolve] later reports whether each accepted frame was acked or lost. It is not
	// called for refused frames. After Close, Send refuses the whole batch with ErrClosed.
	Send(batch []Outgoing) error

	// Publish replaces the caller's row. The row is sent immediately to the members listed in
	// prompt, in that order, and to all others within the port's configured RowInterval. Publish
	// returns ErrStaleRow if the version is not greater than the last one published, and
	// ErrTooLarge if the row exceeds MaxRowSections.
	Publish(row Row, prompt []MemberID) error

	// Capabilities returns the port's name and limits.
	Capabilities() Capabilities

	// Now returns the fabric's time, which never decreases. If the time is Logical, it jumps
	// forward when the host's clock is set forward (see [LocalClock]).
	Now() Time

	// Close reports all unacknowledged frames as lost with ErrClosed, waits for running handler
	// calls, and stops the port. No handler method is called after Close returns. Later calls of
	// Close have no effect.
	Close() error
}

// Handler receives data and events from a port. Calls of Deliver, Gap, Row and Link for the same
// peer are serialized. Calls for different peers may run concurrently, and Resolve may run
// concurrently with any method. The port holds no lock during a call.
type Handler interface {
	// Deliver receives frames from one peer, ordered by link sequence number within each lane. The
	// frames are valid only until Deliver returns.
	Deliver(from MemberID, frames []Frame)

	// Gap reports frames of one lane that will never be delivered. The port calls it at the point
	// where it would have delivered them.
	Gap(from MemberID, gap Gap)

	// Row receives a peer's latest row. Versions increase within an incarnation, but may be
	// skipped. The row's bytes are valid only until Row returns.
	Row(from MemberID, row Row)

	// Resolve reports whether sent frames were acked or lost. The slice is valid only until Resolve
	// returns.
	Resolve(settled []Resolution)

	// Link reports that a peer has become reachable or unreachable.
	Link(peer MemberID, state LinkState)
}

// Outgoing is a frame to send.
type Outgoing struct {
	// To lists the destinations. It must not be empty or contain duplicates.
	To []MemberID
	// Prefix optionally holds, for each element of To, up to MaxPrefix bytes that precede Body and
	// are sent to that destination only. They arrive as Frame.Prefix.
	Prefix [][]byte
	// Body is the payload that all destinations receive.
	Body []byte

	Lane  Lane
	Class Class
	// Kind is the frame's type. The zero value means KindData.
	Kind Kind
	// Stream is a sequence number that the caller assigns per origin and class. All destinations
	// receive the same value, and ports do not interpret it.
	Stream uint64
	// Timestamp is optional. A zero value is not transmitted.
	Timestamp Timestamp
	// Ticket is a caller-chosen ID under which [Handler.Resolve] reports whether the frame was
	// acknowledged or lost. If Ticket is 0, only a loss is reported.
	Ticket uint64
}

// Frame is a received frame. Its payload consists of Prefix, which is addressed to this receiver
// alone, followed by Body, which all destinations share.
type Frame struct {
	Header
	Prefix []byte
	Body   []byte
}

// Gap describes frames of one lane that will never be delivered, namely those with link sequence
// numbers First through First+Count-1.
//
// Link sequence numbers start at 1 for each lane and each pair of sender and receiver incarnations.
// A refused frame consumes no number, and reconnecting does not reset the numbers. The deliveries
// and gaps of a lane therefore cover 1, 2, 3 and so on without holes or overlaps. A frame whose
// ticket resolved as lost may still be delivered, in which case no gap includes it. A frame is
// never delivered to two incarnations of its receiver.
type Gap struct {
	Lane  Lane
	First uint64
	Count uint64
}

// Resolution reports whether one sent frame, identified by Ticket, was acked by one destination or
// was lost.
type Resolution struct {
	To     MemberID
	Ticket uint64
	Lane   Lane
	// Err is nil if the frame was acked. Otherwise it wraps ErrLost and the reason for the loss.
	Err error
}

// Acked reports whether the frame reached the receiver's memory.
func (r Resolution) Acked() bool { return r.Err == nil }

// LinkState is the state of the link to one peer.
type LinkState struct {
	// Up reports whether frames can be sent to the peer.
	Up bool
	// Incarnation is the peer's incarnation, or 0 if it is unknown.
	Incarnation uint64
	// Err is the reason why the link is down. It is nil if Up is true.
	Err error
}

// Time is a reading of a fabric's clock.
type Time struct {
	// Nanos is the number of nanoseconds since the fabric's epoch.
	Nanos int64
	// Error is the maximum error of Nanos. It is meaningless if Logical is true.
	Error time.Duration
	// Logical is true if the members' clocks are not synchronized.
	Logical bool
}

// Capabilities holds the name and the limits of a port.
type Capabilities struct {
	// Name is the fabric's name in configuration and metrics, such as "udp" or "stream".
	Name string
	// MaxFrame is the maximum size of a frame's body plus its per-destination prefix, in
	// bytes.
	MaxFrame int
	// TicketTimeout is how long a frame waits for its ack while nothing else in its lane is
	// acknowledged. [MaxTimeoutFactor] limits the total wait.
	TicketTimeout time.Duration
}

// RowWithholder is implemented by ports that can stop sending the row to individual peers.
type RowWithholder interface {
	// WithholdRow stops (on is true) or resumes sending the caller's row to a peer. On resuming,
	// the port sends the latest row immediately. Rows are not withheld by default. The call has no
	// effect if the peer is not connected.
	WithholdRow(peer MemberID, on bool)
}

// ContactReporter is implemented by ports that track when they last heard from each peer. Each
// method returns the zero time if the event has not occurred.
type ContactReporter interface {
	// LastHeard returns when any data, even part of a frame, last arrived from the peer.
	LastHeard(peer MemberID) time.Time
	// LastAck returns when the peer last acknowledged any data, even part of a frame.
	LastAck(peer MemberID) time.Time
	// AckPendingSince returns the time since which the port has been waiting for an ack from the
	// peer without receiving any. It returns the zero time if no ack is outstanding.
	AckPendingSince(peer MemberID) time.Time
}

// StatsReporter is implemented by ports that keep statistics.
type StatsReporter interface {
	// Stats appends one entry per peer to dst and returns the extended slice.
	Stats(dst []LinkStats) []LinkStats
}

// LinkStats holds the statistics of the link to one peer. Counters never decrease while the port is
// open.
type LinkStats struct {
	Peer        MemberID
	Up          bool
	DownReason  error // why the link is down, if known
	Incarnation uint64
	// RTT is the smoothed round-trip time, measured on regular traffic. It is 0 if unknown.
	RTT time.Duration
	// BytesSent and BytesReceived count bytes on the wire.
	BytesSent     uint64
	BytesReceived uint64
	// DatagramsSent and DatagramsReceived count the fabric's transmission units, such as datagrams
	// or ring slots, if it has any.
	DatagramsSent     uint64
	DatagramsReceived uint64
	// Retransmissions counts transmission units that were sent again.
	Retransmissions uint64
	// PacketsResolved counts the packets sent that are known to have arrived or to be lost, and
	// PacketsLost counts the lost ones among them. Unlike Retransmissions, they leave out what is sent
	// again only because the peer is slow. A fabric may count only a sample, so use their ratio. Both stay
	// zero if the fabric cannot tell.
	PacketsResolved uint64
	PacketsLost     uint64
	// Refused counts received transmission units that were dropped because they failed
	// authentication, were replayed or were malformed.
	Refused uint64
	// RowsSent and RowsReceived count versions of rows.
	RowsSent     uint64
	RowsReceived uint64

	Lane [Lanes]LaneStats
}

// LaneStats holds the statistics of one lane of a link.
type LaneStats struct {
	Sent        uint64        // frames accepted by Send
	Delivered   uint64        // frames passed to Handler.Deliver
	Acked       uint64        // frames that the peer acknowledged
	Lost        uint64        // frames reported as lost
	NoCredit    uint64        // frames refused with ErrNoCredit
	Queued      int           // frames accepted but not yet acked
	QueuedBytes int           // the space that those frames occupy
	CreditBytes int           // bytes that Send can still accept
	RTT         time.Duration // smoothed time from send to ack, or 0 if unknown
	Gaps        uint64        // frames reported to Handler.Gap
}
