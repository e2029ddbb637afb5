package sim

import "math"

// forever is the end of an unlimited time window.
const forever = math.MaxInt64

// window returns the first interval at or after t in which the member may transmit a packet of
// duration d. Without a schedule, the interval starts at t. Time slots are measured on the member's
// own clock.
func (p *Port) window(t, d int64) (from, until int64) {
	m := &p.n.cfg.Medium
	if !m.scheduled() {
		return t, forever
	}

	cycle := int64(m.Cycle)
	guard := int64(m.Guard)
	local := p.m.local(t)
	first := int64(p.rank)*int64(m.Slot) + guard // offset within a cycle
	length := int64(m.Slot) - 2*guard

	// Begin with the member's most recent slot, which may still have room.
	for start := floorDiv(local-first, cycle)*cycle + first; ; start += cycle {
		if at := max(local, start); at+d <= start+length {
			// Rounding must not produce a time before t.
			return max(t, p.m.global(at)), max(t, p.m.global(start+length))
		}
	}
}

// local converts the simulation's true time to the time on the member's clock.
func (m *member) local(t int64) int64 { return t + int64(m.offset) + int64(float64(t)*m.drift) }

// global converts a time on the member's clock to the simulation's true time.
func (m *member) global(local int64) int64 {
	if m.drift == 0 {
		return local - int64(m.offset)
	}
	return int64(math.Ceil(float64(local-int64(m.offset)) / (1 + m.drift)))
}

func floorDiv(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}
