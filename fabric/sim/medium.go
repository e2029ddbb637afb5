package sim

import (
	"errors"
	"time"

	"github.com/raftdv/dv/internal/base/errlist"
)

// Medium describes a fabric's bandwidth, packet format, CPU costs and guarantees. Latency and loss
// are configured in [Faults]. With the zero value, transmission takes no time.
//
// A port transmits one packet at a time across all its links, with acks and rows first and then the
// lanes in order of priority. A frame counts as its payload plus 32 bytes, is split into packets,
// and arrives with its last packet. A large frame yields to more urgent traffic after every 64 KiB.
// Acks are packets without a payload.
//
// CPU costs overlap with transmission, as in the LogGP model (Alexandrov, Ionescu, Schauser and
// Scheiman, SPAA 1995). One small frame takes SendCost + transmission + Delay + ReceiveCost. In a
// stream, each frame takes the largest of SendCost, transmission and ReceiveCost.
//
// Stats counts the bytes of frames, without packet headers.
type Medium struct {
	// Name is the fabric's name. Capabilities reports it with the prefix "sim/".
	Name string
	// Rate is a port's bandwidth in bytes per second after line coding, shared by all its links. If
	// Rate is 0, all other fields must be zero too.
	Rate int
	// PayloadBytes is the maximum payload of a packet, or 0 for no limit.
	PayloadBytes int
	// HeaderBytes is the overhead per packet, including checksums, preamble and interpacket gap.
	HeaderBytes int
	// MinPacket is the minimum packet size in bytes, including the header.
	MinPacket int
	// SendCost and ReceiveCost are the CPU time that the sender and the receiver spend on each
	// frame or row. A host processes one at a time.
	SendCost    time.Duration
	ReceiveCost time.Duration

	// Multicast makes a frame for several members use a single transmission, which includes the
	// per-destination bytes of all of them. Retransmissions are unicast.
	Multicast bool
	// InOrder makes the packets of each link and lane arrive in order, so a late packet delays
	// those behind it.
	InOrder bool
	// Lossless declares that links lose nothing while they are up. Config.Faults must then have no
	// loss, duplication or corruption, and LinkTimeout must not exceed TicketTimeout. SetLink can
	// still inject such faults.
	Lossless bool
	// Unsynchronised declares that members have no common clock, so Now returns a logical time.
	Unsynchronised bool

	// A nonzero Cycle makes the fabric time-triggered. Each cycle is divided into slots of length
	// Slot, which are assigned in the order of Join. A member transmits only in its own slot,
	// according to its own clock, and not within Guard of either end.
	Cycle time.Duration
	Slot  time.Duration
	Guard time.Duration
}

func (m *Medium) scheduled() bool { return m.Cycle > 0 }

// slots returns the number of time slots per cycle.
func (m *Medium) slots() int { return int(m.Cycle / m.Slot) }

// burstBytes is how much of a frame is transmitted before more urgent traffic may preempt it.
const burstBytes = 64 << 10

// burst returns how many packets of a frame are transmitted before more urgent traffic may preempt
// it.
func (m *Medium) burst() int {
	if m.PayloadBytes == 0 {
		return 1
	}
	return max(1, burstBytes/m.PayloadBytes)
}

// packets returns the number of packets needed for size bytes.
func (m *Medium) packets(size int) int {
	if m.PayloadBytes == 0 || size <= m.PayloadBytes {
		return 1
	}
	return (size + m.PayloadBytes - 1) / m.PayloadBytes
}

// wireBytes returns the size on the wire of packets first through first+count-1 of a message of
// size bytes.
func (m *Medium) wireBytes(size, first, count int) int {
	last := m.packets(size) - 1
	bytes := 0
	if first+count-1 == last {
		// Only the last packet can be partly filled.
		bytes = max(m.MinPacket, m.HeaderBytes+size-last*m.PayloadBytes)
		count--
	}
	return bytes + count*max(m.MinPacket, m.HeaderBytes+m.PayloadBytes)
}

