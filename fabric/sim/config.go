package sim

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Config configures a [Network]. The zero value is a network without latency or faults.
type Config struct {
	// Seed seeds all randomness.
	Seed uint64
	// Faults applies to all members, and to all links that SetLink has not overridden.
	Faults Faults
	// Medium describes the fabric's bandwidth and costs. See also [Model].
	Medium Medium

	// MaxFrame limits the payload of a frame (its body plus its per-destination prefix), in bytes.
	// The default is 1 MiB.
	MaxFrame int
	// QueueBytes limits, per peer and lane, both the unacknowledged frames at the sender and the
	// undelivered frames at the receiver. The receiver accepts one extra frame if the others are
	// waiting for it. Each frame counts as its payload plus 32 bytes. The default is 4 MiB.
	QueueBytes int
	// TicketTimeout is how long a sent frame may wait for its acknowledgment, while nothing else in
	// its send queue is acknowledged, before the frame is reported as lost. The default is 5s.
	TicketTimeout time.Duration
	// RetransmitAfter is the initial retransmission timeout. It doubles with each attempt, up to a
	// factor of 16. The default is 3 × (Faults.Delay + Faults.Jitter + Medium.Cycle) + 1ms.
	RetransmitAfter time.Duration
	// RowInterval is how long a published row may be delayed for the members that Publish was not
	// asked to update immediately. The default is 10ms.
	RowInterval time.Duration
	// LinkTimeout is how long a peer must be unreachable before its link is reported as down. The
	// default is 500ms.
	LinkTimeout time.Duration
	// PauseBuffer limits the packets queued for a paused member. Further packets are dropped. The
	// default is 4096.
	PauseBuffer int
	// Wire makes every frame and row pass through the real encoder and decoder.
	// Faults.Corrupt then flips a bit in the encoded bytes, which the decoder must detect.
	Wire bool

	// Restart returns the handler for a member that restarts after Faults.KillEvery killed it. If
	// Restart is nil, KillEvery has no effect.
	Restart func(id fabric.MemberID, incarnation uint64) fabric.Handler
	// Trace, if not nil, is called for every event. It must not call methods of the network.
	Trace func(Event)
}

// Faults configures latency and random faults. The zero value has neither. Probabilities range from
// 0 to 1 and apply per packet. If a Medium splits a frame into packets, a fault in one packet
// affects the whole frame, except that the packets that have arrived are kept.
type Faults struct {
	// Delay is the minimum latency of a packet. Jitter is the mean of an exponentially distributed
	// extra latency.
	Delay  time.Duration
	Jitter time.Duration
	// Loss is the probability that a packet is dropped and must be retransmitted.
	Loss float64
	// Duplicate is the probability that a packet arrives twice.
	Duplicate float64
	// Corrupt is the probability that a packet arrives with a flipped bit. The receiver detects and
	// drops the packet, counts it in LinkStats.Refused, and the sender retransmits it.
	Corrupt float64
	// Reorder is the probability that a packet is delayed by an extra ReorderBy (default 10ms), so
	// that later packets overtake it.
	Reorder   float64
	ReorderBy time.Duration
	// RetransmitLater is added to Config.RetransmitAfter, for a link that is longer than the others.
	RetransmitLater time.Duration
	// Handling is the time that a receiver spends on each frame.
	Handling time.Duration

	// ClockError is the maximum random offset of each member's clock. Port.Now reports it as the
	// error bound.
	ClockError time.Duration

	// CutEvery is the mean time between one-way cuts of random links, or 0 for none, and CutFor is
	// their mean duration. The other pairs likewise pause, stall or kill random members. A killed
	// member restarts after KillFor.
	CutEvery   time.Duration
	CutFor     time.Duration
	PauseEvery time.Duration
	PauseFor   time.Duration
	StallEvery time.Duration
	StallFor   time.Duration
	KillEvery  time.Duration
	KillFor    time.Duration
}

