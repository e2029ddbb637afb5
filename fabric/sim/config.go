package sim

import (
	"cmp"
	"errors"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/errlist"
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
	var p errlist.List
	if c.MaxFrame < 0 || c.MaxFrame > fabric.MaxBody {
		p.Add("sim: MaxFrame is %d, want 0 (default) to %d", c.MaxFrame, fabric.MaxBody)
	}
	checkOptional(&p, "QueueBytes", c.QueueBytes)

	// A size that is set can conflict with the default of the other.
	full := c.withDefaults()
	if largest := full.MaxFrame + frameOverhead; full.QueueBytes < largest {
		p.Add("sim: QueueBytes is %d, but must hold the largest frame: at least MaxFrame + %d = %d",
			full.QueueBytes, frameOverhead, largest)
	}

	checkOptional(&p, "TicketTimeout", c.TicketTimeout)
	checkOptional(&p, "RetransmitAfter", c.RetransmitAfter)
	checkOptional(&p, "RowInterval", c.RowInterval)
	checkOptional(&p, "LinkTimeout", c.LinkTimeout)
	checkOptional(&p, "PauseBuffer", c.PauseBuffer)

	c.checkMedium(&p)
	p = append(p, c.Faults.Validate(), c.Medium.Validate())
	return errors.Join(p...)
}

// Validate returns an error that lists every invalid field, or nil.
func (f *Faults) Validate() error {
	var p errlist.List
	checkProbability(&p, "Faults.Loss", f.Loss)
	checkProbability(&p, "Faults.Duplicate", f.Duplicate)
	checkProbability(&p, "Faults.Corrupt", f.Corrupt)
	checkProbability(&p, "Faults.Reorder", f.Reorder)

	checkDuration(&p, "Faults.Delay", f.Delay)
	checkDuration(&p, "Faults.Jitter", f.Jitter)
	checkDuration(&p, "Faults.ReorderBy", f.ReorderBy)
	checkDuration(&p, "Faults.RetransmitLater", f.RetransmitLater)
	checkDuration(&p, "Faults.Handling", f.Handling)
	checkDuration(&p, "Faults.ClockError", f.ClockError)

	checkDuration(&p, "Faults.CutEvery", f.CutEvery)
	checkDuration(&p, "Faults.CutFor", f.CutFor)
	checkDuration(&p, "Faults.PauseEvery", f.PauseEvery)
	checkDuration(&p, "Faults.PauseFor", f.PauseFor)
	checkDuration(&p, "Faults.StallEvery", f.StallEvery)
	checkDuration(&p, "Faults.StallFor", f.StallFor)
	checkDuration(&p, "Faults.KillEvery", f.KillEvery)
	checkDuration(&p, "Faults.KillFor", f.KillFor)
	return errors.Join(p...)
}

func checkProbability(p *errlist.List, name string, value float64) {
	valid := value >= 0 && value <= 1 // false for NaN
	if !valid {
		p.Add("sim: %s is %v, want a probability from 0 to 1", name, value)
	}
}

func checkDuration(p *errlist.List, name string, value time.Duration) {
	if value < 0 {
		p.Add("sim: %s is %v, want 0 or more", name, value)
	}
}

func checkPacketSize(p *errlist.List, name string, value int) {
	if value < 0 || value > maxWireBytes {
		p.Add("sim: %s is %d, want 0 to %d", name, value, maxWireBytes)
	}
}

// checkOptional checks a field for which 0 selects a default.
func checkOptional[T int | time.Duration](p *errlist.List, name string, value T) {
	if value < 0 {
		p.Add("sim: %s is %v, want 0 (default) or more", name, value)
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
