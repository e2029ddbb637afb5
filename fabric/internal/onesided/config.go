package onesided

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/errlist"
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

// Options holds the settings that packages shm and verbs offer to their users.
type Options = fabric.OneSidedOptions

// Config configures a port. The zero value of a field selects its default.
type Config struct {
	Options

	// SlotSize is the size in bytes of the ring slots that peers write to. It must be a multiple of
	// 64. A frame that does not fit in one slot is fragmented. The default is 4,160. The memory of a
	// slot is committed when it is first used, and is held until the session ends.
	SlotSize int
	// StuckAfter is how long a handler call may run before another goroutine takes over delivery
	// for the other peers. Detection can take up to twice as long. The default is 5ms.
	StuckAfter time.Duration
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
	var errs errlist.List
	errs.AddIf(c.Self == 0, "Self is 0: set it to the ID of this member")
	errs.AddIf(c.MaxFrame < 0 || c.MaxFrame > fabric.MaxBody,
		"MaxFrame is %d: must be between 1 and %d", c.MaxFrame, fabric.MaxBody)
	errs.AddIf(c.SlotSize != 0 && !validSlotSize(c.SlotSize),
		"SlotSize is %d: must be between %d and %d, and a multiple of %d", c.SlotSize, minSlot, maxSlot, cacheLine)
	for i, n := range c.Slots {
		errs.AddIf(n < 0 || n > maxSlots, "Slots for the %v lane is %d: must be between 1 and %d",
			fabric.Lane(i), n, maxSlots)
	}

	errs.AddIf(c.TicketTimeout < 0, "TicketTimeout is %v: must not be negative", c.TicketTimeout)
	errs.AddIf(c.RowInterval < 0, "RowInterval is %v: must not be negative", c.RowInterval)
	errs.AddIf(c.StuckAfter < 0, "StuckAfter is %v: must not be negative", c.StuckAfter)
	errs.AddIf(c.RedialInterval < 0, "RedialInterval is %v: must not be negative", c.RedialInterval)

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
