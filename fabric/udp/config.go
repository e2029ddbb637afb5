package udp

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Defaults of Config.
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

	// maxWindow keeps offsets and buffer sizes far from overflow.
	maxWindow = 1 << 30
	// minKeyLen is the least length of a session's secret in bytes.
	minKeyLen = 16
	// keepAlivesPerIdle: a link without traffic is tried so often within the
	// idle timeout.
	keepAlivesPerIdle = 4
)

// MaxPriority bounds Config.Priority: queueing disciplines tell 16 priorities apart.
const MaxPriority = 15

// Config says how a port works. The zero value of a field means the default
// that is stated with it.
type Config struct {
	// Self is this member. Required.
	Self fabric.MemberID

	// Listen is the address to bind, host:port; an empty host is all addresses
	// of both families. Required.
	Listen string

	// Window bounds, for each lane and peer, the bytes of encoded frames that
	// are accepted and not acknowledged, and at the receiver those that are not
	// handed over. Never less than the largest frame needs. Defaults: control
	// 1 MiB, append 8 MiB, bulk 4 MiB. Buffers grow to what is used, in powers
	// of two: at most twice the window for each lane, peer and direction.
	Window [fabric.Lanes]int
	// QueueFrames bounds the frames accepted and not acknowledged for each lane
	// and peer. Default 65,536.
	QueueFrames int
	// MaxFrame bounds patch plus body of one frame in bytes. Default 4 MiB.
	MaxFrame int

	// TicketTimeout bounds how long a ticket waits while nothing of its lane is
	// acknowledged. Default 2 s.
	TicketTimeout time.Duration
	// IdleTimeout is the silence after which a link is down. Default 2 s.
	IdleTimeout time.Duration
	// RowInterval is how long a row waits for members that are not prompt.
	// Default 10 ms.
	RowInterval time.Duration
	// StuckAfter is how long a handler call may last before another goroutine
	// takes over the socket. It is looked at whenever this member sends, and else
	// after four times as long (20 times where the call only brings a row). Default 5 ms.
	StuckAfter time.Duration
	// Spin is how long the reader polls the socket before it blocks. It costs a
	// processor and spares a wake-up. Default 0: never. It has no effect with
	// GOMAXPROCS=1.
	Spin time.Duration

	// MaxDatagram bounds datagrams in bytes. Default: what the path takes.
	MaxDatagram int
	// DisableOffload does without UDP_SEGMENT and UDP_GRO.
	DisableOffload bool
	// SocketBuffer is what is asked of the kernel in bytes for each direction;
	// it may grant less. Default 2 MiB.
	SocketBuffer int
	// Priority marks all datagrams for this host's queueing discipline
	// (SO_PRIORITY), up to MaxPriority. Linux only; above 6 it takes
	// CAP_NET_ADMIN. Default 0: no mark.
	Priority int
	// RekeyAfter is the number of datagrams under one key. Default 2^20.
	RekeyAfter uint64
}

// withDefaults returns c with every field set.
func (c Config) withDefaults() Config {
	c.MaxFrame = cmp.Or(c.MaxFrame, defaultMaxFrame)
	for i, d := range [...]int{defaultControlWindow, defaultAppendWindow, defaultBulkWindow} {
		c.Window[i] = max(cmp.Or(c.Window[i], d), minFlowWindow(c.MaxFrame))
	}
	c.QueueFrames = cmp.Or(c.QueueFrames, defaultQueueFrames)
	c.TicketTimeout = cmp.Or(c.TicketTimeout, defaultTicketTimeout)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, defaultIdleTimeout)
	c.RowInterval = cmp.Or(c.RowInterval, defaultRowInterval)
	c.StuckAfter = cmp.Or(c.StuckAfter, defaultStuckAfter)
	c.RekeyAfter = cmp.Or(c.RekeyAfter, defaultRekeyAfter)
	c.SocketBuffer = cmp.Or(c.SocketBuffer, defaultSocketBuffer)
	c.MaxDatagram = cmp.Or(c.MaxDatagram, maxDatagram)
	return c
}

