package udp

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// settleTime is how long a packet may arrive after a later one was acknowledged, without counting
	// as lost in the statistics. It applies if too few packets follow to reach the packet threshold.
	settleTime = 100 * time.Millisecond
	// recentProbes is the number of MTU probes that a lossMeter remembers. Only one probe is in flight
	// at a time, so few are ever waiting to be counted.
	recentProbes = 32
)

// A lossMeter counts the resolved and the lost packets for fabric.LinkStats.
//
// It reads the gaps in the peer's acks and does not use loss recovery, which tracks only ack-eliciting
// packets. On an idle link that is one packet in rowAckEvery, too few to measure a rate in seconds.
//
// It counts only the packets whose predecessor has arrived. An outage or a pause of the peer is thus one
// lost packet, and does not look like a lossy link afterwards. If packets are lost independently of each
// other, the counted ones are a fair sample, and show the true rate. Loss in bursts reads lower.
type lossMeter struct {
	next  uint64 // first packet that has not been counted; never decreases
	inRun bool   // the packet before next was lost

	// The packets below mark had been acknowledged or overtaken at markedAt.
	mark     uint64
	markedAt int64

	probes    [recentProbes]uint64 // ring of the numbers of the newest MTU probes
	probed    int                  // MTU probes sent
	lastProbe uint64               // number of the newest MTU probe, if probed > 0
}

// restart leaves the packets below next uncounted.
func (m *lossMeter) restart(next uint64) {
	m.next = next
	m.inRun = false
}

// onProbeSent records the number of an MTU probe. Its fate says nothing about the rate of loss.
func (m *lossMeter) onProbeSent(number uint64) {
	m.probes[m.probed%recentProbes] = number
	m.probed++
	m.lastProbe = number
}

// onAck adds to stats the packets whose fate the ack settles. threshold is the link's packet threshold.
// a must be unread, and must not be older than an earlier ack.
func (m *lossMeter) onAck(now int64, a ackReader, threshold uint64, stats *fabric.LinkStats) {
	// A missing packet below settled is lost. One above it may merely have been overtaken.
	settled := a.largest + 1 - min(threshold, a.largest+1)
	if now-m.markedAt >= int64(settleTime) {
		settled = max(settled, m.mark)
		m.mark = a.largest + 1
		m.markedAt = now
	}

	// The ranges arrive newest first, but are counted oldest first.
	var ranges [maxAckRanges]struct{ lo, hi uint64 }
	n := 0
	for a.left > 0 {
		lo, hi, _ := a.next()
		ranges[n].lo = lo
		ranges[n].hi = hi
		n++
		if lo <= m.next {
			break
		}
	}

	// A full ack may have omitted older ranges, so nothing is known about the packets below it.
	if oldest := ranges[n-1].lo; n == maxAckRanges && oldest > m.next {
		m.restart(oldest)
	}

	for i := n - 1; i >= 0; i-- {
		r := ranges[i]
		if r.lo > max(settled, m.next) {
			return
		}

		if m.advance(r.lo) > 0 && !m.inRun {
			stats.PacketsResolved++
			stats.PacketsLost++
			m.inRun = true
		}
		if arrived := m.advance(r.hi + 1); arrived > 0 {
			if m.inRun {
				arrived-- // The first of them follows a lost packet.
			}
			stats.PacketsResolved += arrived
			m.inRun = false
		}
	}
}

// advance moves past the packets below end, and returns how many of them were not MTU probes.
func (m *lossMeter) advance(end uint64) uint64 {
	if end <= m.next {
		return 0
	}

	n := end - m.next
	if m.lastProbe >= m.next {
		for _, probe := range m.probes[:min(m.probed, recentProbes)] {
			if m.next <= probe && probe < end {
				n--
			}
		}
	}
	m.next = end
	return n
}
