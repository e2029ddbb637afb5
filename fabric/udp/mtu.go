package udp

import "time"

// Path MTU discovery by probing, RFC 8899: a datagram of the wanted size,
// padded, is acknowledged or not; the network's word is not needed. The words
// are the RFC's.

const (
	// maxProbes is MAX_PROBES of §5.1.2.
	maxProbes = 3
	// raiseInterval is PMTU_RAISE_TIMER of §5.1.1: a search that ended is begun
	// anew.
	raiseInterval = 10 * time.Minute
	// blackHoleThreshold large datagrams lost in a row, none of them acknowledged, are a
	// black hole (§4.3), or a queue that has overflowed: smaller ones come through, or
	// nothing would be known to be lost. The search begins anew, with the base size.
	blackHoleThreshold = 3
	// baseMTUTimeout is how long nothing of the base size arrives before the path is
	// called narrow.
	baseMTUTimeout = 250 * time.Millisecond
	// searchStep ends the search: less is not worth a probe.
	searchStep = 64
)

// commonSizes are UDP payloads of usual links over IPv6 (the same are safe over
// IPv4): loopback, FDDI-era and jumbo Ethernet, Ethernet, tunnels.
var commonSizes = [...]int{65488, 32720, 16336, 8952, 4304, 1452, 1372}

// mtuSearch finds the largest datagram that the path carries.
type mtuSearch struct {
	size         int // PLPMTU: confirmed
	ceiling      int // what the local interface takes: never probed above
	failedSize   int // smallest size that is known to fail, or top+1
	probing      int // being probed; 0: none
	probesLost   int // probes of try that were lost
	inFlight     bool
	raiseAt      int64 // when a finished search starts again
	lost         int   // large datagrams lost since one was acknowledged
	smallestLost int   // size of the smallest of them
	since        int64 // when the search began
}

func (m *mtuSearch) init(top int, now int64) {
	*m = mtuSearch{size: minDatagram, ceiling: max(top, minDatagram), since: now}
	m.restart(now)
}

func (m *mtuSearch) restart(now int64) {
	m.failedSize, m.inFlight, m.lost = m.ceiling+1, false, 0
	m.raiseAt = now + int64(raiseInterval)
	m.pick()
}

// pick chooses the next size: the interface's own first, it is right on most
// paths; then usual sizes; then the middle.
func (m *mtuSearch) pick() {
	m.probing, m.probesLost = 0, 0
	if m.failedSize-1-m.size < searchStep {
		return
	}
	if m.failedSize > m.ceiling {
		m.probing = m.ceiling
		return
	}
	for _, s := range commonSizes {
		if s > m.size && s < m.failedSize {
			m.probing = s
			return
		}
	}
	m.probing = (m.size + m.failedSize) / 2
}

// probe returns the size of the probe to send now, or 0.
func (m *mtuSearch) probe(now int64) int {
	if m.probing == 0 && m.size < m.ceiling && now >= m.raiseAt {
		m.restart(now)
	}
	if m.inFlight {
		return 0
	}
	return m.probing
}

func (m *mtuSearch) onProbeSent() { m.inFlight = true }

func (m *mtuSearch) onProbeAcked(size int) {
	m.inFlight = false
	if size >= m.size && size < m.failedSize {
		m.size, m.lost = size, 0
		m.pick()
	}
}

// onProbeLost reports whether the path carries not even the base size.
func (m *mtuSearch) onProbeLost(size int, now int64) (narrow bool) {
	m.inFlight = false
	if size != m.probing {
		return false
	}
	if m.probesLost++; m.probesLost < maxProbes {
		return false
	}
	if size == minDatagram {
		return now-m.since >= int64(baseMTUTimeout)
	}
	m.failedSize = size
	m.pick()
	return false
}

// onAcked and dataLost watch for black holes.
func (m *mtuSearch) onAcked(size int) {
	if size >= m.smallestLost {
		m.lost = 0
	}
	if m.probing == minDatagram && size == minDatagram {
		m.onProbeAcked(size)
	}
}

// onDataLost begins the search anew if it has to: the base size is used at once, and is the
// first to be probed.
func (m *mtuSearch) onDataLost(size int, now int64) {
	if m.probing == minDatagram || size <= smallDatagram || size <= minDatagram && m.size > minDatagram {
		return
	}
	if m.lost++; m.lost == 1 {
		m.smallestLost = size
	}
	m.smallestLost = min(m.smallestLost, size)
	if m.lost >= blackHoleThreshold {
		m.init(m.ceiling, now)
		m.probing = minDatagram
	}
}

// onTooBig takes the kernel's refusal of a datagram, and reports whether the interface
// carries not even the base size.
func (m *mtuSearch) onTooBig(size int, now int64) (narrow bool) {
	if size <= minDatagram {
		return true
	}
	m.inFlight = false
	m.failedSize = min(m.failedSize, size)
	if m.size >= size {
		m.size = minDatagram
	}
	m.pick()
	m.raiseAt = now + int64(raiseInterval)
	return false
}