// maxFrameHeader is the largest header that this port sends: prelude, stamp and
// patch. The patch's bytes count as part of the frame.
const maxFrameHeader = 64

// minFlowWindow takes the largest frame although credit below one part in
// creditGrain is not stated.
func minFlowWindow(maxFrame int) int {
	n := maxFrame + maxFrameHeader
	return n + n/(creditGranularity-1) + 1
}

// Validate lists all faults.
func (c *Config) Validate() error {
	var errs []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	fault(c.Self == 0, "Self is 0: every member has an id")
	fault(c.Listen == "", "Listen is empty: give the address to bind")
	fault(c.MaxFrame < 0 || c.MaxFrame > fabric.MaxBody, "MaxFrame is %d: between 1 and %d", c.MaxFrame, fabric.MaxBody)
	for i, w := range c.Window {
		fault(w < 0 || w > maxWindow, "Window of the %v lane is %d: between 1 and %d", fabric.Lane(i), w, maxWindow)
	}
	fault(c.QueueFrames < 0, "QueueFrames is %d: negative", c.QueueFrames)
	for name, d := range map[string]time.Duration{
		"TicketTimeout": c.TicketTimeout, "IdleTimeout": c.IdleTimeout, "RowInterval": c.RowInterval, "StuckAfter": c.StuckAfter, "Spin": c.Spin,
	} {
		fault(d < 0, "%s is %v: negative", name, d)
	}
	fault(c.MaxDatagram != 0 && (c.MaxDatagram < minDatagram || c.MaxDatagram > maxDatagram),
		"MaxDatagram is %d: between %d and %d", c.MaxDatagram, minDatagram, maxDatagram)
	fault(c.RekeyAfter > maxPacketsPerKey, "RekeyAfter is %d: at most %d", c.RekeyAfter, maxPacketsPerKey)
	fault(c.SocketBuffer < 0, "SocketBuffer is %d: negative", c.SocketBuffer)
	fault(c.Priority < 0 || c.Priority > MaxPriority, "Priority is %d: between 0 and %d", c.Priority, MaxPriority)
	if len(errs) == 0 {
		return nil
	}
	return fmt.Errorf("udp: bad configuration: %w", errors.Join(errs...))
}

// Session is what two members agreed on elsewhere, for one pair of their
// incarnations. Its keys and indices are used for this pair alone.
type Session struct {
	// Addr is where the peer receives. If it does no longer, and appears at another
	// address (NAT), it is followed there.
	Addr netip.AddrPort
	// PeerIncarnation rises with each start of the peer.
	PeerIncarnation uint64
	// SendKey and RecvKey are secrets of at least 16 bytes, one a direction.
	SendKey, RecvKey []byte
	// SendIndex is the number that the peer chose for datagrams to it,
	// RecvIndex the one that this member chose: random, unique in its port.
	SendIndex, RecvIndex uint64
}

// Validate lists all faults.
func (s *Session) Validate() error {
	var errs []error
	if !s.Addr.IsValid() || s.Addr.Port() == 0 || s.Addr.Addr().IsUnspecified() {
		errs = append(errs, fmt.Errorf("address %v cannot be sent to: give the peer's host and port", s.Addr))
	}
	for name, k := range map[string][]byte{"SendKey": s.SendKey, "RecvKey": s.RecvKey} {
		if len(k) < minKeyLen {
			errs = append(errs, fmt.Errorf("%s has %d bytes: at least %d", name, len(k), minKeyLen))
		}
	}
	if s.SendIndex == 0 || s.RecvIndex == 0 {
		errs = append(errs, errors.New("SendIndex and RecvIndex are random numbers, not 0"))
	}
	return errors.Join(errs...)
}
