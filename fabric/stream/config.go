package stream

import (
	"cmp"
	"errors"
	"net"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/errlist"
)

// Queue holds the send limits of one lane for one peer.
type Queue struct {
	// Bytes limits the total size of the frames that are accepted but not yet reported as
	// acknowledged or lost. Each frame counts as its prefix and body plus 80 bytes. An empty lane
	// accepts a frame even if it exceeds the limit. The defaults are 1 MiB for the control lane, 64
	// MiB for the append lane and 8 MiB for the bulk lane.
	Bytes int
	// Frames limits the number of frames that are accepted but not yet reported as acknowledged or
	// lost. The default is 4096.
	Frames int
	// Window limits the bytes that are written to the connection but not yet acknowledged. Further
	// frames stay in the queue, where more urgent lanes can overtake them. On a slow link, the
	// append and bulk lanes use a smaller window, as the package documentation explains. The
	// defaults are 512 KiB for the control lane and 4 MiB for the other lanes. Window is capped at
	// half of Bytes, except with Config.Bulk.
	Window int
}

// Config configures a [Port]. Self and Incarnation are required. Any other field that is zero takes
// the default stated in its comment.
type Config struct {
	// Self is the ID of the local member.
	Self fabric.MemberID
	// Incarnation must be at least 1 and must increase each time the member restarts.
	Incarnation uint64
	// Queues holds the send limits, indexed by lane.
	Queues [fabric.Lanes]Queue
	// MaxFrame is the maximum size of a frame's per-destination prefix plus body in bytes. It must
	// be the same on all members. The default is 32 MiB.
	MaxFrame int
	// TicketTimeout is how long a connection may go without any new data being acknowledged before
	// its frames are reported as lost. The default is 5s.
	TicketTimeout time.Duration
	// KeepAlive is the approximate interval between keep-alives. The default is 200ms.
	KeepAlive time.Duration
	// IdleTimeout is how long a connection may be silent before the port closes it. The default is
	// 5s.
	IdleTimeout time.Duration
	// RowInterval is how long a row may be delayed for peers that are not listed in the prompt
	// argument of Publish. The default is 10ms.
	RowInterval time.Duration
	// ShortQueue keeps only a few milliseconds of data in the kernel, so that rows and the control
	// lane overtake the other lanes on a slow link. It suits connections whose socket priority
	// reserves a share of the network, and works only on Linux. Without such a share, other traffic
	// would take the room that the port leaves.
	ShortQueue bool
	// Bulk declares that the connections carry nothing urgent. Their windows then do not shrink to keep queues
	// short, and may be as large as Queue.Bytes. TicketTimeout can be short: it is extended by four round
	// trips, and IdleTimeout replaces it while acks arrive or, on Linux, TCP has no need to retransmit. After a
	// timeout, the link stays down until a new connection has carried 16 KiB.
	Bulk bool
	// Ticks, if not nil, replaces the port's timer for keep-alives and timeouts, so that a program needs
	// only one. It must deliver at least one tick per KeepAlive, and four per timeout. With Bulk, two per
	// TicketTimeout suffice.
	Ticks <-chan time.Time
	// Detached, if not nil, is called with a [*ConnError] when a connection has closed. It is
	// called without locks held, before the done channel from AttachSend or AttachReceive is
	// closed. It must not call Close.
	Detached func(peer fabric.MemberID, d Direction, why error)
}

// Default values for Config, and fixed limits.
const (
	defaultControlBytes  = 1 << 20
	defaultAppendBytes   = 64 << 20
	defaultBulkBytes     = 8 << 20
	defaultFrames        = 4096
	defaultControlWindow = 512 << 10
	defaultAppendWindow  = 4 << 20
	defaultBulkWindow    = 4 << 20
	defaultMaxFrame      = 32 << 20
	defaultTicketTimeout = 5 * time.Second
	defaultKeepAlive     = 200 * time.Millisecond
	defaultIdleTimeout   = 5 * time.Second
	defaultRowInterval   = 10 * time.Millisecond

	// ackDelay is how long the receiver may delay an ack so that it covers more frames.
	ackDelay = 20 * time.Millisecond
	// quietAfter is the pause after which the next frame is acknowledged at once.
	quietAfter = 4 * ackDelay
	// frameOverhead is the allowance for a frame's header that counts against Queue.Bytes.
	frameOverhead = 80
	// fragmentLen is the largest body that this port sends in one wire frame, and maxFragmentLen is
	// the largest that it accepts. Larger bodies are fragmented and acknowledged fragment by
	// fragment, so that the sender sees progress on a slow link. A fragment and its header fit in
	// one TLS record.
	fragmentLen    = 16000
	maxFragmentLen = 64 << 10
	// chunkLen is the size of the buffers in which frames are queued and written. It exceeds the
	// largest fragment.
	chunkLen = 72 << 10
	// shortChunkLen replaces chunkLen with Config.ShortQueue. It holds one fragment.
	shortChunkLen = 16 << 10
	// mergeLen is the largest write that is assembled by copying several chunks.
	mergeLen = 64 << 10
	// readLen is the size of the read buffer, which holds any valid wire frame.
	readLen = 128 << 10
	// deliverBatch is the maximum number of frames in one call to Handler.Deliver.
	deliverBatch = 256
	// resolveBatch is the maximum number of frames per lane in one call to Handler.Resolve.
	resolveBatch = 512
	// ackEvery is the number of unacknowledged bytes in one lane that triggers an immediate ack.
	ackEvery = 64 << 10
	// bulkAckEvery replaces ackEvery with Config.Bulk, whose windows do not shrink.
	bulkAckEvery = 512 << 10
	// rowWindow is the maximum number of unacknowledged rows on a connection. rowAckEvery is the
	// number of rows that triggers an immediate ack.
	rowWindow   = 16
	rowAckEvery = 4
	// maxRetainedReassembly is the largest reassembly buffer that each lane keeps for reuse. It holds the
	// largest request that etcd accepts by default. Growing a new buffer copies a frame several times.
	maxRetainedReassembly = 2 << 20
	// ticksPerTimeout is the minimum number of timeout checks within the shortest timeout.
	ticksPerTimeout = 8
	// Frames that are still unwritten expire earlier than written frames, by
	// TicketTimeout/expiryMarginDivisor. A frame that is written just before it would expire then
	// still has some time to be acknowledged.
	expiryMarginDivisor = 4
	minTick             = time.Millisecond
	// bulkRTTs is the number of round trips by which Config.Bulk extends TicketTimeout. TCP's slow start may
	// need two for the first fragment.
	bulkRTTs = 4
)

