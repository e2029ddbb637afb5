package udp

import "time"

// Path MTU discovery follows RFC 8899 (DPLPMTUD). The link sends a probe padded to the size under
// test and waits for its acknowledgement, so it does not depend on ICMP. The base size is
// minDatagram.

const (
	// maxProbes is the number of lost probes after which a size is considered too large
	// (MAX_PROBES, §5.1.2).
	maxProbes = 3
	// raiseInterval is the time after which a finished search restarts (PMTU_RAISE_TIMER, §5.1.1).
	raiseInterval = 10 * time.Minute
	// blackHoleThreshold is the number of consecutive losses of large datagrams after which the
	// link falls back to minDatagram and restarts the search. Losses are detected only while
	// smaller datagrams still get through. The cause is therefore either a path that silently drops
	// large datagrams (a black hole, RFC 8899 §4.3) or an overflowing queue.
	blackHoleThreshold = 3
	// baseMTUTimeout is how long probes of the base size must keep failing before the path is
	// declared unusable.
	baseMTUTimeout = 250 * time.Millisecond
	// searchStep is the precision in bytes at which the search stops.
	searchStep = 64
)

// commonSizes lists the UDP payload sizes of common link types: loopback, FDDI-era networks, jumbo
// Ethernet, Ethernet and tunnels. The sizes assume IPv6 and are therefore also safe for IPv4.
var commonSizes = [...]int{65488, 32720, 16336, 8952, 4304, 1452, 1372}

// mtuSearch finds the largest datagram size that a path carries.
type mtuSearch struct {
	size         int // largest confirmed size (PLPMTU)
	ceiling      int // upper limit, set by the local interface
	failedSize   int // smallest size known to fail, or ceiling+1
	probing      int // datagram size being probed, or 0
	probesLost   int // number of lost probes of the size being probed
	inFlight     bool
	raiseAt      int64 // when a finished search restarts
	lost         int   // consecutive losses of large datagrams
	smallestLost int   // size of the smallest datagram among those consecutive losses
	since        int64 // when the search began
}

func (m *mtuSearch) init(top int, now int64) {
	*m = mtuSearch{size: minDatagram, ceiling: max(top, minDatagram), since: now}
	m.restart(now)
}

func (m *mtuSearch) restart(now int64) {
	m.failedSize = m.ceiling + 1
	m.inFlight = false
	m.lost = 0
	m.raiseAt = now + int64(raiseInterval)
	m.pick()
}

// pick chooses the next size to probe. It tries the limit of the interface first, which is correct
// for most paths, then commonSizes, and finally a binary search.
func (m *mtuSearch) pick() {
	m.probing = 0
	m.probesLost = 0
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

// probe returns the size of the probe to send now, or 0 if no probe is due.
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
		m.size = size
		m.lost = 0
		m.pick()
	}
}

// onProbeLost records a lost probe and reports whether the path drops even datagrams of the base
// size.
func (m *mtuSearch) onProbeLost(size int, now int64) (narrow bool) {
	m.inFlight = false
	if size != m.probing {
		return false
	}

	// A single loss may be due to congestion rather than size.
	m.probesLost++
	if m.probesLost < maxProbes {
		return false
	}
	if size == minDatagram {
		return now-m.since >= int64(baseMTUTimeout)
	}

	m.failedSize = size
	m.pick()
	return false
}

// onAcked records the acknowledgement of a datagram that was not a probe, for black hole detection.
func (m *mtuSearch) onAcked(size int) {
	if size >= m.smallestLost {
		m.lost = 0
	}

	// Any datagram of the base size confirms that size as well as a probe does.
	if m.probing == minDatagram && size == minDatagram {
		m.onProbeAcked(size)
	}
}

// onDataLost records the loss of a datagram that was not a probe. If the losses suggest a black
// hole, it falls back to the base size and restarts the search with a probe of that size.
func (m *mtuSearch) onDataLost(size int, now int64) {
	// A small datagram fits every path, and the base size is in doubt only once no larger size is
	// confirmed.
	beyondDoubt := size <= smallDatagram || (size <= minDatagram && m.size > minDatagram)
	if m.probing == minDatagram || beyondDoubt {
		return
	}

	m.lost++
	if m.lost == 1 {
		m.smallestLost = size
	}
	m.smallestLost = min(m.smallestLost, size)

	if m.lost >= blackHoleThreshold {
		m.init(m.ceiling, now)
		m.probing = minDatagram
	}
}

// onTooBig records that the kernel rejected a datagram with EMSGSIZE, and reports whether the
// interface cannot send even the base size.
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