// Validate returns an error that lists every invalid field, or nil.
func (c *Config) Validate() error {
	var p problems
	if c.MaxFrame < 0 || c.MaxFrame > fabric.MaxBody {
		p.addf("MaxFrame is %d, want 0 (default) to %d", c.MaxFrame, fabric.MaxBody)
	}
	optional(&p, "QueueBytes", c.QueueBytes)

	// A size that is set can conflict with the default of the other.
	full := c.withDefaults()
	if largest := full.MaxFrame + frameOverhead; full.QueueBytes < largest {
		p.addf("QueueBytes is %d, but must hold the largest frame: at least MaxFrame + %d = %d",
			full.QueueBytes, frameOverhead, largest)
	}

	optional(&p, "TicketTimeout", c.TicketTimeout)
	optional(&p, "RetransmitAfter", c.RetransmitAfter)
	optional(&p, "RowInterval", c.RowInterval)
	optional(&p, "LinkTimeout", c.LinkTimeout)
	optional(&p, "PauseBuffer", c.PauseBuffer)

	c.checkMedium(&p)
	p = append(p, c.Faults.Validate(), c.Medium.Validate())
	return errors.Join(p...)
}

// Validate returns an error that lists every invalid field, or nil.
func (f *Faults) Validate() error {
	var p problems
	p.probability("Faults.Loss", f.Loss)
	p.probability("Faults.Duplicate", f.Duplicate)
	p.probability("Faults.Corrupt", f.Corrupt)
	p.probability("Faults.Reorder", f.Reorder)

	p.duration("Faults.Delay", f.Delay)
	p.duration("Faults.Jitter", f.Jitter)
	p.duration("Faults.ReorderBy", f.ReorderBy)
	p.duration("Faults.RetransmitLater", f.RetransmitLater)
	p.duration("Faults.Handling", f.Handling)
	p.duration("Faults.ClockError", f.ClockError)

	p.duration("Faults.CutEvery", f.CutEvery)
	p.duration("Faults.CutFor", f.CutFor)
	p.duration("Faults.PauseEvery", f.PauseEvery)
	p.duration("Faults.PauseFor", f.PauseFor)
	p.duration("Faults.StallEvery", f.StallEvery)
	p.duration("Faults.StallFor", f.StallFor)
	p.duration("Faults.KillEvery", f.KillEvery)
	p.duration("Faults.KillFor", f.KillFor)
	return errors.Join(p...)
}

// problems collects what is wrong with a configuration.
type problems []error

func (p *problems) addf(format string, args ...any) {
	*p = append(*p, fmt.Errorf("sim: "+format, args...))
}

func (p *problems) probability(name string, value float64) {
	valid := value >= 0 && value <= 1 // false for NaN
	if !valid {
		p.addf("%s is %v, want a probability from 0 to 1", name, value)
	}
}

func (p *problems) duration(name string, value time.Duration) {
	if value < 0 {
		p.addf("%s is %v, want 0 or more", name, value)
	}
}

func (p *problems) packetSize(name string, value int) {
	if value < 0 || value > maxWireBytes {
		p.addf("%s is %d, want 0 to %d", name, value, maxWireBytes)
	}
}

// optional checks a field for which 0 selects a default.
func optional[T int | time.Duration](p *problems, name string, value T) {
	if value < 0 {
		p.addf("%s is %v, want 0 (default) or more", name, value)
	}
}

func (c Config) withDefaults() Config {
	c.MaxFrame = cmp.Or(c.MaxFrame, 1<<20)
	c.QueueBytes = cmp.Or(c.QueueBytes, 4<<20)
	c.PauseBuffer = cmp.Or(c.PauseBuffer, 4096)

	c.TicketTimeout = cmp.Or(c.TicketTimeout, 5*time.Second)
	c.RetransmitAfter = cmp.Or(c.RetransmitAfter, 3*(c.Faults.Delay+c.Faults.Jitter+c.Medium.Cycle)+time.Millisecond)
	c.RowInterval = cmp.Or(c.RowInterval, 10*time.Millisecond)
	c.LinkTimeout = cmp.Or(c.LinkTimeout, 500*time.Millisecond)
	c.Faults.ReorderBy = cmp.Or(c.Faults.ReorderBy, 10*time.Millisecond)
	return c
}

// frameOverhead is the number of bytes charged per frame in addition to its payload.
const frameOverhead = 32
