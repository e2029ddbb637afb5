package onesided

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Default values of the Config fields.
const (
	defaultMaxFrame = 2 << 20
	// DefaultSlotSize fits a frame with a 4 KiB body. It is deliberately not a power of two,
	// because that would map all slots to the same few CPU cache sets.
	DefaultSlotSize     = 65 * cacheLine
	defaultControlSlots = 256
	defaultAppendSlots  = 2048
	defaultBulkSlots    = 1024

	defaultTicketTimeout  = 2 * time.Second
	defaultRowInterval    = 10 * time.Millisecond
	defaultStuckAfter     = 5 * time.Millisecond
	defaultSpin           = 20 * time.Microsecond
	defaultRedialInterval = 100 * time.Millisecond

	// minKey is the minimum length of a session key, in bytes.
	minKey = 16
)

// Config configures a port. The zero value of a field selects its default. Packages shm and verbs
// offer most fields in their Options and repeat the documentation, so keep the three in sync.
type Config struct {
	// Self is the ID of this member. It is required.
	Self fabric.MemberID
	// Incarnation must increase each time this member starts.
	Incarnation uint64

	// MaxFrame limits the payload of a frame (its body plus its per-destination prefix), in bytes.
	// The default is 2 MiB. If a peer has a lower limit, that limit applies to frames sent to it. A
	// lane that has received a fragmented frame retains a reassembly buffer of that size.
	MaxFrame int
	// SlotSize is the size in bytes of the ring slots that peers write to. It must be a multiple of
	// 64. A frame that does not fit in one slot is fragmented. The default is 4,160.
	SlotSize int
	// Slots is the number of ring slots per peer in each lane, which is also the peer's
	// flow-control window. A value that is too small for a frame of MaxFrame bytes is raised. The
	// defaults are 256 (control), 2,048 (append) and 1,024 (bulk). Memory is committed as slots are
	// first used, and is held until the session ends.
	Slots [fabric.Lanes]int

	// TicketTimeout is how long a sent frame may wait for its acknowledgment, while the peer
	// consumes nothing from its ring buffer, before the frame is reported as lost. The default is
	// 2s.
	TicketTimeout time.Duration
	// RowInterval is how long a row may be delayed for peers that are not listed in the prompt
	// argument of Publish. The default is 10ms.
	RowInterval time.Duration
	// StuckAfter is how long a handler call may run before another goroutine takes over delivery
	// for the other peers. Detection can take up to twice as long. The default is 5ms.
	StuckAfter time.Duration
	// Spin is how long the reader busy-polls for work before it sleeps. Polling backs off when it
	// finds nothing or the CPU is contended. The default is 20µs. A negative value, or
	// GOMAXPROCS=1, disables polling.
	Spin time.Duration
	// RedialInterval is the longest pause between two connection attempts. The default is 100ms.
	// After ErrNotReady, the pause grows to at least 1s.
	RedialInterval time.Duration
}

// WithDefaults returns a copy of c in which zero fields are set to their defaults.
func (c Config) WithDefaults() Config {
	c.MaxFrame = cmp.Or(c.MaxFrame, defaultMaxFrame)
	c.SlotSize = cmp.Or(c.SlotSize, DefaultSlotSize)
	for i, d := range [...]int{defaultControlSlots, defaultAppendSlots, defaultBulkSlots} {
		c.Slots[i] = max(cmp.Or(c.Slots[i], d), slotsForFrame(c.MaxFrame, c.SlotSize))
	}

	c.TicketTimeout = cmp.Or(c.TicketTimeout, defaultTicketTimeout)
	c.RowInterval = cmp.Or(c.RowInterval, defaultRowInterval)
	c.StuckAfter = cmp.Or(c.StuckAfter, defaultStuckAfter)
	c.Spin = cmp.Or(c.Spin, defaultSpin)
	c.RedialInterval = cmp.Or(c.RedialInterval, defaultRedialInterval)
	return c
}

func (c *Config) geometry() geometry {
	return geometry{slot: c.SlotSize, slots: c.Slots, maxFrame: c.MaxFrame}
}

// Validate returns an error that lists every invalid field, or nil.
func (c Config) Validate() error {
	var errs []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}

	fault(c.Self == 0, "Self is 0: set it to the ID of this member")
	fault(c.MaxFrame < 0 || c.MaxFrame > fabric.MaxBody,
		"MaxFrame is %d: must be between 1 and %d", c.MaxFrame, fabric.MaxBody)
	fault(c.SlotSize != 0 && !validSlotSize(c.SlotSize),
		"SlotSize is %d: must be between %d and %d, and a multiple of %d", c.SlotSize, minSlot, maxSlot, cacheLine)
	for i, n := range c.Slots {
		fault(n < 0 || n > maxSlots, "Slots for the %v lane is %d: must be between 1 and %d",
			fabric.Lane(i), n, maxSlots)
	}

	for name, d := range map[string]time.Duration{
		"TicketTimeout":  c.TicketTimeout,
		"RowInterval":    c.RowInterval,
		"StuckAfter":     c.StuckAfter,
		"RedialInterval": c.RedialInterval,
	} {
		fault(d < 0, "%s is %v: must not be negative", name, d)
	}

	// The combination is worth checking only if each field is valid.
	if len(errs) == 0 {
		full := c.WithDefaults()
		shape := full.geometry()
		if err := shape.validate(); err != nil {
			errs = append(errs, fmt.Errorf("MaxFrame, SlotSize and Slots are incompatible: %w", err))
		}
	}
	return errors.Join(errs...)
}

// Session holds the connection parameters that two members have exchanged out of band. It is valid
// for one pair of their incarnations.
type Session struct {
	// PeerIncarnation is the incarnation of the peer.
	PeerIncarnation uint64
	// Address is the address at which the peer listens.
	Address string
	// Key is a secret of at least 16 bytes that only the two members share. It authenticates the
	// handshake. On a [Network], the encryption keys are derived from it.
	Key []byte
}

// Validate returns an error if the key is too short.
func (s *Session) Validate() error {
	if len(s.Key) < minKey {
		return fmt.Errorf("session key has %d bytes: must have at least %d", len(s.Key), minKey)
	}
	return nil
}

func (s *Session) same(o *Session) bool {
	return s.PeerIncarnation == o.PeerIncarnation && s.Address == o.Address && string(s.Key) == string(o.Key)
}
