package udp

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/errlist"
)

// Default values and limits for Config.
const (
	defaultMaxFrame      = 4 << 20
	defaultControlWindow = 1 << 20
	defaultAppendWindow  = 8 << 20
	defaultBulkWindow    = 4 << 20
	defaultQueueFrames   = 1 << 16
	defaultTicketTimeout = 2 * time.Second
	defaultIdleTimeout   = 2 * time.Second
	defaultRowInterval   = 10 * time.Millisecond
	defaultStuckAfter    = 5 * time.Millisecond
	defaultRekeyAfter    = 1 << 20
	defaultSocketBuffer  = 2 << 20

	// maxWindow is the largest allowed Config.Window. It keeps offsets and buffer sizes from
	// overflowing.
	maxWindow = 1 << 30
	// minKeyLen is the minimum length of a session key in bytes.
	minKeyLen = 16
	// keepAlivesPerIdle is the number of keep-alives that an idle link sends per idle timeout.
	keepAlivesPerIdle = 4
	// maxKeepAlive limits their interval, and with it the backoff of retransmissions. A link with a long
	// idle timeout thus recovers from an outage as quickly as one with the default.
	maxKeepAlive = defaultIdleTimeout / keepAlivesPerIdle
)

// MaxPriority is the largest valid [Config.Priority]. Linux queueing disciplines distinguish 16
// priorities.
const MaxPriority = 15

// Config configures a [Port]. A field that is zero takes the default stated in its comment.
type Config struct {
	// Self is the ID of the local member. It is required.
	Self fabric.MemberID

	// Listen is the address to bind, as host:port. An empty host binds all IPv4 and IPv6 addresses.
	// It is required.
	Listen string

	// Window is the flow control window of each lane, in bytes of encoded frames per peer. It
	// limits both the unacknowledged data at the sender and the undelivered data at the receiver. A
	// window that is too small for MaxFrame is enlarged to fit. The defaults are 1 MiB for the
	// control lane, 8 MiB for the append lane and 4 MiB for the bulk lane.
	//
	// Buffers grow on demand in powers of two, up to twice the window for each lane, peer and
	// direction.
	Window [fabric.Lanes]int
	// MaxFrame is the maximum size of a frame's per-destination prefix plus body in bytes. The
	// default is 4 MiB.
	MaxFrame int

	// TicketTimeout is how long a lane may go without any acknowledgement before its queued frames
	// are reported to the handler as lost. The default is 2s.
	TicketTimeout time.Duration
	// IdleTimeout is how long a peer may be silent before its link is reported as down. The default
	// is 2s.
	IdleTimeout time.Duration
	// RowInterval is how long a row may be delayed for peers that are not listed in the prompt
	// argument of Publish. The default is 10ms.
	RowInterval time.Duration
	// Spin is how long the reader busy-polls the socket before it blocks. Polling avoids a wake-up
	// but can occupy a CPU. It has no effect if GOMAXPROCS is 1. The default is 0, which disables
	// polling.
	Spin time.Duration

	// Priority is the SO_PRIORITY of all datagrams, from 0 to [MaxPriority], for use by the host's
	// queueing discipline. It is supported only on Linux, where values above 6 require
	// CAP_NET_ADMIN. With a priority, the port also keeps its queue in the kernel short, so that
	// rows and the control lane overtake the other lanes on a slow link. The default is 0, which
	// leaves the priority unset.
	Priority int

	// The remaining fields keep their defaults, except in tests.

	// queueFrames is the maximum number of unacknowledged frames per lane and peer. The default is
	// 65,536.
	queueFrames int
	// stuckAfter is how long a handler call may block before another goroutine takes over reading
	// the socket. The default is 5ms.
	//
	// The port checks for a blocked call whenever it sends. If it sends nothing, it checks after 4
	// times stuckAfter, or after 20 times stuckAfter if the call only delivers a row.
	stuckAfter time.Duration
	// maxDatagram is the maximum UDP payload in bytes. By default only path MTU discovery limits
	// the size.
	maxDatagram int
	// disableOffload turns off the use of UDP_SEGMENT and UDP_GRO.
	disableOffload bool
	// socketBuffer is the size in bytes to request for the socket's send and receive buffers. The
	// kernel may grant less. The default is 2 MiB.
	socketBuffer int
	// rekeyAfter is the number of datagrams to send before updating the encryption key. The default
	// is 2^20.
	rekeyAfter uint64
}

