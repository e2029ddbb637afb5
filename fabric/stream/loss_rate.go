package stream

// tcpCounters holds the kernel's counters of a TCP connection. They wrap around.
type tcpCounters struct {
	sent uint32 // data segments, including retransmissions
	// lost counts the retransmissions that are neither still in flight nor proven spurious. It
	// decreases when such a proof arrives.
	lost uint32
	// unanswered means that the kernel has timed out waiting for the peer's kernel, and is trying again.
	unanswered bool
}

// packetCounts holds the totals of all connections with a peer. They never decrease.
type packetCounts struct {
	resolved uint64
	lost     uint64
}

// A lossMeter measures the loss of the segments that are sent on one connection. The peer's mu guards
// it. What a connection sends between the last sample and its end is not counted.
type lossMeter struct {
	read func() (tcpCounters, bool) // nil if the counters are inaccessible
	last tcpCounters
}

// counters returns the kernel's current counters, and whether they are accessible. It needs no lock.
func (m *lossMeter) counters() (tcpCounters, bool) {
	if m.read == nil {
		return tcpCounters{}, false
	}
	return m.read()
}

// sample adds to total what has happened since the last call.
func (m *lossMeter) sample(total *packetCounts) {
	now, ok := m.counters()
	if !ok {
		return
	}

	sent := now.sent - m.last.sent
	m.last.sent = now.sent
	total.resolved += uint64(sent)

	// A loss that was counted and then proved spurious cannot be taken back, so it offsets the next
	// one. Losses in excess of the segments wait for a later sample, which keeps any rate within 100%.
	if change := int32(now.lost - m.last.lost); change > 0 {
		lost := min(uint32(change), sent)
		m.last.lost += lost
		total.lost += uint64(lost)
	}
}