// wireTime returns the transmission time of bytes in nanoseconds, rounded up.
func (m *Medium) wireTime(bytes int) int64 {
	return (int64(bytes)*int64(time.Second) + int64(m.Rate) - 1) / int64(m.Rate)
}

// maxWireBytes bounds PayloadBytes, HeaderBytes and MinPacket, so that the
// arithmetic of times does not overflow.
const maxWireBytes = 1 << 24

// Validate returns an error that lists every invalid field, or nil.
func (m *Medium) Validate() error {
	if *m == (Medium{}) {
		return nil
	}

	var p errlist.List
	if m.Name == "" {
		p.Add("sim: Medium.Name is empty: set it to the name of the simulated network")
	}
	if m.Rate <= 0 {
		p.Add("sim: Medium.Rate is %d bytes/s, want more than 0 if any other field is set", m.Rate)
	}

	checkPacketSize(&p, "Medium.PayloadBytes", m.PayloadBytes)
	checkPacketSize(&p, "Medium.HeaderBytes", m.HeaderBytes)
	checkPacketSize(&p, "Medium.MinPacket", m.MinPacket)

	checkDuration(&p, "Medium.SendCost", m.SendCost)
	checkDuration(&p, "Medium.ReceiveCost", m.ReceiveCost)
	checkDuration(&p, "Medium.Cycle", m.Cycle)
	checkDuration(&p, "Medium.Slot", m.Slot)
	checkDuration(&p, "Medium.Guard", m.Guard)

	if len(p) == 0 {
		m.checkSchedule(&p)
	}
	return errors.Join(p...)
}

// checkSchedule validates the schedule of an otherwise valid m.
func (m *Medium) checkSchedule(p *errlist.List) {
	if !m.scheduled() {
		if m.Slot != 0 || m.Guard != 0 {
			p.Add("sim: Medium.Slot is %v and Medium.Guard is %v, but Medium.Cycle is 0: "+
				"set Cycle to use time slots, or leave all three zero", m.Slot, m.Guard)
		}
		return
	}

	if m.Slot == 0 || m.slots() < 2 {
		p.Add("sim: Medium.Slot is %v and Medium.Cycle is %v: the cycle must hold at least two time slots", m.Slot, m.Cycle)
		return
	}
	if m.PayloadBytes == 0 {
		p.Add("sim: Medium.PayloadBytes is 0 (unlimited), but must be set when Medium.Cycle is, " +
			"so that a packet fits in a time slot")
		return
	}

	// Port.window would search forever for a slot that has room for a larger packet.
	largest := time.Duration(m.wireTime(m.wireBytes(m.PayloadBytes, 0, 1)))
	if room := m.Slot - 2*m.Guard; room < largest {
		p.Add("sim: a time slot leaves only %v for sending (Medium.Slot minus twice Medium.Guard), but one packet takes %v",
			room, largest)
	}
}

// checkMedium finds the conflicts between c.Medium and the rest of c.
func (c *Config) checkMedium(p *errlist.List) {
	m := &c.Medium
	f := &c.Faults
	if m.Rate <= 0 {
		return
	}

	if m.Lossless {
		if f.Loss != 0 || f.Duplicate != 0 || f.Corrupt != 0 {
			p.Add("sim: Medium.Lossless is set, so Faults.Loss (%v), "+
				"Faults.Duplicate (%v) and Faults.Corrupt (%v) must all be 0", f.Loss, f.Duplicate, f.Corrupt)
		}
		if full := c.withDefaults(); full.LinkTimeout > full.TicketTimeout {
			p.Add("sim: Medium.Lossless is set, so LinkTimeout (%v) must not exceed TicketTimeout (%v), "+
				"or frames could time out while their link is up", full.LinkTimeout, full.TicketTimeout)
		}
	}

	if m.scheduled() && m.Guard < 2*f.ClockError {
		p.Add("sim: Medium.Guard is %v, but must be at least twice Faults.ClockError (%v in total), "+
			"or the time slots of two members could overlap", m.Guard, 2*f.ClockError)
	}
}