// withDefaults returns a copy of c with zero fields set to their defaults.
func (c Config) withDefaults() Config {
	c.MaxFrame = cmp.Or(c.MaxFrame, defaultMaxFrame)
	for i, d := range [...]int{defaultControlWindow, defaultAppendWindow, defaultBulkWindow} {
		c.Window[i] = max(cmp.Or(c.Window[i], d), minFlowWindow(c.MaxFrame))
	}

	c.queueFrames = cmp.Or(c.queueFrames, defaultQueueFrames)
	c.TicketTimeout = cmp.Or(c.TicketTimeout, defaultTicketTimeout)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, defaultIdleTimeout)
	c.RowInterval = cmp.Or(c.RowInterval, defaultRowInterval)
	c.stuckAfter = cmp.Or(c.stuckAfter, defaultStuckAfter)
	c.rekeyAfter = cmp.Or(c.rekeyAfter, defaultRekeyAfter)
	c.socketBuffer = cmp.Or(c.socketBuffer, defaultSocketBuffer)
	c.maxDatagram = cmp.Or(c.maxDatagram, maxDatagram)
	return c
}

// maxFrameHeader is the size of the largest frame header that this port sends. It excludes the
// frame's per-destination prefix, which counts towards MaxFrame.
const maxFrameHeader = 64

// minFlowWindow returns the smallest flow control window that always has space for a frame of
// maxFrame bytes. The result includes a margin, because a receiver does not advertise freed space
// until that space reaches 1/creditGranularity of the window.
func minFlowWindow(maxFrame int) int {
	n := maxFrame + maxFrameHeader
	return n + n/(creditGranularity-1) + 1
}

// Validate returns an error that lists every invalid field of c, or nil if c is valid.
func (c *Config) Validate() error {
	var errs errlist.List
	errs.AddIf(c.Self == 0, "Self must not be 0")
	errs.AddIf(c.Listen == "", "Listen must not be empty")
	errs.AddIf(c.MaxFrame < 0 || c.MaxFrame > fabric.MaxBody,
		"MaxFrame is %d: must be between 1 and %d", c.MaxFrame, fabric.MaxBody)
	for i, w := range c.Window {
		errs.AddIf(w < 0 || w > maxWindow, "Window of the %v lane is %d: must be between 1 and %d",
			fabric.Lane(i), w, maxWindow)
	}
	errs.AddIf(c.queueFrames < 0, "queueFrames is %d: must not be negative", c.queueFrames)

	for name, d := range map[string]time.Duration{
		"TicketTimeout": c.TicketTimeout,
		"IdleTimeout":   c.IdleTimeout,
		"RowInterval":   c.RowInterval,
		"stuckAfter":    c.stuckAfter,
		"Spin":          c.Spin,
	} {
		errs.AddIf(d < 0, "%s is %v: must not be negative", name, d)
	}

	errs.AddIf(c.maxDatagram != 0 && (c.maxDatagram < minDatagram || c.maxDatagram > maxDatagram),
		"maxDatagram is %d: must be between %d and %d", c.maxDatagram, minDatagram, maxDatagram)
	errs.AddIf(c.rekeyAfter > maxPacketsPerKey, "rekeyAfter is %d: must be at most %d", c.rekeyAfter, maxPacketsPerKey)
	errs.AddIf(c.socketBuffer < 0, "socketBuffer is %d: must not be negative", c.socketBuffer)
	errs.AddIf(c.Priority < 0 || c.Priority > MaxPriority, "Priority is %d: must be between 0 and %d",
		c.Priority, MaxPriority)

	if len(errs) == 0 {
		return nil
	}
	return fmt.Errorf("udp: invalid configuration: %w", errors.Join(errs...))
}

// A Session holds the address, keys and session indices that two members negotiated outside this
// package. A session is valid only until either member restarts. Keys and indices must never be
// reused for another session.
type Session struct {
	// Addr is the peer's UDP address. If the peer later sends from another address, for example
	// after NAT rebinding, and no longer responds at Addr, the port validates the new address and
	// migrates to it.
	Addr netip.AddrPort
	// PeerIncarnation is the peer's incarnation, which increases each time the peer restarts.
	PeerIncarnation uint64
	// SendKey and RecvKey are the secrets for the two directions. Each must be at least 16 bytes
	// long.
	SendKey []byte
	RecvKey []byte
	// SendIndex and RecvIndex identify the session in the header of outgoing and incoming
	// datagrams, like QUIC connection IDs. Both must be random and nonzero. SendIndex must equal
	// the peer's RecvIndex, and RecvIndex must be unique within the port.
	SendIndex uint64
	RecvIndex uint64
}

// Validate returns an error that lists every invalid field of s, or nil if s is valid.
func (s *Session) Validate() error {
	var errs errlist.List
	isSpecific := s.Addr.IsValid() && s.Addr.Port() != 0 && !s.Addr.Addr().IsUnspecified()
	errs.Require(isSpecific, "invalid peer address %v: must have a specific host and a port", s.Addr)
	for name, k := range map[string][]byte{"SendKey": s.SendKey, "RecvKey": s.RecvKey} {
		errs.AddIf(len(k) < minKeyLen, "%s has %d bytes: must have at least %d", name, len(k), minKeyLen)
	}
	errs.AddIf(s.SendIndex == 0 || s.RecvIndex == 0, "SendIndex and RecvIndex must be nonzero random numbers")
	return errors.Join(errs...)
}