func (c Config) withDefaults() Config {
	for l, d := range [fabric.Lanes]Queue{
		fabric.LaneControl: {Bytes: defaultControlBytes, Frames: defaultFrames, Window: defaultControlWindow},
		fabric.LaneAppend:  {Bytes: defaultAppendBytes, Frames: defaultFrames, Window: defaultAppendWindow},
		fabric.LaneBulk:    {Bytes: defaultBulkBytes, Frames: defaultFrames, Window: defaultBulkWindow},
	} {
		q := &c.Queues[l]
		q.Bytes = cmp.Or(q.Bytes, d.Bytes)
		q.Frames = cmp.Or(q.Frames, d.Frames)
		q.Window = cmp.Or(q.Window, d.Window)
		if !c.Bulk {
			q.Window = min(q.Window, max(q.Bytes/2, 1))
		}
	}

	c.MaxFrame = cmp.Or(c.MaxFrame, defaultMaxFrame)
	c.TicketTimeout = cmp.Or(c.TicketTimeout, defaultTicketTimeout)
	c.KeepAlive = cmp.Or(c.KeepAlive, defaultKeepAlive)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, defaultIdleTimeout)
	c.RowInterval = cmp.Or(c.RowInterval, defaultRowInterval)
	return c
}

// Validate returns an error that lists every invalid field of c, or nil if c is valid.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs errlist.List
	fault := func(bad bool, format string, args ...any) {
		errs.AddIf(bad, "stream: "+format, args...)
	}

	fault(c.Self == 0, "Self must not be 0")
	fault(c.Incarnation == 0, "Incarnation must be at least 1")
	for l, q := range c.Queues {
		fault(q.Bytes < 0 || q.Frames < 0 || q.Window < 0, "Queues[%v] is %+v: limits must not be negative",
			fabric.Lane(l), q)
	}
	fault(c.MaxFrame <= fabric.MaxPrefix || c.MaxFrame > fabric.MaxBody,
		"MaxFrame is %d: must be more than %d and at most %d bytes", c.MaxFrame, fabric.MaxPrefix, fabric.MaxBody)

	fault(c.TicketTimeout < 0, "TicketTimeout is %v: must not be negative", c.TicketTimeout)
	fault(c.KeepAlive < 0, "KeepAlive is %v: must not be negative", c.KeepAlive)
	fault(c.IdleTimeout < 0, "IdleTimeout is %v: must not be negative", c.IdleTimeout)
	fault(c.RowInterval < 0, "RowInterval is %v: must not be negative", c.RowInterval)

	// A healthy connection must not reach either timeout.
	fault(c.IdleTimeout < 2*c.KeepAlive, "IdleTimeout (%v) must be at least twice KeepAlive (%v)",
		c.IdleTimeout, c.KeepAlive)
	fault(c.TicketTimeout < 2*ackDelay, "TicketTimeout (%v) must be at least twice ackDelay (%v)",
		c.TicketTimeout, ackDelay)
	return errors.Join(errs...)
}

// tick returns the interval between timeout checks.
func (c *Config) tick() time.Duration {
	perTicket := c.TicketTimeout / ticksPerTimeout
	if c.Bulk {
		perTicket = c.TicketTimeout / 2
	}
	return max(minTick, min(c.KeepAlive, perTicket, c.IdleTimeout/ticksPerTimeout))
}

// A Session describes a connection, as established by the caller's handshake.
type Session struct {
	// PeerIncarnation is the peer's incarnation, as authenticated by the handshake.
	PeerIncarnation uint64
	// Checksum adds a CRC-32C to every outgoing frame and requires one on every incoming frame. Set
	// it if the connection has no integrity protection such as TLS. Both ends must use the same
	// value.
	Checksum bool
	// Socket is the socket underneath the connection, for example under TLS. The port uses it to
	// close the connection without blocking and to limit the kernel's send queue. If Socket is nil
	// and the connection is a [*net.TCPConn] or [*net.UnixConn], the connection itself is used.
	Socket net.Conn
	// Direct declares that the connection passes written bytes to Socket unchanged, which lets the
	// port write small frames to Socket directly. If Socket is nil, the port sets Direct according
	// to the type of the connection.
	Direct bool
}

func (s Session) withSocket(conn net.Conn) Session {
	if s.Socket == nil {
		switch conn.(type) {
		case *net.TCPConn, *net.UnixConn:
			s.Socket = conn
			s.Direct = true
		default:
			s.Direct = false
		}
	}
	return s
}

// Direction distinguishes the two connections between a pair of members.
type Direction uint8

const (
	// Sending is the connection that the peer dialed. It carries frames to the peer.
	Sending Direction = iota
	// Receiving is the connection that the local member dialed. It carries frames from the peer.
	Receiving
)

// String returns "sending" or "receiving".
func (d Direction) String() string {
	if d == Sending {
		return "sending"
	}
	return "receiving"
}
